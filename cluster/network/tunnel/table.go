// Package tunnel is WireGuard outside of the kernel, for machines whose kernel lacks it.
//
// It runs in the keeper, apart from the agent, so that tasks on other nodes stay reachable while the agent is down, and so that the memory that it takes
// has a limit of its own. The two share one file, the [Table]: the agent replaces it whole, the keeper ([Serve]) notices within milliseconds and changes only what
// differs. A file that cannot be read is reported, and all stays as it was; when the file goes, the keeper's work is over.
//
// The link is a TUN device that the agent makes and owns, with its routes. The keeper only carries what goes through it.
package tunnel

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"time"
)

// format of the file; a keeper that meets another one keeps what it has.
const format = 1

// Keepalive is how often WireGuard sends to a peer that it has nothing to send to. It does so at once when it begins, too: a peer that a machine or a keeper came back
// to would send into the old session for 15 s, as the protocol has it (https://www.wireguard.com/papers/wireguard.pdf, 6.5), and a NAT between them would forget.
const Keepalive = 25 * time.Second

// Table is all that the keeper has to know. It holds no secret: the private key is in a file of its own.
type Table struct {
	Format  int    `json:"format"`
	Link    string `json:"link"` // name of the TUN device
	MTU     int    `json:"mtu"`
	Port    uint16 `json:"port"`    // UDP, on all addresses
	KeyFile string `json:"keyFile"` // the private key, in base64
	Key     string `json:"key"`     // its public one: another one says that the file changed
	Peers   []Peer `json:"peers,omitempty"`
}

// Peer is another node.
type Peer struct {
	Key      string         `json:"key"` // public, in base64
	Endpoint netip.AddrPort `json:"endpoint"`
	Allowed  netip.Prefix   `json:"allowed"`        // where packets may come from, and which go there
	More     []netip.Prefix `json:"more,omitempty"` // as Allowed
}

// Encode gives the bytes of a table; equal tables have equal bytes.
func Encode(t Table) ([]byte, error) {
	t.Format = format
	data, err := json.Marshal(t)
	if err != nil {
		return nil, fmt.Errorf("encode the tunnel configuration: %w", err)
	}
	return append(data, '\n'), nil
}

// Decode reads a table. It refuses what this version does not understand.
func Decode(data []byte) (Table, error) {
	var t Table
	if err := json.Unmarshal(data, &t); err != nil {
		return Table{}, fmt.Errorf("read the tunnel configuration: %w", err)
	}
	if t.Format != format {
		return Table{}, fmt.Errorf("read the tunnel configuration: unsupported format %d (want %d); install matching gitopsd and gitops-keeper",
			t.Format, format)
	}
	if t.Link == "" || t.MTU < 576 || t.Port == 0 || t.KeyFile == "" {
		return Table{}, errors.New("read the tunnel configuration: link, MTU, port or key file is missing")
	}
	seen := map[string]bool{}
	for _, p := range t.Peers {
		if _, err := hexKey(p.Key); err != nil || seen[p.Key] || !p.Endpoint.IsValid() || p.Endpoint.Port() == 0 || !p.Allowed.IsValid() {
			return Table{}, fmt.Errorf("read the tunnel configuration: peer %q is listed twice or has an invalid key, endpoint or address range",
				p.Key)
		}
		seen[p.Key] = true
	}
	return t, nil
}

// change is what to tell the device so that it does as the table says after it did as the earlier one said. The earlier one is nil for a device that knows
// nothing. The language is that of https://www.wireguard.com/xplatform.
func change(earlier *Table, t Table, private string) (string, error) {
	var b strings.Builder
	was := map[string]Peer{}
	if earlier == nil || earlier.Key != t.Key {
		key, err := hexKey(private)
		if err != nil {
			return "", fmt.Errorf("invalid private key in %s", t.KeyFile)
		}
		fmt.Fprintf(&b, "private_key=%s\n", key)
	}
	if earlier == nil || earlier.Port != t.Port {
		fmt.Fprintf(&b, "listen_port=%d\n", t.Port)
	}
	if earlier == nil {
		b.WriteString("replace_peers=true\n")
	} else {
		now := map[string]bool{}
		for _, p := range t.Peers {
			now[p.Key] = true
		}
		for _, p := range earlier.Peers {
			was[p.Key] = p
			if !now[p.Key] { // first: what it may send from may be another's now
				key, _ := hexKey(p.Key) // of a decoded table
				fmt.Fprintf(&b, "public_key=%s\nremove=true\n", key)
			}
		}
	}
	for _, p := range t.Peers {
		if reflect.DeepEqual(was[p.Key], p) {
			continue
		}
		key, err := hexKey(p.Key)
		if err != nil {
			return "", fmt.Errorf("invalid public key %q", p.Key)
		}
		first := Keepalive
		if t.Key > p.Key {
			first = 0 // it greets: see greetAfter
		}
		tell(&b, key, p, first)
	}
	return b.String(), nil
}

// tell names a peer with all that is known of it. Who has the keepalive greets at once.
func tell(b *strings.Builder, key string, p Peer, keepalive time.Duration) {
	fmt.Fprintf(b, "public_key=%s\nendpoint=%s\npersistent_keepalive_interval=%d\nreplace_allowed_ips=true\nallowed_ip=%s\n",
		key, p.Endpoint, int(keepalive.Seconds()), p.Allowed)
	for _, r := range p.More {
		fmt.Fprintf(b, "allowed_ip=%s\n", r)
	}
}

// again is what to tell a device that does as the table says so that it begins anew with each peer that it never had a session with, and greets all from now on.
// state is what it says of itself. silent is whether there are peers of the first kind.
func again(t Table, state string) (text string, silent bool) {
	type known struct{ met, greeted bool }
	of, key := map[string]known{}, ""
	for line := range strings.Lines(state) {
		k := of[key]
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
		case "public_key":
			key, k = value, known{}
		case "last_handshake_time_sec", "last_handshake_time_nsec":
			k.met = k.met || value != "0"
		case "persistent_keepalive_interval":
			k.greeted = value != "0"
		}
		of[key] = k
	}
	var b strings.Builder
	for _, p := range t.Peers {
		key, err := hexKey(p.Key)
		k, ok := of[key]
		switch {
		case err != nil || !ok: // not of this table
		case !k.met:
			silent = true
			fmt.Fprintf(&b, "public_key=%s\nremove=true\n", key)
			tell(&b, key, p, Keepalive)
		case !k.greeted:
			fmt.Fprintf(&b, "public_key=%s\npersistent_keepalive_interval=%d\n", key, int(Keepalive.Seconds()))
		}
	}
	return b.String(), silent
}

// hexKey turns a key from base64, as people and files have it, into hexadecimal, as the device wants it.
func hexKey(text string) (string, error) {
	key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err != nil || len(key) != 32 {
		return "", errors.New("a key must be 32 bytes in base64")
	}
	return hex.EncodeToString(key), nil
}

func readTable(path string) (Table, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Table{}, fmt.Errorf("read the tunnel configuration: %w", err)
	}
	return Decode(data)
}
