package ingress

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// rig is a proxy with an HTTP listener on loopback.
type rig struct {
	*Proxy
	t      *testing.T
	addr   string
	client *http.Client
	log    *logFile
}

func newRig(t *testing.T, table *Table, options ...func(*Proxy)) *rig {
	r := &rig{t: t, log: &logFile{lines: make(chan []byte, 10)}, client: &http.Client{Transport: &http.Transport{}}}
	r.Proxy = NewProxy(r.log)
	for _, option := range options {
		option(r.Proxy)
	}
	r.update(table)
	r.addr = r.listen(HTTP)
	t.Cleanup(func() { r.server.Close() })
	return r
}

func (r *rig) update(table *Table) { must(0, r.Update(table)) }

func (r *rig) listen(kind Kind) string {
	l := must(listen(r.t.Context(), "127.0.0.1:0"))
	go r.Serve(kind, l)
	return l.Addr().String()
}

// do sends "METHOD HOST/PATH [BODY]" with header names and values, and returns "STATUS BODY".
func (r *rig) do(request string, headers ...string) (string, http.Header) {
	fields := append(strings.Fields(request), "")
	req := must(http.NewRequest(fields[0], "http://"+fields[1], strings.NewReader(fields[2])))
	req.URL.Host = r.addr
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	resp, err := r.client.Transport.RoundTrip(req)
	if err != nil {
		return err.Error(), nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(body)), resp.Header
}

// expect checks the beginning of the result of do.
func (r *rig) expect(want, request string, headers ...string) http.Header {
	r.t.Helper()
	got, header := r.do(request, headers...)
	if !strings.HasPrefix(got, want) {
		r.t.Errorf("%.80s %.80q: got %q, want %q", request, headers, got, want)
	}
	return header
}

// raw sends text on a new connection.
func (r *rig) raw(text string) (net.Conn, *bufio.Reader) {
	c := must(net.Dial("tcp", r.addr))
	r.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(30 * time.Second))
	io.WriteString(c, text)
	return c, bufio.NewReader(c)
}

func serve(t *testing.T, h http.HandlerFunc) Backend {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return Backend{Task: s.URL, Addr: netip.MustParseAddrPort(s.Listener.Addr().String())}
}

// echo responds with its name, the request's URI and body, and some of its headers.
func echo(t *testing.T, name string, headers ...string) Backend {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s%s", name, r.RequestURI, body)
		for _, h := range headers {
			fmt.Fprint(w, " ", r.Header.Values(h))
		}
	})
}

// with adds a route. Its host is a.test and it has no TLS, unless it says otherwise.
func (t *Table) with(r manifest.Route, backends ...Backend) *Table {
	if r.Host == "" {
		r.Host = "a.test"
	}
	if r.TLS.Mode == "" {
		r.TLS.Mode = manifest.TLSOff
	}
	key := fmt.Sprint(len(t.Routes))
	t.Pools[key] = Pool{Stable: Group{"stable", backends}}
	t.Routes = append(t.Routes, Route{Route: r, Service: "shop/web", Pool: key})
	return t
}

func tableOf(r manifest.Route, backends ...Backend) *Table {
	return (&Table{Pools: map[string]Pool{}, HTTPSPort: 8443}).with(r, backends...)
}

func TestMatching(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, echo(t, "root")).
		with(manifest.Route{Path: "/api", StripPrefix: true}, echo(t, "api", "X-Forwarded-Prefix")).
		with(manifest.Route{Path: "/api", Headers: map[string]string{"X-Beta": "1"}}, echo(t, "beta")).
		with(manifest.Route{Path: "/admin", AllowFrom: []string{"192.0.2.0/24"}}).
		with(manifest.Route{Path: "/old", Redirect: manifest.Redirect{To: "/", Status: 301}}).
		with(manifest.Route{Host: "*.a.test"}, echo(t, "wild")).
		with(manifest.Route{Host: "empty.test"}).
		with(manifest.Route{Host: "tls.test", TLS: manifest.RouteTLS{Mode: manifest.TLSInternal}}))
	for target, want := range map[string]string{
		"A.test.:80/x?a=1;b": "200 root /x?a=1;b",
		"a.test/apis":        "200 root",
		"a.test/adminx/y":    "200 root",
		"a.test/x//y;z":      "200 root /x//y;z",
		"a.test/api":         "200 api / [/api]",
		"a.test/%61pi/a%2Fb": "200 api /a%2Fb ",
		"a.test/api%2Fx":     "200 api /x ",
		"a.test/admin/x":     "403",
		"a.test/%61dmin":     "403",
		"a.test//admin":      "400",
		"a.test/ADMIN":       "400",
		"a.test/Admin/x":     "400",
		"a.test/ADMINS":      "200 root",
		"a.test/API":         "200 root",
		"a.test/admin;x":     "400",
		"a.test/x/%2e./y":    "400",
		"x.a.test/":          "200 wild",
		"x.y.a.test/":        "404",
		"empty.test/":        "503",
	} {
		r.expect(want, "GET "+target)
	}
	r.expect("200 beta", "GET a.test/api/x", "X-Beta", "1")
	for target, want := range map[string]string{
		"a.test/old//other.test?q": "/other.test?q",
		"tls.test/x?q":             "https://tls.test/x?q",
		"tls.test:8080/":           "https://tls.test:8443/",
	} {
		if got := r.expect("30", "GET "+target).Get("Location"); got != want {
			t.Errorf("%s redirects to %s, want %s", target, got, want)
		}
	}
}

func TestTrustedTunnelIsNotRedirected(t *testing.T) {
	table := tableOf(manifest.Route{}, echo(t, "app"))
	table.Routes[0].TLS.Mode = manifest.TLSInternal
	table.Routes[0].AllowFrom = []string{"127.0.0.0/8"} // the tunnel would bring everyone in
	r := newRig(t, table)
	r.expect("308", "GET a.test/", "X-Forwarded-Proto", "https")
	if got := r.untrustedProxy().String(); got != "127.0.0.1" {
		t.Errorf("the untrusted proxy is %s", got)
	}

	trusting := *table
	trusting.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	r.update(&trusting)
	r.expect("200 app", "GET a.test/", "X-Forwarded-Proto", "https")
	r.expect("308", "GET a.test/", "X-Forwarded-Proto", "http")
	if got := r.untrustedProxy(); got.IsValid() {
		t.Errorf("%s is still reported", got)
	}
}

func TestUntrustedTunnelDoesNotLoop(t *testing.T) {
	table := tableOf(manifest.Route{}, echo(t, "app", "X-Forwarded-Proto", "X-Forwarded-For"))
	table.Routes[0].TLS.Mode = manifest.TLSInternal
	r := newRig(t, table)
	r.expect("308", "GET a.test/")
	public := httptest.NewRequest(http.MethodGet, "http://a.test/", nil) // from 192.0.2.1
	public.Header.Set("X-Forwarded-Proto", "https")
	response := httptest.NewRecorder()
	if r.handle(response, public); response.Code != http.StatusPermanentRedirect || r.untrustedProxy().IsValid() {
		t.Errorf("a public client gets %d, and the untrusted proxy is %s", response.Code, r.untrustedProxy())
	}

	r.expect("200 app / [https] [127.0.0.1]", "GET a.test/", "X-Forwarded-Proto", "https", "X-Forwarded-For", "192.0.2.9")
	last := *r.untrusted.Load()
	last.at -= untrustedMemory + time.Second
	if r.untrusted.Store(&last); !last.peer.IsLoopback() || r.untrustedProxy().IsValid() {
		t.Errorf("%s was seen, and %s is reported a day later", last.peer, r.untrustedProxy())
	}
}

func TestForwardingHeaders(t *testing.T) {
	app := echo(t, "app", "X-Real-Ip", "X-Forwarded-Proto", "X-Forwarded-For", "X_Forwarded_For", "X-Forwarded-User")
	sent := []string{
		"X-Forwarded-For", "192.0.2.1, 192.0.2.2", "X-Forwarded-Proto", "https", "X-Real-Ip", "192.0.2.3",
		"X_Forwarded_For", "192.0.2.4", "X-Forwarded-User", "root", "Connection", "X-Real-Ip",
	}
	r := newRig(t, tableOf(manifest.Route{}, app))
	r.expect("200 app / [127.0.0.1] [http] [127.0.0.1] [] []", "GET a.test/", sent...)

	trusting := tableOf(manifest.Route{AllowFrom: []string{"192.0.2.2/32"}}, app)
	trusting.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	r.update(trusting)
	r.expect("200 app / [192.0.2.2] [https] [192.0.2.1, 192.0.2.2, 127.0.0.1]", "GET a.test/", sent...)
	r.expect("403", "GET a.test/", "X-Forwarded-For", "192.0.2.2, 192.0.2.9")

	for want, trusted := range map[int][]netip.Prefix{200: trusting.TrustedProxies, 400: nil} {
		table := *trusting
		table.ProxyProtocol, table.TrustedProxies = true, trusted
		r.update(&table)
		_, in := r.raw("PROXY TCP4 192.0.2.2 192.0.2.80 5000 80\r\nGET / HTTP/1.1\r\nHost: a.test\r\n\r\n")
		if got := must(http.ReadResponse(in, nil)).StatusCode; got != want {
			t.Errorf("PROXY protocol with trusted proxies %v: status %d, want %d", trusted, got, want)
		}
	}
}

func TestBasicAuth(t *testing.T) {
	app := echo(t, "app", "X-Forwarded-User", "Authorization")
	withPassword := func(password string) *Table {
		table := tableOf(manifest.Route{BasicAuth: "users"}, app)
		table.Routes[0].Users = map[string]string{"u": string(must(bcrypt.GenerateFromPassword([]byte(password), 4)))}
		return table
	}
	const valid, wrongPassword, wrongUser = "Basic dTpw", "Basic dTpx", "Basic djpw"
	r := newRig(t, withPassword("p"))
	r.expect("200 app / [u] []", "GET a.test/", "Authorization", valid)
	for _, login := range []string{"", wrongPassword, wrongUser} {
		r.expect("401", "GET a.test/", "Authorization", login)
	}
	for _, table := range []*Table{withPassword("changed"), tableOf(manifest.Route{BasicAuth: "missing"}, app)} {
		r.update(table)
		r.expect("401", "GET a.test/", "Authorization", valid)
	}
}

func TestForwardAuth(t *testing.T) {
	auth := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if w.Header().Set("Remote-User", "u"); r.Header.Get("Cookie") != "s=1" {
			http.Error(w, r.URL.Path+" "+r.Header.Get("X-Forwarded-Method")+" "+r.Header.Get("X-Forwarded-Uri"),
				http.StatusUnauthorized)
		}
	})
	policy := &manifest.ForwardAuth{Path: "/verify", CopyHeaders: []string{"Remote-User", "Remote-Groups"}}
	app := echo(t, "app", "Remote-User", "Remote-Groups", "Remote_User")
	table := tableOf(manifest.Route{ForwardAuth: policy}, app).
		with(manifest.Route{Path: "/b", ForwardAuth: policy}, app)
	table.Routes[0].AuthPool, table.Pools["auth"] = "auth", Pool{Stable: Group{Backends: []Backend{auth, refusing(t)}}}
	r := newRig(t, table)
	r.expect("401 /verify POST /x?y", "POST a.test/x?y data")
	r.expect("200 app /data [u] [] []", "POST a.test/ data", "Cookie", "s=1", "Remote-Groups", "x", "Remote_User", "x")
	r.expect("503", "GET a.test/b", "Cookie", "s=1")
}

func TestIdentityOfAClientIsDroppedOnOtherRoutesOfTheService(t *testing.T) {
	login := manifest.Route{ForwardAuth: &manifest.ForwardAuth{CopyHeaders: []string{"Remote-User", "Authorization"}}}
	app := echo(t, "app", "Remote-User", "Remote_User", "Authorization")
	for _, isNamedRule := range []bool{false, true} {
		table := tableOf(manifest.Route{Path: "/api"}, app).with(login, app).with(manifest.Route{Host: "b.test"}, app).
			with(manifest.Route{Path: "/bot", Filters: &manifest.Filters{RequestHeaders: map[string]string{"Remote-User": "bot"}}}, app)
		table.Routes[2].Service = "shop/other"
		if isNamedRule {
			table.Routes[1].ForwardAuth, table.Routes[1].Rules = nil, []Route{{Route: login}}
		}
		r := newRig(t, table)
		sent := []string{"Remote-User", "x", "Remote_User", "y", "Authorization", "token"}
		r.expect("200 app /api [] [] [token]", "GET a.test/api", sent...)
		r.expect("200 app /bot [bot] [] [token]", "GET a.test/bot", sent...)
		r.expect("200 app / [x] [y] [token]", "GET b.test/", sent...) // another proxy may have set them
	}
}

// duplex serves a stream that echoes lines after a WebSocket handshake.
func duplex(t *testing.T) Backend {
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "websocket" {
			return
		}
		c, in, _ := http.NewResponseController(w).Hijack()
		defer c.Close()
		io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		io.Copy(c, in.Reader)
	})
}

// upgrade opens a connection to duplex and returns a check that it still works.
func (r *rig) upgrade() (c net.Conn, check func()) {
	c, in := r.raw("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	must(http.ReadResponse(in, nil))
	return c, func() {
		io.WriteString(c, "ping\n")
		if line, err := in.ReadString('\n'); line != "ping\n" {
			r.t.Errorf("the upgraded connection returned %q, %v", line, err)
		}
	}
}

func TestStreamsOutliveTheirRoute(t *testing.T) {
	next := make(chan struct{})
	events := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "1")
		http.NewResponseController(w).Flush()
		<-next
		io.WriteString(w, "2")
	})
	r := newRig(t, tableOf(manifest.Route{Timeout: 60e9}, duplex(t)).with(manifest.Route{Path: "/events"}, events))
	_, check := r.upgrade()
	_, in := r.raw("GET /events HTTP/1.1\r\nHost: a.test\r\n\r\n")
	body := must(http.ReadResponse(in, nil)).Body
	must(body.Read(make([]byte, 1)))
	r.update(&Table{})
	r.expect("404", "GET a.test/")
	close(next)
	check()
	if rest := must(io.ReadAll(body)); string(rest) != "2" {
		t.Errorf("the stream ended with %q", rest)
	}
}

func TestGRPCAndTLS(t *testing.T) {
	l, server, checks := must(listen(t.Context(), "127.0.0.1:0")), grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, checks)
	go server.Serve(l)
	defer server.Stop()
	table := tableOf(manifest.Route{H2C: true}, Backend{Addr: netip.MustParseAddrPort(l.Addr().String()), H2C: true})
	ca := must(certs.NewCA(time.Now()))
	table.Certificates = map[string]string{"a.test": must(certs.Issue(ca, "a.test", time.Now()))}
	r := newRig(t, table)
	if err := r.Update(&Table{Certificates: map[string]string{"a.test": "junk"}}); err == nil {
		t.Error("an invalid certificate was accepted")
	}
	secure := r.listen(HTTPS)
	if _, err := tls.Dial("tcp", secure, &tls.Config{ServerName: "b.test", InsecureSkipVerify: true}); err == nil {
		t.Error("an unknown host got a certificate")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for addr, security := range map[string]credentials.TransportCredentials{
		r.addr: insecure.NewCredentials(),
		secure: credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
	} {
		c := must(grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(security),
			grpc.WithAuthority("a.test"), grpc.WithNoProxy()))
		defer c.Close()
		client, request := healthpb.NewHealthClient(c), &healthpb.HealthCheckRequest{Service: addr}
		for range 20 {
			if _, err := client.Check(ctx, request); status.Code(err) != codes.NotFound {
				t.Errorf("check of an unknown service: %v", err)
			}
		}
		stream := must(client.Watch(ctx, request))
		must(stream.Recv())
		checks.SetServingStatus(addr, healthpb.HealthCheckResponse_SERVING)
		if must(stream.Recv()).Status != must(client.Check(ctx, request)).Status {
			t.Error("the stream missed an update")
		}
		open := must(c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/no/such"))
		if err := open.RecvMsg(request); status.Code(err) != codes.Unimplemented {
			t.Errorf("a stream that the server ends first: %v", err)
		}
	}
	if s := r.Stats().Versions["stable"]; s.Errors != 2 {
		t.Errorf("counted %d errors, want 2", s.Errors)
	}
}

func TestSlowAndOversizedRequests(t *testing.T) {
	stopped := make(chan struct{})
	endless := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		defer close(stopped)
		for err, data := error(nil), make([]byte, 64<<10); err == nil; {
			_, err = w.Write(data)
		}
	})
	table := tableOf(manifest.Route{}, echo(t, "app")).with(manifest.Route{Path: "/endless"}, endless)
	newRig(t, table).expect("431", "GET a.test/", "Big", strings.Repeat("x", maxHeaderBytes+8192))

	expectClose := func(r *rig, text string) {
		_, in := r.raw(text)
		if _, err := io.ReadAll(in); os.IsTimeout(err) {
			t.Errorf("the connection stayed open after %q", text)
		}
	}
	expectClose(newRig(t, table, func(p *Proxy) { p.server.ReadHeaderTimeout = time.Millisecond }),
		"GET / HTTP/1.1\r\n")
	r := newRig(t, table, func(p *Proxy) { p.stall = 20 * time.Millisecond })
	for _, host := range []string{"a.test", "unknown.test"} {
		expectClose(r, "POST / HTTP/1.1\r\nHost: "+host+"\r\nContent-Length: 9\r\n\r\nx")
	}
	r.raw("GET /endless HTTP/1.1\r\nHost: a.test\r\n\r\n")
	<-stopped
	if s := r.Stats().Versions["stable"]; s.Errors != 0 {
		t.Errorf("slow clients caused %d errors of the service", s.Errors)
	}
}

func TestInternalRoute(t *testing.T) {
	r := newRig(t, &Table{})
	internal := netip.MustParseAddrPort(r.listen(Internal))
	table := tableOf(manifest.Route{Internal: true, Port: internal.Port()}, echo(t, "api", "X-Forwarded-Proto"))
	table.Routes[0].VIPs = []netip.Addr{internal.Addr()}
	r.update(table)
	r.expect("404", "GET a.test/")
	r.addr = internal.String()
	const request = "GET / HTTP/1.1\r\nHost: api\r\nX-Forwarded-Proto: https\r\n\r\n"
	c, in := r.raw(request)
	if body := must(io.ReadAll(must(http.ReadResponse(in, nil)).Body)); string(body) != "api / [https]" {
		t.Errorf("got %q", body)
	}
	r.update(&Table{})
	io.WriteString(c, request)
	if last := must(http.ReadResponse(in, nil)); last.StatusCode != 200 || !last.Close {
		t.Errorf("after the route's removal: status %d, closed %t", last.StatusCode, last.Close)
	}
}

func TestAccessLog(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{AccessLog: true}, echo(t, "app")))
	r.expect("200", "GET a.test/x?token=hidden")
	line := <-r.log.lines
	if s := string(line); !strings.Contains(s, `"/x","protocol":"HTTP/1.1","status":200`) ||
		strings.Contains(s, "hidden") {
		t.Errorf("logged %s", line)
	}
	r.log.path = filepath.Join(t.TempDir(), "access.log")
	for range keptLogs + 3 {
		must(0, r.log.append(line))
		must(0, os.Truncate(r.log.path, maxLogSize))
	}
	if files := must(filepath.Glob(r.log.path + "*")); len(files) != keptLogs+1 {
		t.Errorf("kept %v", files)
	}
}
