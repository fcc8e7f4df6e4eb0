package worker

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/network"
)

func TestReadSockets(t *testing.T) {
	dir := t.TempDir()
	unsupported := func(string) ([]network.Listener, error) { return nil, errors.ErrUnsupported }
	if got := readSockets(dir, nil, false, unsupported); got != nil {
		t.Errorf("a process without tables has the sockets %v", got)
	}
	for name, rows := range map[string]string{
		// Listeners on 80, localhost:81, localhost:82, 9090 and an ephemeral port, and a connection on 83.
		"tcp": "0: 00000000:0050 0:0 0A\n1: 0100007F:0051 0:0 0A\n2: 0100007F:0052 0:0 0A\n3: 00000000:2382 0:0 0A\n" +
			"4: 0B00007F:9000 0:0 0A\n5: 0200000A:0053 0:0 01\n",
		"tcp6": "0: 00000000000000000000000000000000:0052 0:0 0A\n",
		// A connected socket on 54, and unconnected ones on 53 and 55.
		"udp": "0: 0200000A:0036 0:0 01\n1: 00000000:0035 0:0 07\n2: 00000000:0037 0:0 07\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("header\n"+rows), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		needed     []string
		onlyNeeded bool
		want       string
	}{
		{nil, false, "&{[80/tcp 82/tcp 9090/tcp] [81/tcp] []}"},
		{[]string{"53/udp", "54/udp", "83/tcp"}, false, "&{[53/udp 80/tcp 82/tcp 9090/tcp] [81/tcp] []}"},
		{[]string{"80/tcp", "82/tcp"}, true, "&{[80/tcp 82/tcp] [] []}"},
		{[]string{"36864/tcp", "80/tcp"}, true, "&{[80/tcp] [36864/tcp] []}"},
	} {
		if got := fmt.Sprint(readSockets(dir, c.needed, c.onlyNeeded, unsupported)); got != c.want {
			t.Errorf("%v: got %s, want %s", c.needed, got, c.want)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "sockstat6"), []byte("TCP6: inuse 0\nUDP6: inuse 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(readSockets(dir, nil, false, unsupported)); got != "&{[80/tcp 9090/tcp] [81/tcp 82/tcp] []}" {
		t.Errorf("got %s, although the IPv6 table is counted as empty", got)
	}
}

func TestKernelReportsSockets(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("entering a network namespace needs root")
	}
	listen := func(family, address string) string {
		l, err := net.Listen(family, address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return fmt.Sprintf("%d/tcp", l.Addr().(*net.TCPAddr).Port)
	}
	open := []string{listen("tcp4", ":0"), listen("tcp", ":0")}
	loopback := []string{listen("tcp4", "127.0.0.1:0")}
	ipv6 := []string{listen("tcp6", ":0")}
	query := func(protocol string) ([]network.Listener, error) {
		all, err := network.Listeners(os.Getpid(), network.Protocol(protocol))
		if err != nil {
			t.Fatal(err)
		}
		return all, nil
	}
	got := readSockets("/proc/self/net", slices.Concat(open, loopback, ipv6), true, query)
	slices.Sort(open)
	if !slices.Equal(got.Open, open) || !slices.Equal(got.Loopback, loopback) || !slices.Equal(got.IPv6Only, ipv6) {
		t.Errorf("got %v, want %v, %v and %v", got, open, loopback, ipv6)
	}
}
