package network

import (
	"encoding/base64"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
)

func peer(node, addr, block string, subnets map[string]string) Peer {
	key := make([]byte, 32)
	copy(key, node)
	p := Peer{Node: node, Block: netip.MustParsePrefix(block), Key: base64.StdEncoding.EncodeToString(key), Subnets: map[string]netip.Prefix{}}
	p.Addr, _ = netip.ParseAddr(addr)
	for id, s := range subnets {
		p.Subnets[id] = netip.MustParsePrefix(s)
	}
	return p
}

func TestPeersAreChecked(t *testing.T) {
	good := peer("n2", "192.0.2.2", "10.2.0.0/16", map[string]string{"shop": "10.2.1.0/24"})
	for name, c := range map[string]struct {
		mode Overlay
		bad  Peer
		want string // empty = taken
	}{
		"another":                   {WireGuard, peer("n3", "192.0.2.3", "10.3.0.0/16", nil), ""},
		"IPv6":                      {WireGuard, peer("n3", "2001:db8::3", "10.3.0.0/16", nil), ""},
		"IPv6 where it can't":       {VXLAN, peer("n3", "2001:db8::3", "10.3.0.0/16", nil), "use --overlay wireguard"},
		"no address":                {Routes, peer("n3", "", "10.3.0.0/16", nil), "it has no address"},
		"all addresses":             {Routes, peer("n3", "0.0.0.0", "10.3.0.0/16", nil), "it has no address"},
		"an address of its tasks":   {Routes, peer("n3", "10.3.0.1", "10.3.0.0/16", nil), "is in its own block"},
		"a block of another":        {Routes, peer("n3", "192.0.2.3", "10.2.128.0/17", nil), "10.2.128.0/17 overlaps 10.2.0.0/16 of node n2"},
		"a block with host bits":    {Routes, peer("n3", "192.0.2.3", "10.3.0.1/16", nil), "is not an IPv4 network"},
		"a block of IPv6":           {Routes, peer("n3", "192.0.2.3", "2001:db8::/64", nil), "is not an IPv4 network"},
		"a subnet beside its block": {Routes, peer("n3", "192.0.2.3", "10.3.0.0/16", map[string]string{"shop": "172.30.0.0/24"}), "is not in the node's block"},
		"a subnet around its block": {Routes, peer("n3", "192.0.2.3", "10.3.0.0/16", map[string]string{"shop": "10.0.0.0/8"}), "is not in the node's block"},
	} {
		m, err := New(Config{Name: "gl3x", RunDir: "/r", StateDir: "/s", Overlay: c.mode}, nil)
		if err != nil {
			t.Fatal(err)
		}
		got, err := m.accept([]Peer{c.bad, good})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		i := slices.IndexFunc(got, func(p Peer) bool { return p.Node == "n2" })
		if i < 0 || got[i].Subnets["shop"] != good.Subnets["shop"] {
			t.Errorf("%s: the good peer is not there: %+v", name, got)
		}
		for _, p := range got {
			if s := p.Subnets["shop"]; s.IsValid() && !inside(s, p.Block) {
				t.Errorf("%s: %s is led to %s", name, s, p.Node)
			}
		}
	}
	m := newUnit(t)
	twin := peer("n3", "192.0.2.3", "10.3.0.0/16", nil)
	twin.Key = good.Key
	if got, err := m.accept([]Peer{good, twin}); len(got) != 1 || err == nil || !strings.Contains(err.Error(), "it has the key of node n2") {
		t.Errorf("one key for two: %+v, %v", got, err)
	}
	good.Key = "no key"
	if got, err := m.accept([]Peer{good}); len(got) != 0 || err == nil || !strings.Contains(err.Error(), "its public key is invalid") {
		t.Errorf("a key that does not read: %+v, %v", got, err)
	}
}

// Single addresses lead to a peer only where they can be those of tasks of a network that is here, and to one peer only.
func TestSingleAddressesAreChecked(t *testing.T) {
	m := newUnit(t)
	m.networks["plan"] = bridge{Network: Network{ID: "plan", Subnet: netip.MustParsePrefix("172.30.0.0/16"), Gateway: netip.MustParseAddr("172.30.0.1")}, link: "gl3x-bxplan"}
	n2, n3 := peer("n2", "192.0.2.2", "10.2.0.0/16", nil), peer("n3", "192.0.2.3", "172.30.128.0/24", nil)
	n2.Hosts = map[string][]netip.Addr{"plan": addrs("172.30.0.9", "172.30.0.2", "172.30.0.1", "8.8.8.8", "172.30.128.5"), "elsewhere": addrs("172.31.0.2")}
	n3.Hosts = map[string][]netip.Addr{"plan": addrs("172.30.0.2", "172.30.0.3")}
	got, err := m.accept([]Peer{n2, n3})
	for _, want := range []string{"172.30.0.1 of network plan on node n2 is unreachable: it is not a valid task address", "8.8.8.8 of network plan on node n2 is unreachable: it is not a valid task address",
		"172.30.128.5 of network plan on node n2 is unreachable: it is in the block 172.30.128.0/24 of node n3", "172.30.0.2 of network plan on node n3 is unreachable: node n2 also uses this address"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if len(got) != 2 || !slices.Equal(hosts(got[:1], "plan"), addrs("172.30.0.2", "172.30.0.9")) || !slices.Equal(hosts(got[1:], "plan"), addrs("172.30.0.3")) || len(got[0].Hosts) != 1 {
		t.Errorf("led to %+v", got)
	}
}

// What peers allow is in sets: a peer more or less changes elements, no rule.
func TestPeersAreElements(t *testing.T) {
	m := newUnit(t)
	subnet := netip.MustParsePrefix("10.1.0.0/24")
	m.networks["shop"] = bridge{Network: Network{ID: "shop", Subnet: subnet, Gateway: subnet.Addr().Next()}, link: "gl3x-bx1"}
	m.sent()
	expect := func(what string, want ...string) {
		t.Helper()
		if got := m.sent(); !slices.Equal(got, want) {
			t.Errorf("%s: sent %q, want %q", what, got, want)
		}
	}
	m.peers, m.peersSet = []Peer{peer("n2", "192.0.2.2", "10.2.0.0/16", map[string]string{"shop": "10.2.1.0/24", "blog": "10.2.2.0/24"})}, true
	expect("a peer", "+blocks", "+parts", "+meshpeers")
	if n := len(m.have.sets[partSet]); n != 1 {
		t.Errorf("%d parts, want that of the one network that is here", n)
	}
	m.peers, m.peersSet = nil, false
	expect("an agent that starts")
	shop := m.networks["shop"]
	delete(m.networks, "shop")
	expect("and its network went meanwhile", "-gateways", "-outward", "-within", "-networks", "-parts", "-chain across-gl3x-bx1", "-chain network-gl3x-bx1")
	m.networks["shop"], m.peersSet = shop, true
	m.peers = []Peer{peer("n2", "192.0.2.2", "10.2.0.0/16", map[string]string{"shop": "10.2.1.0/24"})}
	m.sent()
	m.peers = nil
	expect("no peer", "-blocks", "-parts", "-meshpeers")
}

func TestKey(t *testing.T) {
	m, err := New(Config{Name: "gl3x", RunDir: "/r", StateDir: t.TempDir() + "/state"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	first, err := m.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	if k, err := parseKey(first); err != nil || k == [32]byte{} {
		t.Errorf("public key %q: %v", first, err)
	}
	if again, err := m.PublicKey(); again != first || err != nil {
		t.Errorf("then %s, %v; first %s", again, err, first)
	}
	if st, err := os.Stat(m.keyFile()); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the file: %v, %v", st, err)
	}
	next, err := m.RotateKey(t.Context())
	if now, _ := m.PublicKey(); err != nil || next == first || now != next {
		t.Errorf("rotated from %s to %s, now %s, %v", first, next, now, err)
	}
	if err := os.WriteFile(m.keyFile(), []byte("half a secr"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := m.PublicKey(); err == nil || strings.Contains(err.Error(), "half") || !strings.Contains(err.Error(), "remove the file") {
		t.Errorf("a key that does not read: %v", err)
	}
}
