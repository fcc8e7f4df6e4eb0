package routing

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// httpsHosts returns the TLS settings of the hosts that need a certificate.
func httpsHosts(all []routes.Route, s *routes.IngressSettings) map[string]manifest.RouteTLS {
	hosts := map[string]manifest.RouteTLS{}
	if s.UIHost != "" {
		hosts[s.UIHost] = manifest.RouteTLS{}
	}
	for _, r := range all {
		if _, isKnown := hosts[r.Host]; !isKnown && r.ShadowedBy == "" && modeOf(r.Route, s) != manifest.TLSOff {
			hosts[r.Host] = r.TLS
		}
	}
	return hosts
}

// certificateNames maps each host to the name of its certificate: its own, or that of a wildcard that covers it.
// Such a wildcard is also a key.
func certificateNames(v *state.View, hosts map[string]manifest.RouteTLS, s *routes.IngressSettings) map[string]string {
	names := make(map[string]string, len(hosts))
	for host, tls := range hosts {
		names[host] = host
		if s.DNSProvider == "" || tls.Challenge != "" || modeOf(&manifest.Route{Host: host, TLS: tls}, s) != modeACME {
			continue
		}
		_, domain, _ := strings.Cut(host, ".")
		wildcard := "*." + domain
		if other, isRouted := hosts[wildcard]; other.Mode != manifest.TLSAuto || (!isRouted && !slices.Contains(s.WildcardDomains, domain)) {
			continue
		}
		// A host that works keeps renewing its own certificate while the wildcard cannot be obtained.
		shared, _ := certificates.Get(v, wildcard)
		own, _ := certificates.Get(v, host)
		if shared.Value.Failures == 0 || own.Value.NotAfter.IsZero() || shared.Value.NotAfter.After(own.Value.NotAfter) {
			names[host] = wildcard
		}
		names[wildcard] = wildcard
	}
	return names
}
