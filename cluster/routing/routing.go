// Package routing is the agent's side of the ingress.
//
// On every node, it turns the cluster's routes into the table of the proxy (package ingress). On the
// leader, it obtains and renews certificates, seals them to the nodes, and evaluates canaries on the
// requests that all proxies have counted. Restricted workers get no keys and serve only internal routes.
package routing

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/secrets"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Names of sealed secrets.
const (
	certificatePrefix = secrets.ProxyPrefix + "certificate/" // followed by the host
	usersPrefix       = secrets.ProxyPrefix + "users/"       // followed by the name of the htpasswd secret
	caSecret          = ".ingress/ca"
	accountSecret     = ".ingress/acme-account"
	dnsSecret         = ".ingress/dns"
)

const (
	certificates = state.Records[certificateStatus]("certificate") // by host
	challenges   = state.Records[string]("acme-challenge")         // key authorization by host
	userLists    = state.Records[usersStatus]("route-users")       // by secret
	roots        = state.Records[string]("ingress-ca")             // PEM
	proxies      = state.Records[proxyStatus]("ingress")           // on a node, while it has a problem
	singleton    = "current"                                       // the name in roots and proxies
)

// Proxy controls a node's proxy process. [ingress.Supervisor] implements it.
type Proxy interface {
	Apply(context.Context, *ingress.Table, []ingress.Socket) (ingress.State, error)
	Stats(context.Context) (ingress.Stats, error)
}

type router struct {
	feature.Host
	proxy            Proxy
	defaultDirectory string

	applied   atomic.Uint64 // Raft index of the proxy's table
	isUsed    atomic.Bool
	isHealthy atomic.Bool

	mu      sync.Mutex
	windows map[windowKey]nodeSamples
}

// New returns the ingress feature. defaultDirectory is the ACME directory of a cluster that sets none.
func New(host feature.Host, proxy Proxy, defaultDirectory string) feature.Feature {
	r := &router{Host: host, proxy: proxy, defaultDirectory: defaultDirectory, windows: map[windowKey]nodeSamples{}}
	host.Meter.UseTraffic(r.evaluate)
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("ingress", r.runNode),
			control.OnLeader("certificates", r.runIssuer),
		},
		Operations: []feature.Operation{
			feature.On(api.IngressSet, r.setSettings),
			feature.On(api.IngressRenew, r.renew),
		},
		Routes: []api.Route{
			api.IngressRoutes.Handle(r.listRoutes),
			api.IngressTraffic.Handle(r.listTraffic),
			api.IngressShow.Handle(r.showSettings),
			api.IngressNode.Handle(func(ctx context.Context, _ api.Reader, q api.StackQuery) (api.NodeTraffic, error) {
				return r.localTraffic(ctx, q)
			}),
		},
		Metrics: r.emitMetrics,
		Notices: r.notices,
	}
}

func commit(ctx context.Context, s control.State, changes ...state.Change) error {
	result, err := s.Propose(ctx, state.Command{Actor: "ingress", Items: []state.Item{changes}})
	if err == nil {
		control.Await(ctx, s, result.Index)
	}
	return err
}

// deleteSecret returns the change that removes a secret, if it exists.
func deleteSecret(v *state.View, name string) state.Item {
	if e, ok := v.Secrets.Get(name); ok {
		return state.Item{state.Delete[state.Secret](name, e.Version)}
	}
	return nil
}

// clip limits the size of a message in the Raft log or in a status.
func clip(message string) string {
	const limit = 600
	return strings.ToValidUTF8(message[:min(len(message), limit)], "")
}
