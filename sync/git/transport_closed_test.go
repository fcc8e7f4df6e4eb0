package git

import (
	"io"
	"net"
	"testing"

	"golang.org/x/crypto/ssh/knownhosts"
)

// A port forwarder or proxy whose server is down accepts the connection and then closes it.
func TestServerClosesWithoutAnswer(t *testing.T) {
	t.Parallel()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.AcceptTCP()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.CloseWrite()
			_, _ = io.Copy(io.Discard, conn) // closing with unread data would reset the connection
			conn.Close()
		}
	}()
	address := listener.Addr().String()
	server := newSSH(t, newRepo(t))
	auth := Auth{
		PrivateKey: server.userKey,
		KnownHosts: knownhosts.Line([]string{address}, server.hostKey.PublicKey()),
	}
	for _, spec := range []Spec{
		{Name: "http", URL: "http://" + address + "/x"},
		{Name: "https", URL: "https://" + address + "/x"},
		{Name: "ssh", URL: "ssh://" + address + "/x", Auth: auth},
	} {
		t.Run(spec.Name, func(t *testing.T) {
			_, err := newStore(t, Limits{}).Resolve(t.Context(), spec)
			wantError(t, err, Unreachable, "the server closed the connection without an answer")
		})
	}
}
