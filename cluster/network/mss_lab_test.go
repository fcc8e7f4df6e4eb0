package network

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// The task announces the segment size of an engine inside it, whose links have an MTU of 1500.
func TestLabSegmentsFitTheNetwork(t *testing.T) {
	if !inLab(t) {
		return
	}
	m := newLab(t)
	client := outside(t)
	ensure(t, m, "ci_default", "10.210.1.0/24", false)
	attach(t, m, "ci/engine.1", "ci_default 10.210.1.2")
	_, err := within(t, m.pin("ci/engine.1"), func() (string, error) {
		return run(t, "", "ip", "link", "set", "eth0", "mtu", "1500"), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	serve(t, m, "ci/engine.1", 80)
	serveAt(t, client, "mirror", 80)
	publish(t, m, Service{Key: "ci/engine", Backends: addrs("10.210.1.2"), Ports: []Port{tcp(8080, 80)}})
	for from, to := range map[string]string{client: "192.0.2.1:8080", m.pin("ci/engine.1"): "192.0.2.2:80"} {
		conn, err := dial(t, from, to, patient)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		raw, _ := conn.(*net.TCPConn).SyscallConn()
		var size int
		raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
		const headers, timestamps = 40, 12
		if most := m.mtu() - headers; err != nil || size > most || size < most-timestamps {
			t.Errorf("to %s: segments of %d bytes, want %d: %v", to, size, most, err)
		}
	}
}
