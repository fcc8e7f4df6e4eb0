package ingress

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serveRaw passes each connection, with its first request, to handle and then closes it.
func serveRaw(t *testing.T, handle func(net.Conn, *bufio.Reader, *http.Request)) Backend {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				in := bufio.NewReader(c)
				if req, err := http.ReadRequest(in); err == nil {
					handle(c, in, req)
				}
			}()
		}
	}()
	return Backend{Task: l.Addr().String(), Addr: netip.MustParseAddrPort(l.Addr().String())}
}

func readResponse(t *testing.T, in *bufio.Reader) *http.Response {
	t.Helper()
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func TestUploadContinuesAfterTheResponseBegins(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, serve(t, func(w http.ResponseWriter, req *http.Request) {
		controller := http.NewResponseController(w)
		must(0, controller.EnableFullDuplex())
		must(0, controller.Flush())
		n, err := io.Copy(io.Discard, req.Body)
		fmt.Fprint(w, n, " ", err)
	})))
	chunk := "2710\r\n" + strings.Repeat("x", 10_000) + "\r\n"
	c, in := r.raw("PUT / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk)
	resp := readResponse(t, in)
	io.WriteString(c, strings.Repeat(chunk, 4)+"0\r\n\r\n")
	if got := string(must(io.ReadAll(resp.Body))); got != "50000 <nil>" {
		t.Errorf("the service received %s", got)
	}
}

func TestEarlyRejectionOfAnUploadReachesTheClient(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, serveRaw(t, func(c net.Conn, _ *bufio.Reader, _ *http.Request) {
		io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	})))
	for _, b := range r.config.Load().backends {
		b.brief.ExpectContinueTimeout = time.Minute // or a late rejection follows a 100 Continue
	}
	const header = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 6000000\r\n"
	_, in := r.raw(header + "Expect: 100-continue\r\n\r\n")
	if status := readResponse(t, in).StatusCode; status != http.StatusRequestEntityTooLarge {
		t.Errorf("a client that waits for 100 Continue got %d", status)
	}
	for range 20 {
		c, in := r.raw(header + "\r\n")
		go c.Write(make([]byte, 6_000_000))
		if status := readResponse(t, in).StatusCode; status != http.StatusRequestEntityTooLarge {
			t.Fatalf("a client that sends at once got %d", status)
		}
	}
}

func TestContinueIsSentOnce(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, echo(t, "web")))
	c, in := r.raw("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
	first := readResponse(t, in).StatusCode
	io.WriteString(c, "hi")
	if second := readResponse(t, in).StatusCode; first != 100 || second != 200 {
		t.Errorf("got %d, then %d", first, second)
	}
}

// The service drops a connection at its second request, as if its keep-alive time had just ended.
func TestPostAvoidsLongIdleConnections(t *testing.T) {
	closed := make(chan struct{}, 10)
	r := newRig(t, tableOf(manifest.Route{}, serveRaw(t, func(c net.Conn, in *bufio.Reader, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		c.SetDeadline(time.Now().Add(20 * time.Second))
		if _, err := in.ReadByte(); err == io.EOF {
			closed <- struct{}{}
		}
	})))
	r.expect("200", "GET a.test/")
	r.expect("200", "POST a.test/ body")
	wait.Until(t, 30*time.Second, "the proxy to close the idle connection", func() bool { return len(closed) > 0 })
	r.expect("200", "POST a.test/ body")
}

func TestRequestsToALostNodeEnd(t *testing.T) {
	arrived := make(chan struct{}, 2)
	lost := serveRaw(t, func(c net.Conn, in *bufio.Reader, req *http.Request) {
		if req.Header.Get("Upgrade") != "" {
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		}
		arrived <- struct{}{}
		io.Copy(io.Discard, in)
	})
	r := newRig(t, tableOf(manifest.Route{}, lost))
	_, request := r.raw("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 0\r\n\r\n")
	_, socket := r.raw("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	readResponse(t, socket)
	wait.Until(t, 30*time.Second, "both requests", func() bool { return len(arrived) == 2 })
	r.update(tableOf(manifest.Route{})) // the task is unready before its node is declared gone
	table := tableOf(manifest.Route{})
	table.Lost = []string{lost.Task}
	r.update(table)
	if status := readResponse(t, request).StatusCode; status != http.StatusBadGateway {
		t.Errorf("the request got %d", status)
	}
	if _, err := socket.ReadByte(); err != io.EOF {
		t.Errorf("the WebSocket was not closed: %v", err)
	}
}

func TestServiceMayPauseAnHTTP2Response(t *testing.T) {
	const stall = 200 * time.Millisecond
	r := newRig(t, tableOf(manifest.Route{}, serveRaw(t, func(c net.Conn, _ *bufio.Reader, _ *http.Request) {
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab")
		time.Sleep(3 * stall)
		io.WriteString(c, "cd")
	})), func(p *Proxy) { p.stall = stall })
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	r.client.Transport = &http.Transport{Protocols: protocols}
	r.expect("200 abcd", "GET a.test/")
}

func TestEscapedSlashSurvivesUnescapedCharacters(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, echo(t, "web")))
	_, in := r.raw("GET /a|b%2Fc HTTP/1.1\r\nHost: a.test\r\n\r\n")
	if got := string(must(io.ReadAll(readResponse(t, in).Body))); got != "web /a%7Cb%2Fc" {
		t.Errorf("the service got %q", got)
	}
}
