package routing

import (
	"cmp"
	"context"
	"encoding/base64"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (r *router) showSettings(context.Context, api.Reader, struct{}) (api.IngressInfo, error) {
	settings := routes.SettingsOf(r.View())
	root, _ := roots.Get(r.View(), singleton)
	return api.IngressInfo{Settings: settings.Value, Version: settings.Version, CA: root.Value}, nil
}

func (r *router) setSettings(ctx context.Context, req feature.Request, update api.IngressUpdate) (api.Result, error) {
	v, next := req.Leader.View(), update.Settings
	old := routes.SettingsOf(v)
	if old.Version != update.Version {
		return api.Result{}, api.Conflictf("the ingress settings have changed meanwhile; try again")
	}
	claims := routes.NewClaims(v, func(*state.Stack) *manifest.Stack { return nil })
	for was, port := range map[uint16]uint16{old.Value.HTTPPort: next.HTTPPort, old.Value.HTTPSPort: next.HTTPSPort} {
		if stack := claims.Publisher(port); stack != "" && port != was {
			return api.Result{}, api.Conflictf("stack %s publishes port %d; choose another port", stack, port)
		}
	}
	if err := checkUIHost(claims, &old.Value, &next); err != nil {
		return api.Result{}, err
	}
	changes, err := r.credentialChanges(v, old.Value.DNSProvider, update)
	if err != nil {
		return api.Result{}, err
	}
	changes = append(changes, routes.SettingsRecord.Put(routes.SettingsName, old.Version, next))
	message := "the ingress settings are updated"
	if next.ACMEProfile != old.Value.ACMEProfile {
		message += "; certificates get the new profile when they are renewed, or with `gitopsctl ingress renew HOST`"
	}
	return req.Commit(ctx, message, changes...)
}

func checkUIHost(claims *routes.Claims, old, next *routes.IngressSettings) error {
	publisher := cmp.Or(claims.Publisher(next.HTTPSPort), claims.Publisher(next.HTTPPort))
	switch {
	case next.UIHost == "" || next.UIHost == old.UIHost:
	case claims.HostUser(next.UIHost) != "":
		return api.Conflictf("stack %s has a route for %s; choose another host", claims.HostUser(next.UIHost), next.UIHost)
	case publisher != "":
		return api.Conflictf("stack %s publishes a port of the ingress; set --http-port and --https-port", publisher)
	}
	return nil
}

func (r *router) credentialChanges(v *state.View, oldProvider string, update api.IngressUpdate) (state.Item, error) {
	provider, credential := update.Settings.DNSProvider, update.DNSCredential
	_, decodeErr := base64.StdEncoding.DecodeString(credential)
	switch {
	case provider == "":
		return deleteSecret(v, dnsSecret), nil
	case credential == "" && provider == oldProvider:
		return nil, nil
	case credential == "":
		return nil, api.Invalidf("DNS provider %s needs a credential; pass it on standard input", provider)
	case provider == routes.RFC2136 && decodeErr != nil:
		return nil, api.Invalidf("the TSIG key is not base64; pass only the secret from the key file")
	}
	sealed, err := r.Secrets.SealJSON(dnsSecret, credential)
	return state.Item{state.Set(dnsSecret, sealed)}, err
}

func (r *router) renew(ctx context.Context, req feature.Request, renewal api.CertificateRenewal) (api.Result, error) {
	v, host := req.Leader.View(), strings.ToLower(renewal.Host)
	all, settings := routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v)), routes.SettingsOf(v).Value
	requests := requestsOf(v, all)
	host = cmp.Or(certificateNames(v, httpsHosts(all, &settings), &settings)[host], host)
	if requests[host] == nil {
		return api.Result{}, api.NotFoundf("HTTPS host", host, state.Keys(requests))
	}
	if requests[host].mode == manifest.TLSCustom {
		return api.Result{}, api.Conflictf("%s has your own certificate; replace its secret instead", host)
	}
	e, _ := certificates.Get(v, host)
	e.Value.Due, e.Value.Attempt = r.Now().Wall, "" // it tries all challenges
	return req.Commit(ctx, "requested a new certificate for "+host, certificates.Put(host, e.Version, e.Value))
}
