package routing

import (
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// HasProxyFault reports whether a node has recorded that its proxy does not serve the current routes on all ports.
func HasProxyFault(v *state.View, node string) bool {
	e, _ := proxies.OnNode(node).Get(v, singleton)
	return !e.Value.equal(proxyStatus{})
}

// DNSCredential returns the API token or TSIG key of the DNS provider. It works only on servers.
func DNSCredential(host feature.Host) (credential string, err error) {
	err = host.Secrets.OpenJSON(dnsSecret, &credential)
	return credential, err
}
