package tunnel

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.uber.org/goleak"
	"pgregory.net/rapid"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func key(n byte) string {
	return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(string('a'+rune(n)), 32)))
}

func hexOf(t interface{ Fatal(...any) }, text string) string {
	k, err := hexKey(text)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// fakeDevice is what a device knows after it was told something: lines of settings, by peer; "" is the device itself.
type fakeDevice map[string]map[string]string

func (d fakeDevice) apply(t *rapid.T, text string) {
	at := ""
	if d[at] == nil {
		d[at] = map[string]string{}
	}
	for line := range strings.Lines(text) {
		k, v, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok {
			t.Fatalf("no setting: %q", line)
		}
		switch k {
		case "replace_peers":
			for p := range d {
				if p != "" {
					delete(d, p)
				}
			}
		case "public_key":
			at = v
			if d[at] == nil {
				d[at] = map[string]string{}
			}
		case "remove":
			delete(d, at)
		case "replace_allowed_ips":
			maps.DeleteFunc(d[at], func(k, _ string) bool { return strings.HasPrefix(k, "allowed_ip ") })
		case "allowed_ip":
			for p := range d { // addresses go from the peer that had them to the one named last, as in the kernel
				delete(d[p], k+" "+v)
			}
			d[at][k+" "+v] = ""
		default:
			d[at][k] = v
		}
	}
}

// A device that was told of one change after the other knows the same as one that is told of the last table only, and what did not change is not mentioned.
func TestChangesLeadToTheTable(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		device := fakeDevice{}
		var earlier *Table
		for range rapid.IntRange(1, 6).Draw(t, "tables") {
			tb := Table{Link: "x", MTU: 1420, KeyFile: "/k", Port: uint16(rapid.IntRange(1, 2).Draw(t, "port")), Key: key(byte(rapid.IntRange(0, 1).Draw(t, "own")))}
			blocks := rapid.Permutation([]int{1, 2, 3, 4}).Draw(t, "blocks")
			for n := range 4 {
				if rapid.Bool().Draw(t, "there") {
					end := netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(rapid.IntRange(1, 2).Draw(t, "end"))}), 7442)
					block := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(blocks[n]), 0, 0}), 16)
					tb.Peers = append(tb.Peers, Peer{Key: key(byte(n)), Endpoint: end, Allowed: block})
				}
			}
			for host := range byte(3) {
				if n := rapid.IntRange(0, 4).Draw(t, "owner"); n < len(tb.Peers) {
					tb.Peers[n].More = append(tb.Peers[n].More, netip.PrefixFrom(netip.AddrFrom4([4]byte{172, 30, 0, host}), 32))
				}
			}
			text, err := change(earlier, tb, tb.Key)
			if err != nil {
				t.Fatal(err)
			}
			device.apply(t, text)
			whole, err := change(nil, tb, tb.Key)
			if err != nil {
				t.Fatal(err)
			}
			fresh := fakeDevice{}
			fresh.apply(t, whole)
			for _, d := range []fakeDevice{device, fresh} {
				var state strings.Builder
				for _, p := range tb.Peers {
					key := hexOf(t, p.Key)
					fmt.Fprintf(&state, "public_key=%s\npersistent_keepalive_interval=%s\nlast_handshake_time_sec=%d\nlast_handshake_time_nsec=0\n",
						key, d[key]["persistent_keepalive_interval"], rapid.IntRange(0, 1).Draw(t, "met"))
				}
				text, _ := handshakeCommands(tb, state.String())
				d.apply(t, text)
			}
			if !reflect.DeepEqual(device, fresh) {
				t.Fatalf("after changes: %v\nafter the table alone: %v", device, fresh)
			}
			if text, err := change(&tb, tb, "not read"); text != "" || err != nil {
				t.Fatalf("the same again says %q, %v", text, err)
			}
			earlier = &tb
		}
	})
}

func TestChangeInTheDevicesWords(t *testing.T) {
	p := func(n byte, addr string) Peer {
		return Peer{Key: key(n), Endpoint: netip.MustParseAddrPort(addr), Allowed: netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/16", n))}
	}
	one := Table{Port: 7442, KeyFile: "/k", Key: key(9), Peers: []Peer{p(1, "192.0.2.1:7442"), p(2, "[2001:db8::2]:7442")}}
	two := one
	two.Peers = []Peer{p(2, "[2001:db8::2]:7442"), p(3, "192.0.2.3:7442")}
	got, err := change(&one, two, "")
	want := fmt.Sprintf("public_key=%s\nremove=true\npublic_key=%s\nendpoint=192.0.2.3:7442\npersistent_keepalive_interval=0\nreplace_allowed_ips=true\nallowed_ip=10.3.0.0/16\n",
		hexOf(t, key(1)), hexOf(t, key(3)))
	if got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := change(nil, one, "c2VjcmV0"); err == nil || strings.Contains(err.Error(), "c2VjcmV0") || !strings.Contains(err.Error(), "/k") {
		t.Errorf("a private key that does not read: %v", err)
	}
}

// Of two nodes one greets first; after a while each one does, and begins anew with who never answered.
func TestGreetingsInTheDevicesWords(t *testing.T) {
	tb := Table{Key: key(1)}
	var state strings.Builder
	for n, greeted := range []int{25, 0, 25, 0, 0} {
		tb.Peers = append(tb.Peers, Peer{Key: key(byte(n)), Endpoint: netip.MustParseAddrPort("192.0.2.1:7442"), Allowed: netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/16", n))})
		fmt.Fprintf(&state, "public_key=%s\nendpoint=192.0.2.1:7442\nlast_handshake_time_sec=0\nlast_handshake_time_nsec=%d\npersistent_keepalive_interval=%d\n",
			hexOf(t, key(byte(n))), n/2, greeted)
	}
	tb.Peers = tb.Peers[:4] // the fifth is not the table's
	one := func(n, keepalive int) string {
		return fmt.Sprintf("public_key=%s\nendpoint=192.0.2.1:7442\npersistent_keepalive_interval=%d\nreplace_allowed_ips=true\nallowed_ip=10.%d.0.0/16\n", hexOf(t, key(byte(n))), keepalive, n)
	}
	gone := func(n int) string { return fmt.Sprintf("public_key=%s\nremove=true\n", hexOf(t, key(byte(n)))) }
	got, err := change(&Table{Key: key(1)}, tb, "")
	var want string
	for n, p := range tb.Peers {
		want += one(n, map[bool]int{true: 0, false: 25}[p.Key < tb.Key])
	}
	if got != want || err != nil {
		t.Errorf("at first: got %q, %v; want %q", got, err, want)
	}
	got, silent := handshakeCommands(tb, state.String())
	if want = gone(0) + one(0, 25) + gone(1) + one(1, 25) + fmt.Sprintf("public_key=%s\npersistent_keepalive_interval=25\n", hexOf(t, key(3))); got != want || !silent {
		t.Errorf("then: got %q, silent %t; want %q", got, silent, want)
	}
	if _, silent := handshakeCommands(tb, strings.ReplaceAll(state.String(), "time_sec=0", "time_sec=1")); silent {
		t.Error("all were met, and one is silent")
	}
}

func TestTablesThatAreRefused(t *testing.T) {
	good := Table{Link: "x-overlay", MTU: 1420, Port: 7442, KeyFile: "/k", Key: key(0),
		Peers: []Peer{{Key: key(1), Endpoint: netip.MustParseAddrPort("192.0.2.1:7442"), Allowed: netip.MustParsePrefix("10.1.0.0/16")}}}
	data, err := Encode(good)
	if err != nil {
		t.Fatal(err)
	}
	back, err := Decode(data)
	good.Format = format
	if err != nil || !reflect.DeepEqual(back, good) {
		t.Errorf("there and back: %+v, %v; want %+v", back, err, good)
	}
	for was, is := range map[string]string{
		`"format":1`: `"format":2`, `"link":"x-overlay"`: `"link":""`, `"mtu":1420`: `"mtu":1`, `"port":7442`: `"port":0`, `"keyFile":"/k"`: `"keyFile":""`,
		key(1): "AAAA", `"192.0.2.1:7442"`: `"192.0.2.1:0"`, `"10.1.0.0/16"`: `""`, `{`: ``,
	} {
		text := strings.Replace(string(data), was, is, 1)
		if text == string(data) {
			t.Fatalf("%s is not in %s", was, data)
		}
		if _, err := Decode([]byte(text)); err == nil {
			t.Errorf("%s in place of %s was taken", is, was)
		}
	}
	good.Peers = append(good.Peers, good.Peers[0])
	if data, err = Encode(good); err != nil {
		t.Fatal(err)
	}
	if _, err := Decode(data); err == nil {
		t.Error("a peer that is there twice was taken")
	}
}

func FuzzDecode(f *testing.F) {
	data, err := Encode(Table{Link: "x", MTU: 1420, Port: 1, KeyFile: "/k", Peers: []Peer{{Key: key(1), Endpoint: netip.MustParseAddrPort("[::1]:1"), Allowed: netip.MustParsePrefix("10.0.0.0/8")}}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		tb, err := Decode(data)
		if err != nil {
			return
		}
		// What was taken can be told, and holds no line that the table's author added.
		text, err := change(nil, tb, key(0))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(text) {
			if k, _, ok := strings.Cut(line, "="); !ok || strings.ContainsAny(k, " \t") {
				t.Errorf("told %q", line)
			}
		}
	})
}

// Without a table there is nothing to do, and a link that is not there is waited for until the table goes, or someone says stop.
func TestServeEndsWithItsTable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tunnel.json")
	if err := Serve(t.Context(), path, nil); err != nil {
		t.Error(err)
	}
	data, err := Encode(Table{Link: "no-such-link", MTU: 1420, Port: 7442, KeyFile: "/nowhere"})
	if err != nil {
		t.Fatal(err)
	}
	for _, end := range []string{"table", "stop"} {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		done := make(chan error, 1)
		go func() { done <- Serve(ctx, path, nil) }()
		if end == "stop" {
			stop()
		} else if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Errorf("%s: %v", end, err)
		}
	}
}
