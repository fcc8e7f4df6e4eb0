// Package tunnel runs userspace WireGuard, for kernels without the module.
//
// It runs in the keeper, a separate process, so tasks on other nodes stay reachable while the agent is down, and its
// memory has its own limit. The two share one file, the [Table]. The agent replaces it atomically, and the keeper
// ([Serve]) applies the difference within milliseconds. An unreadable file is logged and changes nothing. When the file
// is removed, Serve returns.
//
// The agent creates and owns the TUN device and its routes. The keeper only carries the packets.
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

// format is the version of the file. A keeper that reads another version keeps its current table.
const format = 1

// Keepalive is WireGuard's persistent keepalive interval. It keeps NAT mappings open. Setting it also triggers an
// immediate handshake, without which a peer would use the old session for 15 s after a machine or keeper restarts
// (https://www.wireguard.com/papers/wireguard.pdf, 6.5).
const Keepalive = 25 * time.Second

// Table is all that the keeper has to know. It holds no secret: the private key is in a file of its own.
type Table struct {
	Format  int    `json:"format"`
	Link    string `json:"link"` // name of the TUN device
	MTU     int    `json:"mtu"`
	Port    uint16 `json:"port"`    // UDP, on all addresses
	KeyFile string `json:"keyFile"` // the private key, in base64
	Key     string `json:"key"`     // the public key; a change means that KeyFile has changed
	Peers   []Peer `json:"peers,omitempty"`
}

// Peer is another node.
type Peer struct {
	Key      string         `json:"key"` // public, in base64
	Endpoint netip.AddrPort `json:"endpoint"`
	Allowed  netip.Prefix   `json:"allowed"`        // WireGuard's AllowedIPs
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

// change returns the commands that take the device from the earlier table to t. earlier is nil for an unconfigured
// device. The format is that of https://www.wireguard.com/xplatform.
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
			if !now[p.Key] { // remove first, because another peer may now have its AllowedIPs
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
			first = 0 // the peer initiates; see handshakeDelay
		}
		writePeer(&b, key, p, first)
	}
	return b.String(), nil
}

// writePeer writes the full configuration of a peer. A nonzero keepalive triggers an immediate handshake.
func writePeer(b *strings.Builder, key string, p Peer, keepalive time.Duration) {
	fmt.Fprintf(b, "public_key=%s\nendpoint=%s\npersistent_keepalive_interval=%d\nreplace_allowed_ips=true\nallowed_ip=%s\n",
		key, p.Endpoint, int(keepalive.Seconds()), p.Allowed)
	for _, r := range p.More {
		fmt.Fprintf(b, "allowed_ip=%s\n", r)
	}
}

// handshakeCommands returns the commands that recreate each peer that has never completed a handshake, and enable the
// keepalive for all others. state is the device's IpcGet output. silent reports whether any peer is recreated.
func handshakeCommands(t Table, state string) (text string, silent bool) {
	type known struct{ hasSession, hasKeepalive bool }
	of, key := map[string]known{}, ""
	for line := range strings.Lines(state) {
		k := of[key]
		switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
		case "public_key":
			key, k = value, known{}
		case "last_handshake_time_sec", "last_handshake_time_nsec":
			k.hasSession = k.hasSession || value != "0"
		case "persistent_keepalive_interval":
			k.hasKeepalive = value != "0"
		}
		of[key] = k
	}
	var b strings.Builder
	for _, p := range t.Peers {
		key, err := hexKey(p.Key)
		k, ok := of[key]
		switch {
		case err != nil || !ok: // not of this table
		case !k.hasSession:
			silent = true
			fmt.Fprintf(&b, "public_key=%s\nremove=true\n", key)
			writePeer(&b, key, p, Keepalive)
		case !k.hasKeepalive:
			fmt.Fprintf(&b, "public_key=%s\npersistent_keepalive_interval=%d\n", key, int(Keepalive.Seconds()))
		}
	}
	return b.String(), silent
}

// hexKey converts a key from base64, as in files, to hexadecimal, as the device expects.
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
