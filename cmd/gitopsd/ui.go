package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/web"
)

// uiOptions are the flags of the web UI.
type uiOptions struct {
	address     web.Address
	issuer      string
	clientID    string
	secretFile  string
	caFile      string
	groupsClaim string
	scopes      []string
	groups      []string
	users       []string
}

func (o *uiOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.address.Listen, "ui", "",
		"`address` of the web UI, such as 127.0.0.1:7480; needs TLS except on loopback (default off)")
	f.StringVar(&o.address.URL, "ui-url", "", "URL at which browsers reach the web UI (default: derived from --ui)")
	f.StringVar(&o.address.CertFile, "ui-cert-file", "", "file with the TLS certificate chain of the web UI")
	f.StringVar(&o.address.KeyFile, "ui-key-file", "", "file with the TLS key of the web UI")
	f.StringVar(&o.issuer, "ui-oidc-issuer", "", "URL of an OpenID Connect provider for single sign-on")
	f.StringVar(&o.clientID, "ui-oidc-client-id", "", "OIDC client ID")
	f.StringVar(&o.secretFile, "ui-oidc-secret-file", "", "file with the OIDC client secret")
	f.StringSliceVar(&o.groups, "ui-oidc-group", nil, "rights of an OIDC group: GROUP=ROLE or GROUP=ROLE:STACK+STACK")
	f.StringSliceVar(&o.users, "ui-oidc-user", nil,
		"rights of a verified email address: EMAIL=ROLE or EMAIL=ROLE:STACK+STACK")
	f.StringVar(&o.groupsClaim, "ui-oidc-groups-claim", "groups",
		"OIDC claim that lists a user's groups; dots select a nested claim")
	f.StringSliceVar(&o.scopes, "ui-oidc-scopes", nil,
		"OIDC scopes to request in addition to openid (default: profile, email, and groups if it is offered)")
	f.StringVar(&o.caFile, "ui-oidc-ca-file", "", "file with additional CA certificates for the OIDC provider")
}

func (o *uiOptions) validate() error {
	if o.address.Listen == "" {
		return nil
	}
	_, err := o.oidc()
	return errors.Join(o.address.Check(), err)
}

// oidc returns the single sign-on settings, or nil if there are none.
func (o *uiOptions) oidc() (*web.OIDC, error) {
	if o.issuer == "" && o.clientID == "" && len(o.groups)+len(o.users) == 0 {
		return nil, nil
	}
	config := &web.OIDC{Issuer: o.issuer, ClientID: o.clientID, Scopes: o.scopes, GroupsClaim: o.groupsClaim}
	if o.scopes == nil {
		config.Scopes, config.OptionalScopes = []string{"profile", "email"}, []string{"groups"}
	}
	for _, text := range o.users {
		grant, err := web.ParseUserGrant(text)
		if err != nil {
			return nil, fmt.Errorf("--ui-oidc-user %w", err)
		}
		config.Grants = append(config.Grants, grant)
	}
	for _, text := range joinLDAPNames(o.groups) {
		grant, err := web.ParseGrant(text)
		if err != nil {
			return nil, fmt.Errorf("--ui-oidc-group %w", err)
		}
		config.Grants = append(config.Grants, grant)
	}
	if o.secretFile != "" {
		secret, err := os.ReadFile(o.secretFile)
		if err != nil {
			return nil, fmt.Errorf("--ui-oidc-secret-file: %w", err)
		}
		config.ClientSecret = strings.TrimSpace(string(secret))
	}
	if o.caFile != "" {
		var err error
		if config.RootCAs, err = systemRootsWith(o.caFile); err != nil {
			return nil, fmt.Errorf("--ui-oidc-ca-file: %w", err)
		}
	}
	if err := config.Check(); err != nil {
		return nil, err
	}
	return config, nil
}

// ldapPart matches one part of a distinguished name. The last part of a mapping also has =ROLE.
var ldapPart = regexp.MustCompile(`(?i)^ *(?:cn|ou|o|dc)=[^=]+(=.+)?$`)

// joinLDAPNames restores mappings such as cn=admins,ou=groups=admin, which the flag splits at their commas.
func joinLDAPNames(parts []string) (mappings []string) {
	isOpen := false
	for _, part := range parts {
		m := ldapPart.FindStringSubmatch(part)
		if isOpen && m != nil {
			mappings[len(mappings)-1] += "," + part
		} else {
			mappings = append(mappings, part)
		}
		isOpen = len(m) > 0 && m[1] == ""
	}
	return mappings
}

func systemRootsWith(caFile string) (*x509.CertPool, error) {
	certificates, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		return nil, err
	}
	if !pool.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("%s has no PEM certificate", caFile)
	}
	return pool, nil
}

// webUI is the enabled web UI.
type webUI struct {
	*web.Server
	listener net.Listener
}

func (d *daemon) openUI(ctx context.Context) error {
	if d.opts.ui.address.Listen == "" {
		return nil
	}
	listener, origin, err := d.opts.ui.address.OpenWith(d.listenerFor(ctx, "--ui"))
	if err != nil {
		return err
	}
	d.closeLater(listener)
	server, err := d.newUI(origin)
	if err == nil {
		d.ui = &webUI{server, listener}
	}
	return err
}

func (d *daemon) newUI(origin *url.URL) (*web.Server, error) {
	oidc, err := d.opts.ui.oidc()
	if err != nil {
		return nil, err
	}
	if oidc != nil {
		oidc.User = func(name string, g web.Grant) web.User {
			return d.webUser(api.Caller{Name: name, Role: api.Role(g.Role), Stacks: g.Stacks})
		}
	}
	authenticate := func(token string) (web.User, error) {
		caller, err := d.server.Authenticate(token)
		return d.webUser(caller), err
	}
	d.log.Info("web UI enabled", "url", origin.String())
	return web.New(web.Config{URL: origin, Authenticate: authenticate, OIDC: oidc, Logger: d.log}), nil
}

// ingressUI is the web UI behind the ingress. It implements routing.Frontend.
type ingressUI struct {
	daemon  *daemon
	current atomic.Pointer[web.Server] // nil unless the settings name a host
}

func (u *ingressUI) Handler(ctx context.Context, origin *url.URL) (http.Handler, error) {
	server, err := u.daemon.newUI(origin)
	u.current.Store(server)
	context.AfterFunc(ctx, func() { u.current.CompareAndSwap(server, nil) })
	return server, err
}

func (u *ingressUI) Serve(ctx context.Context, l net.Listener, h http.Handler) error {
	return u.daemon.server.ServeFrontend(ctx, l, h)
}

func (d *daemon) webUser(c api.Caller) web.User {
	return web.User{Name: c.Name, API: d.server.HandlerFor(c)}
}

func (d *daemon) serveUI(ctx context.Context) error {
	if d.ui == nil {
		return nil
	}
	return d.server.ServeFrontend(ctx, d.ui.listener, d.ui)
}

// publicUI returns the origin under which other machines reach this node's UI, or "".
func (d *daemon) publicUI() string {
	if server := d.ingressUI.current.Load(); server != nil {
		return server.PublicURL()
	}
	if d.ui != nil {
		return d.ui.PublicURL()
	}
	return ""
}

func (d *daemon) createUILink(ctx context.Context, _ api.Reader, _ struct{}) (api.UILink, error) {
	caller := api.CallerOf(ctx)
	server := d.ingressUI.current.Load()
	switch closed := d.faultOf("--ui"); {
	case closed != nil && server == nil: // the link would give a session to the program that holds the port
		return api.UILink{}, api.Conflictf("the web UI is not listening: %v; free its address, or change --ui", closed)
	case closed == nil && d.ui != nil:
		server = d.ui.Server
	}
	if server == nil {
		return api.UILink{}, api.Conflictf("the web UI is off on this node; start gitopsd with --ui 127.0.0.1:7480, " +
			"or run `gitopsctl ingress set --ui-host HOST`")
	}
	if !caller.CanStartSession() {
		return api.UILink{}, api.Deniedf("", "a sign-in link needs an access token or the local socket")
	}
	return api.UILink{URL: api.Word(server.Link(d.webUser(caller)))}, nil
}
