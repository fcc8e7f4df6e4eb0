package address

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/cluster/traffic/routing"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Node labels that replace the advertised address in DNS records.
const (
	labelIPv4 = "gitopsd.public-ipv4"
	labelIPv6 = "gitopsd.public-ipv6"
)

const (
	providerTimeout = 15 * time.Second
	dnsRetry        = 10 * time.Second
	dnsRecheck      = 5 * time.Minute
)

// hostStatus records which values of a host are ours. A value is recorded before it is created, and only if it did
// not exist, so neither a crash nor an equal record of a user confuses the ownership.
type hostStatus struct {
	Provider  string       `json:"provider"`
	Owned     []netip.Addr `json:"owned,omitempty"`
	Published []netip.Addr `json:"published,omitempty"` // as the provider last confirmed
	TTL       int64        `json:"ttl,omitempty"`       // seconds
	Problem   state.Reason `json:"problem,omitzero"`
}

// publicAddrs returns the addresses under which DNS lists a node.
func publicAddrs(node *state.Node) (addrs []netip.Addr) {
	texts := []string{node.Labels[labelIPv4], node.Labels[labelIPv6]}
	if cmp.Or(texts...) == "" {
		texts = []string{node.Addr}
	}
	for _, text := range texts {
		if addr, err := netip.ParseAddr(text); err == nil && addr.IsGlobalUnicast() {
			addrs = append(addrs, addr.Unmap().WithZone(""))
		}
	}
	return addrs
}

// dnsTargets returns the sorted addresses that every host should have.
func dnsTargets(v *state.View, target string) (addrs []netip.Addr) {
	switch target {
	case api.DNSTargetFloating:
		for name, e := range leases.All(v) {
			if addr, err := netip.ParseAddr(name); err == nil && e.Value.WasHeld {
				addrs = append(addrs, addr)
			}
		}
	case api.DNSTargetNodes:
		for id, e := range v.Nodes.All() {
			if IsReady(v, id) {
				addrs = append(addrs, publicAddrs(&e.Value)...)
			}
		}
	}
	return sorted(addrs)
}

// isInDNS reports whether a record has an address of the node that is about to be removed.
func isInDNS(v *state.View, node *state.Node) bool {
	settings := settingsOf(v).Value
	targets := dnsTargets(v, settings.DNSTarget)
	leaving := without(publicAddrs(node), targets)
	for host, e := range hostRecords.All(v) {
		isListed := len(without(leaving, e.Value.Published)) < len(leaving)
		if isListed && len(targets) > 0 && zoneOf(host, settings.DNSZones) != "" {
			return true
		}
	}
	return false
}

func sorted(addrs []netip.Addr) []netip.Addr {
	return slices.Compact(slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare))
}

func without(addrs, others []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return slices.Contains(others, a) })
}

// zoneOf returns the longest zone that contains a host, or "".
func zoneOf(host string, zones []string) (best string) {
	for _, zone := range zones {
		if (host == zone || strings.HasSuffix(host, "."+zone)) && len(zone) > len(best) {
			best = zone
		}
	}
	return best
}

// dnsGoal is everything that decides what the records should be.
type dnsGoal struct {
	Settings api.AddressSettings
	Ingress  routes.IngressSettings
	Targets  []netip.Addr
	Hosts    map[string]bool // false for a host that has records and no route
}

// publisher maintains the records during one term.
type publisher struct {
	leader control.Leader
	open   func(routes.IngressSettings, string) (certs.Zone, error)
	index  routes.Index
	// unrouted holds the time at which a host lost its route.
	unrouted map[string]time.Time
}

// runDNS is the controller that maintains the A and AAAA records of routes.
func (s *service) runDNS(ctx context.Context, leader control.Leader) error {
	p := &publisher{leader: leader, unrouted: map[string]time.Time{}}
	p.open = func(settings routes.IngressSettings, zone string) (certs.Zone, error) {
		credential, err := routing.DNSCredential(s.Host)
		if err != nil && settings.DNSProvider != "" {
			return nil, fmt.Errorf("read the credential of the DNS provider: %w", err)
		}
		return certs.OpenZone(settings, credential, zone, &http.Client{Timeout: providerTimeout})
	}
	var done []byte
	var due time.Time
	var seen uint64
	work := periodic.OnChange("address-records", leader)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		settings := settingsOf(v).Value
		if len(settings.DNSZones) == 0 {
			done = nil
			return 0, nil
		}
		isChanged := control.TablesChanged(v, seen, "nodes", "services", "records")
		seen = v.Index
		if isChanged || time.Now().After(due) {
			goal := p.goalOf(v, settings)
			if key := manifest.Canonical(goal); !slices.Equal(key, done) || time.Now().After(due) {
				delay, err := p.publishAll(ctx, goal)
				if err != nil {
					return 0, err
				}
				done, due = key, time.Now().Add(delay)
			}
		}
		return max(time.Until(due), time.Millisecond), nil
	})
}

func (p *publisher) goalOf(v *state.View, settings api.AddressSettings) dnsGoal {
	goal := dnsGoal{settings, routes.SettingsOf(v).Value, dnsTargets(v, settings.DNSTarget), map[string]bool{}}
	for host := range hostRecords.All(v) {
		goal.Hosts[host] = false
	}
	if settings.DNSTarget != api.DNSTargetNone {
		goal.Hosts[goal.Ingress.UIHost] = true
		p.index.IncludesEjected = true // a proxy under Docker may serve their names now
		for _, r := range routes.List(v, endpoints.Observer{}, p.index.Services(v)) {
			if !r.Internal {
				goal.Hosts[r.Host] = true
			}
		}
	}
	for host := range goal.Hosts {
		if zoneOf(host, settings.DNSZones) == "" {
			delete(goal.Hosts, host)
		}
	}
	return goal
}

// publishAll makes one pass over all hosts, and returns when the next one is due.
func (p *publisher) publishAll(ctx context.Context, goal dnsGoal) (next time.Duration, _ error) {
	next = dnsRecheck
	zones, failures := map[string]certs.Zone{}, 0
	for _, host := range state.Keys(goal.Hosts) {
		if wait := p.removalDelay(host, goal); wait > 0 {
			next = min(next, wait)
			continue
		}
		name := zoneOf(host, goal.Settings.DNSZones)
		stored, _ := hostRecords.Get(p.leader.View(), host)
		status := stored.Value
		if goal.Ingress.DNSProvider != "" && status.Provider != goal.Ingress.DNSProvider {
			status = hostStatus{Provider: goal.Ingress.DNSProvider}
		}
		var err error
		if zones[name] == nil {
			zones[name], err = p.open(goal.Ingress, name)
		}
		if err == nil {
			err = publishHost(ctx, zones[name], host, goal, &status, func() error { return p.save(ctx, host, status) })
		}
		if err != nil {
			failures++
			status.Problem = state.Reason{ID: catalog.DNSRecordFailed, Message: messageOf(err)}
			if isTimeout(err) { // each further host would wait as long
				zones[name] = failedZone{err}
			}
		}
		if err := p.save(ctx, host, status); err != nil {
			return 0, err
		}
	}
	if failures > 0 {
		next = min(next, dnsRetry)
	}
	return next, nil
}

// removalDelay returns how much longer a host without a route keeps its records. A route that moves between stacks
// is absent for a moment, and resolvers would cache that for long.
func (p *publisher) removalDelay(host string, goal dnsGoal) time.Duration {
	if goal.Hosts[host] || goal.Settings.DNSTarget == api.DNSTargetNone {
		delete(p.unrouted, host)
		return 0
	}
	if p.unrouted[host].IsZero() {
		p.unrouted[host] = time.Now()
	}
	return goal.Settings.DNSTTL.Std() - time.Since(p.unrouted[host])
}

func (p *publisher) save(ctx context.Context, host string, status hostStatus) error {
	stored, exists := hostRecords.Get(p.leader.View(), host)
	isEmpty := len(status.Owned) == 0 && status.Problem.ID == ""
	switch {
	case isEmpty && exists:
		delete(p.unrouted, host)
		return commit(ctx, p.leader, hostRecords.Delete(host, stored.Version))
	case isEmpty, slices.Equal(manifest.Canonical(status), manifest.Canonical(stored.Value)):
		return nil
	}
	return commit(ctx, p.leader, hostRecords.Put(host, stored.Version, status))
}

// publishHost brings one host to its goal and updates its status. It calls save before it creates a record.
func publishHost(
	ctx context.Context, zone certs.Zone, host string, goal dnsGoal, status *hostStatus, save func() error,
) error {
	var wanted []netip.Addr
	if goal.Hosts[host] {
		if wanted = goal.Targets; len(wanted) == 0 {
			status.Problem = state.Reason{ID: catalog.DNSRecordNoTarget, Message: "no target is ready, so the records stay as they are"}
			return nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*providerTimeout)
	defer cancel()
	found, err := zone.Lookup(ctx, host)
	if err != nil {
		return err
	}
	foreign := without(found.Addrs, status.Owned)
	ours := without(found.Addrs, foreign)
	var problem state.Reason
	if goal.Hosts[host] && (found.IsAlias || len(foreign) > 0) {
		problem = state.Reason{ID: catalog.DNSRecordConflict, Message: "the name has records that gitopsd did not create"}
		if len(ours) == 0 { // the name is somebody else's
			wanted = nil
		}
	}
	wanted = without(wanted, foreign)
	add, remove := without(wanted, ours), without(ours, wanted)
	ttl := goal.Settings.DNSTTL.Std()
	if len(add) > 0 {
		status.Owned = sorted(slices.Concat(ours, add))
		if err := save(); err != nil {
			return err
		}
	}
	// RFC 2136 changes the TTL when a record is added again. Cloudflare would reject that.
	if status.TTL != int64(ttl.Seconds()) && len(foreign) == 0 && goal.Ingress.DNSProvider == routes.RFC2136 {
		add = wanted
	}
	if len(add)+len(remove) > 0 {
		if err := zone.Update(ctx, host, add, remove, ttl); err != nil {
			return err
		}
	}
	status.Owned, status.Published, status.TTL, status.Problem = wanted, wanted, int64(ttl.Seconds()), problem
	return nil
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}

// failedZone repeats an error for the rest of a pass.
type failedZone struct{ err error }

func (z failedZone) Lookup(context.Context, string) (certs.HostRecords, error) {
	return certs.HostRecords{}, z.err
}

func (z failedZone) Update(context.Context, string, []netip.Addr, []netip.Addr, time.Duration) error {
	return z.err
}
