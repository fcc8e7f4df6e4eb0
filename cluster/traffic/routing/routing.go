// Package routing is the agent's side of the ingress.
//
// On every node, it turns the cluster's routes into the table of the proxy (package ingress). On the
// leader, it obtains and renews certificates, seals them to the nodes, and evaluates canaries on the
// requests that all proxies have counted. Restricted workers get no keys. They and secondary workers serve only
// internal routes.
package routing

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/measure"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Names of sealed secrets.
const (
	certificatePrefix = sealedvalues.ProxyPrefix + "certificate/" // followed by the host
	usersPrefix       = sealedvalues.ProxyPrefix + "users/"       // followed by the name of the htpasswd secret
	caSecret          = ".ingress/ca"
	accountSecret     = ".ingress/acme-account"
	dnsSecret         = ".ingress/dns"
)

const (
	certificates = state.Records[certificateStatus]("certificate")    // by host
	challenges   = state.Records[string]("acme-challenge")            // key authorization by host
	userLists    = state.Records[usersStatus]("route-users")          // by secret
	roots        = state.Records[string]("ingress-ca")                // PEM
	proxies      = state.Records[proxyStatus]("ingress")              // on a node, while it has a problem
	portFaults   = state.Records[map[string]portFault]("route-ports") // on a node, by portKey
	wakeRequests = state.Records[[]string]("route-wake")              // on a node, the services that its proxy waits for
	singleton    = "current"                                          // the name of the kinds that have one record
)

func init() {
	state.Declare(certificates, challenges, userLists, roots, proxies.OnNode(state.AnyNode), portFaults, wakeRequests)
}

// Proxy controls a node's proxy process. [ingress.Supervisor] implements it.
type Proxy interface {
	Apply(context.Context, *ingress.Table, []ingress.Socket) (ingress.State, error)
	Stats(context.Context) (ingress.Stats, error)
}

type router struct {
	feature.Host
	proxy            Proxy
	defaultDirectory string
	frontend         Frontend // nil without a web UI

	applied      atomic.Uint64 // Raft index of the proxy's table
	isUsed       atomic.Bool
	isHealthy    atomic.Bool
	portsOffered periodic.Signal // wakes the prober
	// offered is the newest list for the prober, and probed the newest whose faults are stored.
	offered, probed atomic.Pointer[[]taskPort]

	mu      sync.Mutex
	windows map[windowKey]nodeSamples
}

// New returns the ingress feature. defaultDirectory is the ACME directory of a cluster that sets none.
// It also serves the web UI while the settings name a host for it.
func New(host feature.Host, meter *measure.Meter, proxy Proxy, defaultDirectory string, ui Frontend) feature.Feature {
	r := &router{Host: host, proxy: proxy, defaultDirectory: defaultDirectory, windows: map[windowKey]nodeSamples{}}
	r.portsOffered, r.frontend = periodic.NewSignal(), ui
	meter.UseTraffic(r.evaluate)
	meter.UseTrafficSamples(r.sample)
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("ingress", r.runNode),
			control.OnNode("route-probes", r.runProbes),
			control.OnNode("route-errors", r.runErrorCounter),
			control.OnLeader("certificates", r.runIssuer),
			control.OnNode("wake-requests", r.runWakeRequests),
			control.OnLeader("wake", r.runWaker),
			control.OnLeader("sleep", r.runSleeper),
		},
		Operations: []feature.Operation{
			feature.On(api.IngressSet, r.setSettings),
			feature.On(api.IngressRenew, r.renew),
		},
		Routes: []api.Route{
			api.IngressRoutes.Handle(r.listRoutes),
			api.IngressTraffic.Handle(r.listTraffic),
			api.IngressConfirm.Handle(r.confirmRoutes),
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

const maxMessage = 600
