package taskrun

import (
	"io"
	"net"
	"testing"
	"time"
)

func TestAStoppingServerIsWokenWithoutARequest(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_ = listener.SetDeadline(time.Now().Add(time.Minute))
	stop := wakeListeners(t.Context(), []string{listener.Addr().String()})
	defer stop()
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if sent, err := io.ReadAll(conn); err != nil || len(sent) > 0 {
		t.Errorf("got %q, %v; want an empty connection", sent, err)
	}
}
