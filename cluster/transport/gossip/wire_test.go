package gossip

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func drawID(t *rapid.T, label string) string {
	return rapid.StringMatching(`[A-Za-z0-9][A-Za-z0-9._-]{0,63}`).Draw(t, label)
}

func drawMessage(t *rapid.T) message {
	m := message{
		kind: kind(rapid.IntRange(int(beat), int(bye)).Draw(t, "kind")), from: drawID(t, "from"),
		incarnation: rapid.Uint64().Draw(t, "incarnation"), seq: rapid.Uint64().Draw(t, "seq"),
	}
	ip := netip.AddrFrom4([4]byte{10, 0, 0, 1})
	if rapid.Bool().Draw(t, "IPv6") {
		ip = netip.MustParseAddr("fd00::1")
	}
	m.address = netip.AddrPortFrom(ip, rapid.Uint16Range(1, 65535).Draw(t, "port"))
	if m.kind == ask || m.kind == relay {
		m.about, m.aboutIncarnation, m.aboutSeq = drawID(t, "about"), rapid.Uint64().Draw(t, "aboutinc"), rapid.Uint64().Draw(t, "aboutseq")
		m.age = time.Duration(rapid.IntRange(0, 60000).Draw(t, "age")) * time.Millisecond
	}
	return m
}

func drawCard(t *rapid.T) nodeMeta {
	address := func(label string) string {
		return rapid.StringMatching(`|[a-z0-9.]{1,100}:[0-9]{1,5}`).Draw(t, label)
	}
	return nodeMeta{drawID(t, "cluster"), rapid.Uint64Min(1).Draw(t, "incarnation"), Meta{
		Role: rapid.SampledFrom([]Role{Server, Worker, "witness"}).Draw(t, "role"), Version: rapid.StringMatching(`[!-~]{0,32}`).Draw(t, "version"),
		Format: rapid.Uint32().Draw(t, "format"), API: address("api"), Raft: address("raft"),
	}}
}

// What is written is read as it was, and never longer than its bound; cut short anywhere, or with more behind it, it is refused.
func TestMessagesAreReadAsWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := drawMessage(t)
		b := m.encode()
		got, err := decodeMessage(b)
		if err != nil || got != m || len(b) > maxMessage {
			t.Fatalf("%d bytes, read as %+v, %v", len(b), got, err)
		}
		if _, err := decodeMessage(b[:rapid.IntRange(0, len(b)-1).Draw(t, "cut")]); err == nil {
			t.Fatal("one that was cut is taken")
		}
		if _, err := decodeMessage(append(b, 0)); err == nil {
			t.Fatal("one with a byte more is taken")
		}
	})
}

func TestCardsAreReadAsWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := drawCard(t)
		b := c.encode()
		got, err := decodeNodeMeta(b)
		if err != nil || got != c || len(b) > maxMeta {
			t.Fatalf("%d bytes, read as %+v, %v", len(b), got, err)
		}
		// A newer gitopsd says more.
		n := rapid.ByteRange(fieldRaft+1, 255).Draw(t, "new field")
		more := appendShort(append(bytes.Clone(b), n), rapid.StringN(0, 20, 60).Draw(t, "of it"))
		if got, err := decodeNodeMeta(more); err != nil || got != c {
			t.Fatalf("with a new field read as %+v, %v", got, err)
		}
	})
}

func TestBadBytesAreRefusedInWords(t *testing.T) {
	good := message{kind: relay, from: "n1", address: netip.MustParseAddrPort("10.0.0.1:7946"), seq: 1, about: "n2", aboutSeq: 1}
	change := func(f func(*message)) []byte {
		m := good
		f(&m)
		return m.encode()
	}
	version := good.encode()
	version[0] = 2
	late := good.encode()
	binary.BigEndian.PutUint32(late[len(late)-4:], 60001)
	for want, b := range map[string][]byte{
		"truncated":                        {},
		"message version 2":                version,
		"unknown message kind 0":           change(func(m *message) { m.kind = 0 }),
		"unknown message kind 6":           change(func(m *message) { m.kind = kinds }),
		"age is 1m0.001s":                  late,
		`"": must be 1 to 64`:              change(func(m *message) { m.from = "" }),
		`"../n": must be 1 to 64`:          change(func(m *message) { m.about = "../n" }),
		"no reachable sender":              change(func(m *message) { m.address = netip.AddrPort{} }),
		"the limit is 187":                 make([]byte, 1400),
		`"n\n[ERR] gone": must be 1 to 64`: change(func(m *message) { m.from = "n\n[ERR] gone" }),
		`"` + strings.Repeat("x", 64):      change(func(m *message) { m.from = strings.Repeat("x", 65) }),
		"no reachable sender ":             change(func(m *message) { m.address = netip.MustParseAddrPort("[::ffff:0.0.0.0]:1") }),
	} {
		if _, err := decodeMessage(b); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("message: got %v, want %s", err, want)
		}
	}
	is := nodeMeta{"c1", 1, Meta{Role: Server, API: "10.0.0.1:7443"}}
	with := func(f func(*nodeMeta)) []byte {
		c := is
		f(&c)
		return c.encode()
	}
	other := is.encode()
	other[0] = 3
	for want, b := range map[string][]byte{
		"truncated":                          is.encode()[:8],
		"gossip version 3":                   other,
		"duplicate metadata field 1":         appendShort(append(is.encode(), fieldRole), "worker"),
		"neither server nor worker":          with(func(c *nodeMeta) { c.meta.Role = "" }),
		"the incarnation must be at least 1": with(func(c *nodeMeta) { c.incarnation = 0 }),
		`"c 1": must be 1 to 64`:             with(func(c *nodeMeta) { c.cluster = "c 1" }),
		`"nowhere" must be host:port`:        with(func(c *nodeMeta) { c.meta.API = "nowhere" }),
		"format field has 1 bytes":           appendShort(append(nodeMeta{"c1", 1, Meta{Role: Server}}.encode()[:12+8], fieldFormat), "1"),
		"at most 32 printable characters":    with(func(c *nodeMeta) { c.meta.Version = "v\x1b[31m" }),
		"has 513 bytes":                      make([]byte, 513),
	} {
		if _, err := decodeNodeMeta(b); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("card: got %v, want %s", err, want)
		}
	}
}

// Whatever arrives, what is taken can be written again, and the detector takes it.
func FuzzMessage(f *testing.F) {
	f.Add(message{kind: beat, from: "n1", address: netip.MustParseAddrPort("10.0.0.1:7946"), incarnation: 1, seq: 2}.encode())
	f.Add(message{kind: relay, from: "n1", address: netip.MustParseAddrPort("[fd00::1]:7946"), about: "n2", aboutSeq: 1, age: time.Second}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b)
		if err != nil {
			return
		}
		if !bytes.Equal(m.encode(), b) {
			t.Errorf("%x is written again as %x", b, m.encode())
		}
		d := newDetector("n0", 1, LAN, true)
		d.known(0, "n1", 0, true)
		d.known(0, "n2", 1, true)
		if out := d.receive(time.Second, m); len(out) > 2 {
			t.Errorf("one message makes %d", len(out))
		}
	})
}

func FuzzCard(f *testing.F) {
	f.Add(nodeMeta{"c1", 1, Meta{Role: Server, Version: "v1", Format: 1, API: "10.0.0.1:7443", Raft: "10.0.0.1:7444"}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeNodeMeta(b)
		if err != nil {
			return
		}
		if got, err := decodeNodeMeta(c.encode()); err != nil || got != c {
			t.Errorf("%+v is read again as %+v, %v", c, got, err)
		}
	})
}
