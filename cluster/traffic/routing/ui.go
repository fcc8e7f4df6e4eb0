package routing

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	uiService = "/ui" // no stack has an empty name
	// uiSecretHeader proves that a request comes from the proxy, whose X-Real-Ip can be trusted.
	uiSecretHeader = "X-Gitopsd-Ingress"
)

// Frontend is the agent's web UI.
type Frontend interface {
	// Handler returns a UI that browsers reach at origin. It is used until ctx ends.
	Handler(ctx context.Context, origin *url.URL) (http.Handler, error)
	// Serve runs until ctx ends.
	Serve(ctx context.Context, l net.Listener, h http.Handler) error
}

// uiServer serves the web UI to this node's proxy, on a loopback port. The proxy outlives the agent, so it accepts only
// this server's certificate there.
type uiServer struct {
	origin  url.URL
	backend ingress.Backend
	secret  string
	cancel  context.CancelFunc
	stopped chan struct{}
}

func (s *uiServer) close() {
	if s != nil {
		s.cancel()
		<-s.stopped
	}
}

// refreshUI starts or stops the server as the settings require, and adds its route.
func (n *nodeLoop) refreshUI(ctx context.Context, l *layout) {
	host := l.settings.UIHost
	origin := url.URL{Scheme: "https", Host: host}
	if l.settings.HTTPSPort != 443 {
		origin.Host += publicAddr(l.settings.HTTPSPort)
	}
	isWanted := host != "" && l.isPublic && n.frontend != nil
	n.uiErr = nil
	if n.ui != nil && (!isWanted || n.ui.origin != origin) {
		n.ui.close()
		n.ui = nil
	}
	if !isWanted {
		return
	}
	route := ingress.Route{Route: manifest.Route{Host: host}, Service: uiService}
	if n.ui == nil {
		n.ui, n.uiErr = n.startUI(ctx, origin)
	}
	if n.ui != nil {
		route.Filters = &manifest.Filters{RequestHeaders: map[string]string{uiSecretHeader: n.ui.secret}}
		route.Pool = l.addPool(ingress.Pool{Stable: ingress.Group{Backends: []ingress.Backend{n.ui.backend}}})
	}
	l.table.Routes = append(l.table.Routes, route)
	l.addSockets(&route.Route)
}

func (r *router) startUI(ctx context.Context, origin url.URL) (s *uiServer, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
			err = fmt.Errorf("serve the web UI: %w", err)
		}
	}()
	bundle, err := certs.NewCA(time.Now()) // any self-signed certificate will do
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair([]byte(bundle), []byte(bundle))
	if err != nil {
		return nil, err
	}
	ui, err := r.frontend.Handler(ctx, &origin)
	if err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s = &uiServer{origin: origin, secret: rand.Text(), cancel: cancel, stopped: make(chan struct{})}
	s.backend = ingress.Backend{
		Addr: netip.MustParseAddrPort(l.Addr().String()), ServerName: origin.Hostname(), Pin: ingress.PinOf(pair.Leaf),
	}
	go func() {
		defer close(s.stopped)
		defer l.Close()
		secure := tls.NewListener(l, &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pair}})
		if err := r.frontend.Serve(ctx, secure, s.fromProxy(ui)); err != nil && ctx.Err() == nil {
			r.Logger.Error("failed to serve the web UI to the ingress", "err", err)
		}
	}()
	return s, nil
}

// fromProxy admits only the proxy's requests, and gives them the client's address.
func (s *uiServer) fromProxy(ui http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get(uiSecretHeader)), []byte(s.secret)) != 1 {
			http.Error(w, "this port serves only the ingress; use "+s.origin.String(), http.StatusForbidden)
			return
		}
		r = r.Clone(r.Context())
		r.RemoteAddr = net.JoinHostPort(r.Header.Get("X-Real-Ip"), "0")
		r.Header.Del(uiSecretHeader)
		ui.ServeHTTP(w, r)
	})
}
