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

// Meta is the metadata that a node gossips about itself.
type Meta struct {
	Role    Role
	Version string // of its gitopsd, up to 32 bytes
	Format  uint32 // the newest format of the state that it reads
	API     string // host:port of its API, up to 128 bytes; empty = none
	Raft    string // host:port of its Raft transport, with the same limits
}

const (
	metaVersion = 1
	maxMeta     = 512 // memberlist.MetaMaxSize
	maxID       = 64
	maxAddress  = 128
	maxVersion  = 32
	maxRole     = 16
)

// The field numbers of nodeMeta. Never reuse a number: older versions skip the fields that they do not know.
const (
	fieldRole = iota + 1
	fieldVersion
	fieldFormat
	fieldAPI
	fieldRaft
)

// nodeMeta is the metadata that memberlist gossips with a node's name and address.
type nodeMeta struct {
	cluster     string
	incarnation uint64
	meta        Meta
}

// encode writes the version, the cluster's id with its length before it, the incarnation, and then fields: a number, a length, so many bytes.
func (c nodeMeta) encode() []byte {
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

// decodeNodeMeta decodes metadata of this version. It skips unknown fields, which a newer gitopsd may add.
func decodeNodeMeta(b []byte) (nodeMeta, error) {
	if len(b) > maxMeta {
		return nodeMeta{}, fmt.Errorf("node metadata has %d bytes; the limit is %d", len(b), maxMeta)
	}
	r := reader{b: b}
	if v := r.byte(); r.err == nil && v != metaVersion {
		return nodeMeta{}, fmt.Errorf("unsupported gossip version %d (expected %d); run the same gitopsd on both", v, metaVersion)
	}
	c := nodeMeta{cluster: r.short(), incarnation: r.uint64()}
	var seen [256]bool
	for r.err == nil && len(r.b) > 0 {
		n := r.byte()
		s := r.short()
		if seen[n] {
			return nodeMeta{}, fmt.Errorf("duplicate metadata field %d", n)
		}
		seen[n] = true
		switch n {
		case fieldRole:
			c.meta.Role = Role(s)
		case fieldVersion:
			c.meta.Version = s
		case fieldFormat:
			if len(s) != 4 {
				return nodeMeta{}, fmt.Errorf("the format field has %d bytes, not 4", len(s))
			}
			c.meta.Format = binary.BigEndian.Uint32([]byte(s))
		case fieldAPI:
			c.meta.API = s
		case fieldRaft:
			c.meta.Raft = s
		}
	}
	if r.err != nil {
		return nodeMeta{}, r.err
	}
	return c, c.check()
}

func (c nodeMeta) check() error {
	if err := checkID(c.cluster); err != nil {
		return fmt.Errorf("cluster ID: %w", err)
	}
	if c.incarnation == 0 {
		return errors.New("the incarnation must be at least 1")
	}
	return c.meta.check()
}

func (m Meta) check() error {
	if m.Role == "" || len(m.Role) > maxRole || !isPrintable(string(m.Role)) {
		return fmt.Errorf("the role %q is neither %s nor %s", clip(string(m.Role)), Server, Worker)
	}
	if len(m.Version) > maxVersion || !isPrintable(m.Version) {
		return fmt.Errorf("the version %q must be at most %d printable characters", clip(m.Version), maxVersion)
	}
	for _, address := range []string{m.API, m.Raft} {
		if address == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(address); err != nil || len(address) > maxAddress || !isPrintable(address) {
			return fmt.Errorf("%q must be host:port with at most %d printable characters", clip(address), maxAddress)
		}
	}
	return nil
}

// checkID checks that s is a valid node or cluster ID: letters and digits, and after the first character also dots,
// dashes and underscores.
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

// isPrintable reports whether s contains only printable ASCII without spaces.
func isPrintable(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// clip truncates untrusted input for an error message.
func clip(s string) string { return s[:min(len(s), maxID)] }
