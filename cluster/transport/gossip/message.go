package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// kind is the type of a detector message. Every message also counts as a heartbeat.
type kind uint8

const (
	beat  kind = iota + 1 // a plain heartbeat
	probe                 // requests a heartbeat
	ask                   // requests the last heartbeat of another node
	relay                 // reports the last heartbeat of another node, with its age
	bye                   // announces a graceful shutdown
	kinds
)

func (k kind) String() string {
	return [...]string{"none", "beat", "probe", "ask", "relay", "bye"}[min(k, kinds-1)]
}

// message is one packet between two failure detectors.
type message struct {
	to   string // not sent
	kind kind
	from string
	// The sender's address. memberlist accepts a new address only after it has declared the previous incarnation dead.
	address netip.AddrPort
	// The incarnation of from, and the number of this message among all of that incarnation.
	incarnation, seq uint64

	about                      string        // of ask and relay
	aboutIncarnation, aboutSeq uint64        // for relay: the newest message received from about
	age                        time.Duration // of relay: how long ago, in milliseconds
}

const (
	messageVersion = 1
	maxMessage     = 2 + 2*(1+maxID) + (1 + 16 + 2) + 4*8 + 4
	maxAge         = time.Minute
)

// encode writes version, kind, from, address, incarnation, seq, and for ask and relay about, aboutIncarnation, aboutSeq, age. Numbers are big endian, names
// and the address have their length before them.
func (m message) encode() []byte {
	b := make([]byte, 0, maxMessage)
	b = append(b, messageVersion, byte(m.kind))
	b = appendShort(b, m.from)
	address, _ := m.address.MarshalBinary() // it returns no error
	b = appendShort(b, string(address))
	b = binary.BigEndian.AppendUint64(b, m.incarnation)
	b = binary.BigEndian.AppendUint64(b, m.seq)
	if m.kind == ask || m.kind == relay {
		b = appendShort(b, m.about)
		b = binary.BigEndian.AppendUint64(b, m.aboutIncarnation)
		b = binary.BigEndian.AppendUint64(b, m.aboutSeq)
		b = binary.BigEndian.AppendUint32(b, uint32(min(m.age, maxAge).Milliseconds()))
	}
	return b
}

// reachable reports whether packets can be sent to a.
func reachable(a netip.AddrPort) bool {
	ip := a.Addr().Unmap()
	return ip.IsValid() && !ip.IsUnspecified() && !ip.IsMulticast() && a.Port() != 0
}

var errShort = errors.New("truncated message")

// decodeMessage reads what encode wrote, and nothing else.
func decodeMessage(b []byte) (message, error) {
	if len(b) > maxMessage {
		return message{}, fmt.Errorf("message has %d bytes; the limit is %d", len(b), maxMessage)
	}
	r := reader{b: b}
	if v := r.byte(); r.err == nil && v != messageVersion {
		return message{}, fmt.Errorf("unsupported message version %d (expected %d)", v, messageVersion)
	}
	m := message{kind: kind(r.byte()), from: r.short()}
	address := r.short()
	m.incarnation, m.seq = r.uint64(), r.uint64()
	if m.kind == ask || m.kind == relay {
		m.about, m.aboutIncarnation, m.aboutSeq = r.short(), r.uint64(), r.uint64()
		m.age = time.Duration(r.uint32()) * time.Millisecond
	}
	switch {
	case r.err != nil:
		return message{}, r.err
	case len(r.b) > 0:
		return message{}, fmt.Errorf("%d bytes of trailing data", len(r.b))
	case m.kind == 0 || m.kind >= kinds:
		return message{}, fmt.Errorf("unknown message kind %d", m.kind)
	case m.age > maxAge:
		return message{}, fmt.Errorf("heartbeat age is %s; the limit is %s", m.age, maxAge)
	}
	if err := checkID(m.from); err != nil {
		return message{}, err
	}
	if n := len(address); n != 4+2 && n != 16+2 || m.address.UnmarshalBinary([]byte(address)) != nil || !reachable(m.address) {
		return message{}, errors.New("message has no reachable sender address")
	}
	if m.kind == ask || m.kind == relay {
		if err := checkID(m.about); err != nil {
			return message{}, err
		}
	}
	return m, nil
}

func appendShort(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// reader consumes fields from the front of b. After a truncated field, it returns zeros and sets err.
type reader struct {
	b   []byte
	err error
}

func (r *reader) take(n int) []byte {
	if r.err != nil || len(r.b) < n {
		r.err = errShort
		return make([]byte, n)
	}
	field := r.b[:n]
	r.b = r.b[n:]
	return field
}

func (r *reader) byte() byte     { return r.take(1)[0] }
func (r *reader) uint32() uint32 { return binary.BigEndian.Uint32(r.take(4)) }
func (r *reader) uint64() uint64 { return binary.BigEndian.Uint64(r.take(8)) }
func (r *reader) short() string  { return string(r.take(int(r.byte()))) }
