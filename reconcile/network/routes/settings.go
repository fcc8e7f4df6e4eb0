package routes

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IngressSettings apply to all routes of a cluster.
type IngressSettings struct {
	HTTPPort  uint16 `json:"httpPort"`
	HTTPSPort uint16 `json:"httpsPort"`
	// TrustedProxies are the CIDRs whose forwarding headers are believed.
	TrustedProxies []string `json:"trustedProxies,omitempty"`
	// ProxyProtocol makes trusted proxies identify clients by PROXY protocol instead of headers.
	ProxyProtocol bool `json:"proxyProtocol,omitzero"`

	ACMEDirectory string `json:"acmeDirectory,omitempty"` // empty means Let's Encrypt
	ACMEEmail     string `json:"acmeEmail,omitempty"`
	ACMEProfile   string `json:"acmeProfile,omitempty"`
	ACMERoots     string `json:"acmeRoots,omitempty"` // PEM certificates that verify the directory

	// ACMEChallenge is the challenge of routes that set none.
	ACMEChallenge string `json:"acmeChallenge,omitempty"`
	// WildcardDomains get one wildcard certificate each, which the hosts directly below them share.
	WildcardDomains []string `json:"wildcardDomains,omitempty"`
	// UIHost is the host name under which the ingress serves the web UI.
	UIHost string `json:"uiHost,omitempty"`

	DNSProvider   string `json:"dnsProvider,omitempty"`
	DNSServer     string `json:"dnsServer,omitempty"` // HOST:PORT
	TSIGName      string `json:"tsigName,omitempty"`
	TSIGAlgorithm string `json:"tsigAlgorithm,omitempty"`
}

// Values of IngressSettings.DNSProvider.
const (
	Cloudflare = "cloudflare"
	RFC2136    = "rfc2136"
)

const (
	// SettingsRecord holds one record, called SettingsName.
	SettingsRecord = state.Records[IngressSettings]("ingress")
	// SettingsName is the name of the settings record.
	SettingsName = "settings"
	// Origins maps, for each stack, the URL of a route to its position in the repository.
	Origins = state.Records[map[string]manifest.Pos]("route-origins")
)

func init() { state.Declare(SettingsRecord, Origins) }

// SettingsOf returns the settings with the default ports filled in.
func SettingsOf(v *state.View) state.Entry[IngressSettings] {
	e, _ := SettingsRecord.Get(v, SettingsName)
	e.Value.HTTPPort, e.Value.HTTPSPort = cmp.Or(e.Value.HTTPPort, 80), cmp.Or(e.Value.HTTPSPort, 443)
	return e
}

// Ports returns the host ports that a route needs.
func (s *IngressSettings) Ports(r *manifest.Route) []uint16 {
	switch {
	case r.Internal:
		return nil
	case r.TLS.Mode == manifest.TLSOff:
		return []uint16{s.HTTPPort}
	}
	return []uint16{s.HTTPSPort, s.HTTPPort}
}
