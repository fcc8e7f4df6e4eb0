package names

import (
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Who asks a UDP port is answered by the address that was asked, else the answer is nobody's; each client is served though there are more of them than are remembered, as each
// query for a name is one; and those that are remembered take little.
func TestClientsOfUDP(t *testing.T) {
	conn, err := net.ListenUDP("udp", nil) // for both families, so that there is more than one address on the loopback
	if err != nil {
		t.Skip("needs IPv6: ", err)
	}
	var p proxy
	p.port.Store(&Port{Backends: []netip.AddrPort{echo(t, "1")}})
	var relay sync.WaitGroup
	relay.Go(func() { p.relay(t.Context(), conn) })
	defer relay.Wait()
	defer conn.Close()
	say := func(to string) string {
		c, err := net.Dial("udp4", net.JoinHostPort(to, strconv.Itoa(conn.LocalAddr().(*net.UDPAddr).Port)))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		b := make([]byte, 10)
		_ = c.SetDeadline(time.Now().Add(5 * time.Second))
		if _, err := c.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		n, _ := c.Read(b)
		return string(b[:n])
	}
	if got := say("127.0.0.5"); got != "1x" {
		t.Fatalf("another address of the host answers %q", got)
	}
	for i := range maxPeers + 10 {
		if got := say("127.0.0.1"); got != "1x" {
			t.Fatalf("client %d got %q", i, got)
		}
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	if m.HeapInuse > 32<<20 {
		t.Errorf("%d clients take %d MiB", maxPeers, m.HeapInuse>>20)
	}
}
