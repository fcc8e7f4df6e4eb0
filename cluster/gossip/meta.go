package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
)

// Role is what a node was declared as when it joined. It does not change.
type Role string

// The roles.
const (
	Server Role = "server" // gets the heartbeats of all nodes
	Worker Role = "worker"
)

// Meta is what a node says of itself to all others.
type Meta struct {
	Role    Role
	Version string // of its gitopsd, up to 32 bytes
	Format  uint32 // the newest format of the state that it reads
	API     string // host:port where its API answers, up to 128 bytes; empty = nowhere
	Raft    string // host:port where its part of the log answers; the same
}

const (
	metaVersion = 1
	maxMeta     = 512 // memberlist.MetaMaxSize
	maxID       = 64
	maxAddress  = 128
	maxVersion  = 32
	maxRole     = 16
)

// The fields of a card. A number is never used again for something else: who does not know it leaves it out.
const (
	fieldRole = iota + 1
	fieldVersion
	fieldFormat
	fieldAPI
	fieldRaft
)

// card is what memberlist spreads of a node beside its name and address.
type card struct {
	cluster     string
	incarnation uint64
	meta        Meta
}

// encode writes the version, the cluster's id with its length before it, the incarnation, and then fields: a number, a length, so many bytes.
func (c card) encode() []byte {
	b := appendShort([]byte{metaVersion}, c.cluster)
	b = binary.BigEndian.AppendUint64(b, c.incarnation)
	field := func(n byte, s string) {
		if s != "" {
			b = appendShort(append(b, n), s)
		}
	}
	field(fieldRole, string(c.meta.Role))
	field(fieldVersion, c.meta.Version)
	field(fieldFormat, string(binary.BigEndian.AppendUint32(nil, c.meta.Format)))
	field(fieldAPI, c.meta.API)
	field(fieldRaft, c.meta.Raft)
	return b
}

// decodeCard reads a card of this version. It steps over fields that it does not know: a newer gitopsd may have more to say.
func decodeCard(b []byte) (card, error) {
	if len(b) > maxMeta {
		return card{}, fmt.Errorf("node metadata has %d bytes; the limit is %d", len(b), maxMeta)
	}
	r := reader{b: b}
	if v := r.byte(); r.err == nil && v != metaVersion {
		return card{}, fmt.Errorf("unsupported gossip version %d (expected %d); run the same gitopsd on both", v, metaVersion)
	}
	c := card{cluster: r.short(), incarnation: r.uint64()}
	var seen [256]bool
	for r.err == nil && len(r.b) > 0 {
		n := r.byte()
		s := r.short()
		if seen[n] {
			return card{}, fmt.Errorf("duplicate metadata field %d", n)
		}
		seen[n] = true
		switch n {
		case fieldRole:
			c.meta.Role = Role(s)
		case fieldVersion:
			c.meta.Version = s
		case fieldFormat:
			if len(s) != 4 {
				return card{}, fmt.Errorf("the format field has %d bytes, not 4", len(s))
			}
			c.meta.Format = binary.BigEndian.Uint32([]byte(s))
		case fieldAPI:
			c.meta.API = s
		case fieldRaft:
			c.meta.Raft = s
		}
	}
	if r.err != nil {
		return card{}, r.err
	}
	return c, c.check()
}

func (c card) check() error {
	if err := checkID(c.cluster); err != nil {
		return fmt.Errorf("cluster ID: %w", err)
	}
	if c.incarnation == 0 {
		return errors.New("the incarnation must be at least 1")
	}
	return c.meta.check()
}

func (m Meta) check() error {
	if m.Role == "" || len(m.Role) > maxRole || !plain(string(m.Role)) {
		return fmt.Errorf("the role %q is neither %s nor %s", clip(string(m.Role)), Server, Worker)
	}
	if len(m.Version) > maxVersion || !plain(m.Version) {
		return fmt.Errorf("the version %q must be at most %d printable characters", clip(m.Version), maxVersion)
	}
	for _, address := range []string{m.API, m.Raft} {
		if address == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(address); err != nil || len(address) > maxAddress || !plain(address) {
			return fmt.Errorf("%q must be host:port with at most %d printable characters", clip(address), maxAddress)
		}
	}
	return nil
}

// checkID says whether s can be the id of a node or a cluster: letters, digits, and inside of it dots, dashes and underscores.
func checkID(s string) error {
	ok := s != "" && len(s) <= maxID
	for i := 0; i < len(s) && ok; i++ {
		c := s[i]
		letter := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		ok = letter || i > 0 && (c == '.' || c == '-' || c == '_')
	}
	if !ok {
		return fmt.Errorf("invalid ID %q: must be 1 to %d letters, digits and ._-, starting with a letter or digit", clip(s), maxID)
	}
	return nil
}

// plain says whether s can be printed as it is.
func plain(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// clip shortens what came from outside for an error.
func clip(s string) string { return s[:min(len(s), maxID)] }
