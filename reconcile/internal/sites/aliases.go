package sites

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the former names of what has moved to package discovery, until their users are renamed.

// Request is one GET request to a task.
type Request = discovery.Request

type kind = discovery.Kind

const (
	kindEntrance  = discovery.KindEntrance
	kindProxied   = discovery.KindProxied
	kindBehind    = discovery.KindBehind
	kindDeclared  = discovery.KindDeclared
	kindClients   = discovery.KindClients
	maxPerService = discovery.MaxPerService
)

// Functions of package discovery.
var (
	ClosedHosts       = discovery.ClosedHosts
	IsTrusted         = discovery.IsTrusted
	ProxiesOf         = discovery.ProxiesOf
	Unchecked         = discovery.Unchecked
	isChecked         = discovery.IsChecked
	labeledHosts      = discovery.LabeledHostNames
	lowestExposedPort = discovery.LowestExposedPort
	overlap           = discovery.Overlap
)

type target struct {
	discovery.Target
	kind                                                               kind
	url, service, proxy, exposedScheme, upstreamOf                     string
	status                                                             int
	isDisabled, isRestricted, isOfProxy, isGuessed, isCutOff, isHidden bool
	unknown                                                            unknownUpstream
	route                                                              *manifest.Route
	fault                                                              state.Entry[state.RouteFault]
}

func targetOf(t *discovery.Target) *target {
	return &target{
		Target:        *t,
		unknown:       unknownUpstream{t.Unknown, t.Unknown.LooksLikeService},
		kind:          t.Kind,
		url:           t.URL,
		service:       t.Service,
		proxy:         t.Proxy,
		status:        t.Status,
		isDisabled:    t.IsDisabled,
		isRestricted:  t.IsRestricted,
		isOfProxy:     t.IsOfProxy,
		exposedScheme: t.ExposedScheme,
		isGuessed:     t.IsGuessed,
		isCutOff:      t.IsCutOff,
		isHidden:      t.IsHidden,
		upstreamOf:    t.UpstreamOf,
		route:         t.Route,
		fault:         t.Fault,
	}
}

func (t *target) shownURL() string                { return t.ShownURL() }
func (t *target) shownLink() string               { return t.ShownLink() }
func (t *target) receiver() string                { return t.Receiver() }
func (t *target) isNamedHost() bool               { return t.IsNamedHost() }
func (t *target) setPort(port uint16, isTLS bool) { t.SetPort(port, isTLS) }

type unknownUpstream struct {
	discovery.Upstream
	looksLikeService bool
}

func (u unknownUpstream) record(s *state.Site, isChanging bool) {
	recordUpstream(s, u.Upstream, isChanging)
}
func (u unknownUpstream) explains(s *state.Site) bool     { return isUpstreamDown(s, u.Upstream) }
func (u unknownUpstream) portOnNode(v *state.View) uint16 { return u.PortOnNode(v) }

func ownTargets(key string, spec *manifest.Service) (all []target) {
	for _, t := range discovery.OwnTargets(key, spec) {
		all = append(all, *targetOf(&t))
	}
	return all
}

func idAmong[T any](sites map[string]*T, t *target, source string) string {
	found := t.Target
	found.Kind = cmp.Or(t.kind, t.Kind)
	found.URL = cmp.Or(t.url, t.URL)
	found.Service = cmp.Or(t.service, t.Service)
	return discovery.IDAmong(sites, &found, source)
}

type catalog struct {
	discovery.Catalog
	nodes map[string][]string
}

func (c *catalog) targets(v *state.View, files change.MountedFiles) map[string]*target {
	all := map[string]*target{}
	c.nodes = map[string][]string{}
	found := c.Targets(v, files)
	for _, id := range state.Keys(found) {
		t := found[id]
		all[id] = targetOf(t)
		c.nodes[t.Service] = c.NodesOf(t.Service)
		c.nodes[t.Proxy] = c.NodesOf(t.Proxy)
	}
	return all
}
