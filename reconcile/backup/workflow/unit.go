package workflow

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says which databases can go back together with a new task, and which tasks may call one that is withheld.
// The node's counts of packets decide whether anything else has used them.

// RefusalNeedsDatabases is the error with which a node asks for the undo of a whole unit.
const RefusalNeedsDatabases = "it has used its own databases, which must go back too"

// whyNotMember returns why a database cannot go back by itself with a client on a node, or "".
func whyNotMember(v *state.View, key, node string, targets []checkpoint.Target) string {
	svc, _ := v.Services.Get(key)
	spec := v.ServiceSpec(svc.Value.Target)
	task := SoleTaskOf(v, key)
	own := slices.DeleteFunc(slices.Clone(targets), func(t checkpoint.Target) bool { return state.ServiceKey(t.Stack, t.Service) != key })
	switch {
	case migration.KeepsDataInMemory(v, key):
		return "keeps data in memory"
	case task.ID == "" || node != "" && task.Node != node:
		return "does not run as one task on the same node"
	case len(spec.Containers) > 1 || spec.NetworkMode != "":
		return "shares its network"
	case slices.ContainsFunc(spec.Main().Mounts, mayHoldSocket):
		return "may have a Unix socket on the host"
	case len(own) == 0 || slices.ContainsFunc(own, func(t checkpoint.Target) bool { return t.IsShared || t.Skipped != "" }):
		return "has no checkpoint of its own"
	}
	return ""
}

// mayHoldSocket reports whether a mount is a writable directory of the host that no checkpoint searches.
func mayHoldSocket(m manifest.Mount) bool {
	return m.Kind == manifest.MountBind && !m.ReadOnly && data.IsSystem(m.Source)
}

// SoleTaskOf returns the only task of a service, or the zero value.
func SoleTaskOf(v *state.View, key string) (sole state.Task) {
	for _, e := range v.TasksOf(key) {
		if sole.ID != "" || e.Value.Desired != state.DesiredRun {
			return state.Task{}
		}
		sole = e.Value
	}
	return sole
}

// UnitOf returns the tasks of the databases that may form a unit with a new task.
func UnitOf(v *state.View, t state.Task, targets []checkpoint.Target) (members []state.Task) {
	for _, key := range migration.DatabasesOf(v, t.Stack, v.ServiceSpec(t.Spec)) {
		if v.Format >= state.MachinesFormat && whyNotMember(v, key, t.Node, targets) == "" {
			members = append(members, SoleTaskOf(v, key))
		}
	}
	return members
}

// Companions returns the keys of the other services of a stack that the deployment has given the image of a task, and
// that may have run it on one of some databases. Those that declare side-by-side versions do not count.
func Companions(v *state.View, t state.Task, databases []string) (keys []string) {
	stack, _ := coverage.Applied(v, t.Stack)
	isShared := func(key string) bool { return slices.Contains(databases, key) }
	for key, e := range v.Services.Below(t.Stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		was := v.ServiceSpec(checkpoint.StableRelease(v, stack).Services[spec.Name])
		images := coverage.ImagesOf(spec)
		if key == t.Key() || images != coverage.ImagesOf(v.ServiceSpec(t.Spec)) || images == coverage.ImagesOf(was) {
			continue
		}
		used := migration.OwnDatabases(v, t.Stack, spec)
		if spec.Job() {
			used = migration.DatabasesOf(v, t.Stack, spec)
		}
		hasRun := slices.ContainsFunc(coverage.TasksOf(v, []string{key}), func(o state.Task) bool {
			return o.Spec == e.Value.Target && migration.HasStarted(v, o)
		})
		if (hasRun || e.Value.Migrated) && slices.ContainsFunc(used, isShared) {
			keys = append(keys, key)
		}
	}
	return keys
}

// AddressesOf returns those of some tasks, and with isCalled also the virtual IPs of their services.
func AddressesOf(v *state.View, isCalled bool, tasks ...state.Task) (all []netip.Addr) {
	add := func(text string) {
		text, _, _ = strings.Cut(text, "/")
		if addr, err := netip.ParseAddr(text); err == nil {
			all = append(all, addr)
		}
	}
	for _, t := range tasks {
		svc, _ := v.Services.Get(t.Key())
		for _, network := range state.Keys(t.Addrs) {
			if add(t.Addrs[network]); isCalled {
				add(svc.Value.VIPs[network])
			}
		}
	}
	return all
}

// WithheldPorts returns the checked ports of a task while it must get no traffic, and the tasks that may call it all the
// same: jobs, and those that are starting themselves.
func WithheldPorts(v *state.View, t state.Task) (ports []uint16, admitted []state.Task) {
	svc, _ := v.Services.Get(t.Key())
	isStalled := svc.Value.Step == state.StepPaused && !state.UndoOf(v, t.Key(), &svc.Value).IsPending()
	if isStalled || svc.Value.AwaitsCaller || !slices.Contains(svc.Value.Withheld, t.Gen) {
		return nil, nil
	}
	for _, e := range state.Sites.Below(v, t.Stack+"/") {
		site := &e.Value
		if site.Service == t.Service && site.Port != 0 && !slices.Contains(ports, site.Port) {
			ports = append(ports, site.Port)
		}
	}
	for _, e := range v.Tasks.All() {
		if e.Value.Desired != state.DesiredStop && (e.Value.Done.IsZero() || v.ServiceSpec(e.Value.Spec).Job()) {
			admitted = append(admitted, e.Value)
		}
	}
	return ports, admitted
}

// IsProxy reports whether requests for the sites of other services have worked through a task, and it has no database.
func IsProxy(v *state.View, t state.Task) bool {
	for _, e := range state.Sites.All(v) {
		if e.Value.Proxy == t.Key() && e.Value.Good != "" {
			return len(migration.DatabasesOf(v, t.Stack, v.ServiceSpec(t.Spec))) == 0
		}
	}
	return false
}
