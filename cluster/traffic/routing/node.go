package routing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkInterval is how often a node with routes checks its proxy and retries what failed.
const checkInterval = 2 * time.Second

// proxyStatus holds the problems of one node's proxy.
type proxyStatus struct {
	Error   string            `json:"error,omitempty"`
	Unbound map[string]string `json:"unbound,omitempty"` // error by listen address
	// UntrustedProxy is that of [ingress.State].
	UntrustedProxy string `json:"untrustedProxy,omitempty"`
}

func (s proxyStatus) equal(other proxyStatus) bool {
	return s.Error == other.Error && s.UntrustedProxy == other.UntrustedProxy && maps.Equal(s.Unbound, other.Unbound)
}

// nodeLoop keeps one node's proxy up to date.
type nodeLoop struct {
	*router
	layout     *layout
	isOutdated bool // the view of the layout has changed without a log entry
	secretsErr error
	// memo and oldMemo hold the unsealed and generated values of this table and the previous one.
	memo, oldMemo map[string]string
	redirected    *reach.Proxy // nil if the worker's state is unknown
	status        proxyStatus
	ui            *uiServer // nil unless this node serves the web UI
	uiErr         error
}

func (r *router) runNode(ctx context.Context, _ control.State) error {
	n := &nodeLoop{router: r, redirected: &reach.Proxy{}}
	defer func() { n.ui.close() }()
	var index routes.Index
	var changedLocally <-chan struct{}
	var isIdle bool
	work := periodic.Work{Name: "ingress", Log: r, WakesOn: periodic.AnyChange}
	work.Event = func() <-chan struct{} {
		_, next := r.Worker.OwnView(r.View())
		n.isOutdated = n.isOutdated || next != changedLocally
		changedLocally = next
		return next
	}
	return work.Run(ctx, func(ctx context.Context, logged *state.View) (time.Duration, error) {
		services := index.Services(logged)
		view, _ := r.Worker.OwnView(logged)
		isUsed := len(services) > 0 || routes.SettingsOf(view).Value.UIHost != ""
		r.isUsed.Store(isUsed)
		// An empty replica must not stop a proxy that an earlier agent started.
		if isLoaded := view.Nodes.Len() > 0; !isLoaded || isIdle && !isUsed {
			return 0, nil
		}
		isIdle = n.report(ctx, n.apply(ctx, view, services)) && !isUsed
		return checkInterval, nil
	})
}

func (n *nodeLoop) apply(ctx context.Context, v *state.View, services []string) proxyStatus {
	n.refreshLayout(ctx, v, services)
	// Connections are redirected only to routes that the proxy has.
	if kept := n.redirected; kept != nil {
		isRemoved := func(d netip.AddrPort) bool { return !slices.Contains(n.layout.destinations, d) }
		n.redirect(ctx, kept.Port, slices.DeleteFunc(slices.Clone(kept.Destinations), isRemoved))
	}
	result, err := n.proxy.Apply(ctx, n.layout.table, n.layout.sockets)
	if result.HadExited {
		n.Logger.Warn("the ingress proxy exited and lost its connections; see ingress/proxy.log in the data directory")
	}
	if err == nil {
		n.redirect(ctx, result.InternalPort, n.layout.destinations)
		n.applied.Store(v.Index)
	} else {
		n.redirect(ctx, 0, nil)
	}
	status := proxyStatus{Unbound: map[string]string{}, UntrustedProxy: result.UntrustedProxy}
	if err = cmp.Or(err, n.secretsErr, n.uiErr); err != nil {
		status.Error = clip.Bytes(err.Error(), maxMessage)
	}
	for socket, err := range result.Unbound {
		status.Unbound[socket.Addr] = clip.Bytes(err.Error(), maxMessage)
	}
	return status
}

func (n *nodeLoop) refreshLayout(ctx context.Context, v *state.View, services []string) {
	old, avoid := n.layout, append(n.Worker.UnreachablePeers(), n.Fresh.Silent()...)
	if old != nil && old.view.Index == v.Index && slices.Equal(old.observer.Avoid, avoid) && !n.isOutdated {
		return
	}
	n.isOutdated = false
	n.layout = newLayout(v, n.ID, endpoints.Observer{Avoid: avoid}, services)
	n.refreshUI(ctx, n.layout)
	n.addSecrets(v, n.layout)
	if old == nil || !slices.Equal(old.localPorts, n.layout.localPorts) {
		n.offerPorts(n.layout.localPorts)
	}
	if old != nil && reflect.DeepEqual(old.table, n.layout.table) {
		n.layout.table = old.table // it is not sent again
	}
}

// redirect tells the worker which destinations go to the proxy. Port 0 means none.
func (n *nodeLoop) redirect(ctx context.Context, port uint16, destinations []netip.AddrPort) {
	next := &reach.Proxy{}
	if port != 0 && len(destinations) > 0 {
		next.Port, next.Destinations = port, destinations
	}
	if reflect.DeepEqual(n.redirected, next) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	n.redirected = next
	if n.Worker.SetProxy(ctx, *next) != nil {
		n.redirected = nil // the next check tries again
	}
}

// report records the status in the cluster. It returns true if nothing is left to retry.
func (n *nodeLoop) report(ctx context.Context, status proxyStatus) bool {
	isHealthy := status.Error == "" && len(status.Unbound) == 0
	if ctx.Err() != nil {
		return false
	}
	if n.isHealthy.Store(isHealthy); !isHealthy && !status.equal(n.status) {
		n.Logger.Warn("failed to update the ingress proxy; retrying", "err", status.Error, "ports", status.Unbound)
	}
	n.status = status
	records := proxies.OnNode(n.ID)
	stored, _ := records.Get(n.View(), singleton)
	if stored.Value.equal(status) {
		return isHealthy && n.redirected != nil
	}
	change := records.Set(singleton, status)
	if status.equal(proxyStatus{}) {
		change = records.Delete(singleton, stored.Version)
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	if err := commit(ctx, n.State, change); err != nil {
		n.Logger.Debug("failed to report the status of the ingress proxy", "err", err)
	}
	return false
}

// addSecrets fills in the certificates, challenges and users that exist.
func (n *nodeLoop) addSecrets(v *state.View, l *layout) {
	t := l.table
	n.memo, n.oldMemo, n.secretsErr = map[string]string{}, n.memo, nil
	t.Certificates, t.HTTPChallenges, t.ALPNChallenges = map[string]string{}, map[string]string{}, map[string]string{}
	for i := range t.Routes {
		r := &t.Routes[i]
		n.addUsers(v, r)
	}
	for host, name := range l.certificateNames {
		if n.unseal(v, certificatePrefix+name) == "" { // the host's own may serve until the wildcard exists
			name = host
		}
		if bundle := n.unseal(v, certificatePrefix+name); bundle != "" {
			t.Certificates[name] = bundle
		}
	}
	for host, e := range challenges.All(v) {
		t.HTTPChallenges[host] = e.Value
		create := func() (string, error) { return certs.ALPNBundle(host, e.Value) }
		if bundle := n.memoize(e.Value, create); bundle != "" {
			t.ALPNChallenges[host] = bundle
		}
	}
	n.oldMemo = nil
}

func (n *nodeLoop) addUsers(v *state.View, r *ingress.Route) {
	if r.BasicAuth != "" {
		r.Users, _ = manifest.ParseUsers([]byte(n.unseal(v, usersPrefix+r.BasicAuth))) // the leader reports errors
	}
	for i := range r.Rules {
		n.addUsers(v, &r.Rules[i])
	}
}

// unseal returns "" if a secret does not exist or is not yet sealed to this node.
func (n *nodeLoop) unseal(v *state.View, name string) string {
	e, _ := v.Secrets.Get(name)
	if e.Value.Keys[n.ID] == nil {
		return ""
	}
	return n.memoize(fmt.Sprint(name, "@", e.Version), func() (text string, err error) {
		data, err := n.Secrets.Open(e.Value)
		if err == nil {
			err = json.Unmarshal(data, &text)
		}
		return text, err
	})
}

func (n *nodeLoop) memoize(key string, compute func() (string, error)) string {
	value := cmp.Or(n.memo[key], n.oldMemo[key])
	if value == "" {
		var err error
		value, err = compute()
		n.secretsErr = errors.Join(n.secretsErr, err)
	}
	n.memo[key] = value
	return value
}
