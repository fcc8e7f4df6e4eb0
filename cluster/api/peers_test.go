package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// TestSocketAndNetworkAtOnce: one server answers on its socket and on a listener; the end of one is not that of the other.
func TestSocketAndNetworkAtOnce(t *testing.T) {
	f := newFake()
	f.shop(t)
	s := NewServer(config(f))
	s.cfg.Socket = shortDir(t) + "/s"
	stop := run(t, s)
	over := as(t, s, n2)
	if _, err := over.Status(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	stop()
	if _, err := over.Status(t.Context(), ""); err != nil {
		t.Errorf("the listener ended with the socket: %v", err)
	}
}

func TestServeSaysThatItsListenerBroke(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
	err = NewServer(config(newFake())).Serve(t.Context(), l, Remote)
	if !errors.Is(err, net.ErrClosed) || !strings.Contains(err.Error(), "serve 127.0.0.1:") {
		t.Errorf("got %v", err)
	}
}

func TestProposals(t *testing.T) {
	f := newFake()
	s := NewServer(config(f))
	node := as(t, s, n2)
	cmd := state.Command{Actor: "node/n2", Request: "r1", Items: []state.Item{{state.Set("shop/web.1.1", state.Report{Node: "n2"})}}}
	f.propose = func(from string, got state.Command) (state.Result, error) {
		if from != "n2" || got.Request != "r1" || !bytes.Equal(got.Items[0][0].Object, cmd.Items[0][0].Object) {
			t.Errorf("arrived from %s as %+v", from, got)
		}
		return state.Result{Index: 7, Refused: []int{0}, Again: true}, nil
	}
	if res, err := node.Propose(t.Context(), cmd); err != nil || res.Index != 7 || len(res.Refused) != 1 || !res.Again {
		t.Errorf("got %+v, %v", res, err)
	}
	for _, want := range []*Error{NotLeaderf("n3 does"), NoQuorumf("alone"), Unknownf("it stepped down"), Deniedf("", "a report of another node")} {
		f.propose = func(string, state.Command) (state.Result, error) { return state.Result{}, want }
		if _, err := node.Propose(t.Context(), cmd); KindOf(err) != want.Kind || err.Error() != want.Message {
			t.Errorf("sent %+v, got %+v", want, err)
		}
	}
	f.propose = func(string, state.Command) (state.Result, error) {
		t.Error("what is no command arrived")
		return state.Result{}, nil
	}
	for _, bad := range []any{map[string]any{"format": 99}, map[string]any{"format": 1, "shell": "rm"}, []int{1}, nil} {
		if _, err := ask[state.Result](t.Context(), node, "POST", "/v1/node/propose", nil, bad); KindOf(err) != Invalid {
			t.Errorf("%v: got %v", bad, err)
		}
	}
	if _, err := ask[state.Result](t.Context(), node, "POST", "/v1/node/propose", nil, strings.Repeat("x", state.MaxEntry)); KindOf(err) != TooLarge {
		t.Errorf("a large command: got %v", err)
	}
	cmd.Items[0][0].Object = []byte(`"` + strings.Repeat("x", state.MaxEntry) + `"`)
	if _, err := node.Propose(t.Context(), cmd); err == nil || !strings.Contains(err.Error(), "exceed the entry limit") {
		t.Errorf("a large command is sent: %v", err)
	}
}

// TestLostAnswers: what was sent may be done, what was not is not, and the error says which.
func TestLostAnswers(t *testing.T) {
	f := newFake()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 4096))
			_ = conn.Close()
		}
	}()
	c := clientOf(t, l.Addr().String())
	if _, err := c.Propose(t.Context(), state.Command{}); KindOf(err) != Unknown {
		t.Errorf("the answer was lost: %v", err)
	}
	_ = l.Close()
	if _, err := c.Propose(t.Context(), state.Command{}); KindOf(err) == Unknown || !errors.Is(err, ErrUnreachable) {
		t.Errorf("nothing was sent: %v", err)
	}
	f.propose = func(string, state.Command) (state.Result, error) { return state.Result{}, nil }
	ctx, cancel := context.WithCancel(t.Context())
	s := NewServer(config(f))
	f.propose = func(string, state.Command) (state.Result, error) {
		cancel()
		return state.Result{}, nil
	}
	if _, err := as(t, s, n2).Propose(ctx, state.Command{}); err != nil && KindOf(err) != Unknown {
		t.Errorf("given up while it was under way: %v", err)
	}
}

func TestBlobs(t *testing.T) {
	f := newFake()
	big := bytes.Repeat([]byte("0123456789abcdef"), 20_000)
	f.blob = func(digest string) (io.ReadCloser, error) {
		switch digest {
		case "sha256:big":
			return io.NopCloser(bytes.NewReader(big)), nil
		case "sha256:torn":
			return io.NopCloser(io.MultiReader(bytes.NewReader(big), iotest.ErrReader(errors.New("the disk is gone")))), nil
		}
		return nil, fs.ErrNotExist
	}
	c := as(t, NewServer(config(f)), n2)
	read := func(digest string) ([]byte, error) {
		body, err := c.Blob(t.Context(), digest)
		if err != nil {
			return nil, err
		}
		defer body.Close()
		return io.ReadAll(body)
	}
	if b, err := read("sha256:big"); err != nil || !bytes.Equal(b, big) {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	if _, err := read("sha256:torn"); err == nil {
		t.Error("a file that breaks off seems whole")
	}
	if _, err := read("sha256:none"); KindOf(err) != NotFound {
		t.Errorf("a file that is not there: %v", err)
	}
}

// A node asks for leases in its own name, whatever tasks it names.
func TestLeasesAreForWhoAsks(t *testing.T) {
	c := as(t, NewServer(config(newFake())), n2)
	got, err := c.Lease(t.Context(), []string{"shop/web.1.1"})
	if err != nil || !slices.Equal(got, []string{n2.Node, "shop/web.1.1"}) {
		t.Errorf("%q, %v", got, err)
	}
}

func TestTasksOfAnotherNodeAreMeasured(t *testing.T) {
	c := as(t, NewServer(config(newFake())), n2)
	got, err := c.Measure(t.Context(), MeasureRequest{Task: "shop/web.1.1", Target: "spec", Step: 2, Metric: 1})
	if err != nil || got.Value != 21 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestImagesOfAnotherNode(t *testing.T) {
	f := newFake()
	layer := bytes.Repeat([]byte("0123456789abcdef"), 20_000)
	f.image = func(ref, platform string) (string, error) {
		if ref == "web:1" && platform == "linux/arm64" {
			return "sha256:web", nil
		}
		return "", fs.ErrNotExist
	}
	f.content = func(digest string) (io.ReadCloser, int64, error) {
		if digest != "sha256:layer" {
			return nil, 0, fs.ErrNotExist
		}
		return io.NopCloser(bytes.NewReader(layer)), int64(len(layer)), nil
	}
	c := as(t, NewServer(config(f)), n2)
	if d, err := c.Image(t.Context(), "web:1", "linux/arm64"); err != nil || d != "sha256:web" {
		t.Errorf("web:1 is %q, %v", d, err)
	}
	if _, err := c.Image(t.Context(), "web:1", "linux/amd64"); KindOf(err) != NotFound {
		t.Errorf("an image that is not there: %v", err)
	}
	piece, size, err := c.Content(t.Context(), "sha256:layer")
	if err != nil {
		t.Fatal(err)
	}
	defer piece.Close()
	if b, err := io.ReadAll(piece); err != nil || !bytes.Equal(b, layer) || size != int64(len(layer)) {
		t.Errorf("%d bytes of %d, %v", len(b), size, err)
	}
	if _, _, err := c.Content(t.Context(), "sha256:none"); KindOf(err) != NotFound {
		t.Errorf("a layer that is not there: %v", err)
	}
}

func TestKeepAsksForManyInParts(t *testing.T) {
	f := newFake()
	var asked []string
	calls := 0
	f.keep = func(digests []string) error {
		asked, calls = append(asked, digests...), calls+1
		if slices.Contains(digests, "lost") {
			return errors.New("nobody has lost")
		}
		return nil
	}
	c := as(t, NewServer(config(f)), n2)
	want := make([]string, keepPart+1)
	for i := range want {
		want[i] = fmt.Sprint(i)
	}
	if err := c.Keep(t.Context(), want); err != nil || !slices.Equal(asked, want) || calls != 2 {
		t.Errorf("%d files in %d calls, %v; want %d in 2", len(asked), calls, err, len(want))
	}
	if err := c.Keep(t.Context(), []string{"lost"}); err == nil {
		t.Error("a file that nobody has is kept")
	}
}

// TestOnlyNodesMayAskAsNodes: neither root on the socket nor anybody else.
func TestOnlyNodesMayAskAsNodes(t *testing.T) {
	f := newFake()
	s := NewServer(config(f))
	for _, c := range []Caller{{Name: "root", Role: RoleAdmin}, {Name: "ann", Role: RoleOperator}} {
		client := as(t, s, c)
		_, err := client.Propose(t.Context(), state.Command{})
		if KindOf(err) != Denied || !strings.Contains(err.Error(), "is reserved for cluster nodes") {
			t.Errorf("%s proposes: %v", c.Name, err)
		}
		if _, err := client.Blob(t.Context(), "x"); KindOf(err) != Denied {
			t.Errorf("%s asks for a file: %v", c.Name, err)
		}
		if err := client.Keep(t.Context(), []string{"x"}); KindOf(err) != Denied {
			t.Errorf("%s has a file kept: %v", c.Name, err)
		}
		if _, err := client.Image(t.Context(), "x", ""); KindOf(err) != Denied {
			t.Errorf("%s asks for an image: %v", c.Name, err)
		}
		if _, _, err := client.Content(t.Context(), "x"); KindOf(err) != Denied {
			t.Errorf("%s asks for a layer: %v", c.Name, err)
		}
	}
	alone := config(f)
	alone.Peers = nil
	if _, err := as(t, NewServer(alone), n2).Blob(t.Context(), "x"); KindOf(err) != NotFound {
		t.Errorf("a node that does nothing for others: %v", err)
	}
}

// TestWhoDidIt: the history has who asked and where, as the one says who may say so.
func TestWhoDidIt(t *testing.T) {
	f := newFake()
	f.shop(t)
	f.apply(t, state.Set("n1", state.Node{Name: "alpha"}))
	var got Operation
	f.operate = func(op Operation) (Result, error) { got = op; return Result{}, nil }
	var forwarded bool
	f.waiting = func(ctx context.Context) error { forwarded = CallerOf(ctx).Node != ""; return nil }
	s := NewServer(config(f))
	s.cfg.Socket = shortDir(t) + "/s"
	defer run(t, s)()
	socket := NewClient(s.cfg.Socket)
	defer socket.Close()
	for _, c := range []struct {
		name        string
		client      *Client
		actor, from string // as they ask
		wantActor   string // empty = something
		wantFrom    string
		forwarded   bool
	}{
		{"root behind sudo", socket, "ann", "10.0.0.1", "ann", "alpha", false},
		{"root", socket, "", "", "", "alpha", false},
		{"a node for its caller", as(t, s, n2), "ann", "192.0.2.7", "ann", "192.0.2.7", true},
		{"a node for itself", as(t, s, n2), "", "", "node/n2", "n2", true},
		{"a token", as(t, s, Caller{Name: "ci", From: "192.0.2.9", Role: RoleOperator, access: "x"}), "root", "alpha", "ci", "192.0.2.9", false},
	} {
		_, err := c.client.Operate(t.Context(), Operation{Kind: OpSuspend, ID: "1", Stack: "shop", Actor: c.actor, From: c.from})
		if err != nil || got.Actor == "" || c.wantActor != "" && got.Actor != c.wantActor || got.From != c.wantFrom || forwarded != c.forwarded {
			t.Errorf("%s: by %q from %q, forwarded %v, %v", c.name, got.Actor, got.From, forwarded, err)
		}
	}
}

// TestBrokenRequestsOverTheNetwork: bodies that end early, or never, and headers without end get a word where there is somebody to tell, and leave nothing behind.
func TestBrokenRequestsOverTheNetwork(t *testing.T) {
	f := newFake()
	s := NewServer(config(f))
	s.readTimeout = 50 * time.Millisecond
	address := listenAs(t, s, func(net.Conn) Caller { return n2 })
	for name, c := range map[string]struct {
		send string
		end  bool // the sender says that no more comes
		want string
	}{
		"a body that ends early": {"POST /v1/node/propose HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{", true, "400"},
		"a body that never ends": {"POST /v1/node/propose HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{", false, "did not arrive in time"},
		"a header too large":     {"GET /v1/status HTTP/1.1\r\nHost: x\r\nX: " + strings.Repeat("x", 80<<10) + "\r\n\r\n", false, "431"},
		"no HTTP":                {"\x16\x03\x01\x00\r\n\r\n", false, "400"},
		"a length of minus one":  {"POST /v1/node/propose HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", false, "400"},
	} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, c.send); err != nil {
			t.Fatal(err)
		}
		if c.end {
			_ = conn.(*net.TCPConn).CloseWrite()
		}
		b := make([]byte, 4096)
		n, _ := io.ReadAtLeast(conn, b, len("HTTP/1.1 400 Bad Request\r\n\r\n"))
		rest, _ := io.ReadAll(io.LimitReader(conn, 4096))
		if got := string(b[:n]) + string(rest); !strings.Contains(got, c.want) {
			t.Errorf("%s: %q", name, got)
		}
		_ = conn.Close()
	}
	if _, err := clientOf(t, address).Status(t.Context(), ""); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// TestStrangersAreBounded: nobody can open all files of the daemon by opening connections.
func TestStrangersAreBounded(t *testing.T) {
	address := listenAs(t, NewServer(config(newFake())), Remote)
	var open []net.Conn
	defer func() {
		for _, c := range open {
			_ = c.Close()
		}
	}()
	ask := func(from byte, header string) net.Conn {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, from)}}
		c, err := d.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
		_, _ = io.WriteString(c, header) // who is cut off can't write either
		return c
	}
	answered := func(from byte) bool {
		b, _ := io.ReadAll(ask(from, "GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n"))
		return len(b) > 0
	}
	for i := range maxAnonymousConns {
		if i == maxAnonymousConnsPerAddress && (answered(1) || !answered(2)) {
			t.Error("one address takes what others need, or more than it may")
		}
		ask(byte(1+i/maxAnonymousConnsPerAddress), "GET /v1/status HTTP/1.1\r\nHost: x\r\n") // and no end
	}
	if answered(100) {
		t.Error("one more is answered")
	}
	// When they are gone, others are let in.
	for _, c := range open {
		_ = c.Close()
	}
	defer http.DefaultClient.CloseIdleConnections()
	wait.For(t, 20*time.Second, func() error {
		resp, err := http.Get("http://" + address + "/v1/status")
		if err == nil {
			_ = resp.Body.Close()
		}
		return err
	})
}
