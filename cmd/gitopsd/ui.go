package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/web"
)

// uiOptions are the flags of the web UI.
type uiOptions struct {
	address     web.Address
	issuer      string
	clientID    string
	secretFile  string
	groupsClaim string
	scopes      []string
	groups      []string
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
	f.StringVar(&o.groupsClaim, "ui-oidc-groups-claim", "groups", "OIDC claim that lists a user's groups")
	f.StringSliceVar(&o.scopes, "ui-oidc-scopes", []string{"profile", "email", "groups"},
		"OIDC scopes to request in addition to openid")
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
	if o.issuer == "" && o.clientID == "" && len(o.groups) == 0 {
		return nil, nil
	}
	config := &web.OIDC{Issuer: o.issuer, ClientID: o.clientID, Scopes: o.scopes, GroupsClaim: o.groupsClaim}
	for _, text := range o.groups {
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
	if err := config.Check(); err != nil {
		return nil, err
	}
	return config, nil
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
	oidc, err := d.opts.ui.oidc()
	if err != nil {
		return err
	}
	if oidc != nil {
		oidc.User = func(name string, g web.Grant) web.User {
			return d.webUser(api.Caller{Name: name, Role: api.Role(g.Role), Stacks: g.Stacks})
		}
	}
	listener, url, err := d.opts.ui.address.Open(ctx)
	if err != nil {
		return err
	}
	d.closeLater(listener)
	authenticate := func(token string) (web.User, error) {
		caller, err := d.server.Authenticate(token)
		return d.webUser(caller), err
	}
	d.ui = &webUI{web.New(web.Config{URL: url, Authenticate: authenticate, OIDC: oidc, Logger: d.log}), listener}
	d.log.Info("web UI enabled", "url", url.String())
	return nil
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

func (d *daemon) uiFeature(node *cluster.Node) feature.Feature {
	routes := append(api.DashboardRoutes(d.opts.cluster),
		d.sources.CommitsRoute(node.Host()), api.CreateUILink.Handle(d.createUILink))
	return feature.Feature{Routes: routes}
}

func (d *daemon) createUILink(ctx context.Context, _ api.Reader, _ struct{}) (api.UILink, error) {
	caller := api.CallerOf(ctx)
	if d.ui == nil {
		return api.UILink{}, api.Conflictf("the web UI is off on this node; start gitopsd with --ui 127.0.0.1:7480")
	}
	if !caller.CanStartSession() {
		return api.UILink{}, api.Deniedf("", "a sign-in link needs an access token or the local socket")
	}
	return api.UILink{URL: api.Word(d.ui.Link(d.webUser(caller)))}, nil
}
