package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/machine"
	"github.com/gitopsd/gitopsd/reconcile/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HostSurvey finds the services that run on an empty host path. The zero value is ready for use.
type HostSurvey = machine.Survey

// Misplaced returns, by service key, a reason for each service that runs on an empty host path while another node has
// files there.
func Misplaced(v *state.View) map[string]state.Reason { return machine.Misplaced(v) }

// IsSystemPath reports whether a clean host path belongs to the operating system, or may be deleted by it.
func IsSystemPath(name string) bool { return data.IsSystem(name) }

// ReleaseMachine returns the changes after which no service waits for a lost node only because it has run there.
func ReleaseMachine(v *state.View, node string) state.Item { return machine.Release(v, node) }

// SettleOnMachine returns the changes that tie the services of a stopped stack to a node, if they use their host.
func SettleOnMachine(v *state.View, stack, node string) state.Item {
	return machine.Settle(v, stack, node)
}

// UsesCopy reports whether a service of a stack mounts a volume. A host path on another machine does not count.
func UsesCopy(v *state.View, stack string, spec *manifest.Service, vol state.Volume) bool {
	return data.UsesCopy(v, stack, spec, vol)
}

// StaysBehind reports whether a host path stays on its node when a stack moves: it belongs to the system, or another
// stack writes to it.
func StaysBehind(v *state.View, stack string, vol state.Volume) bool {
	return data.StaysBehind(v, stack, vol)
}

// HostPathChange is a host path of a service before and after an update.
type HostPathChange = machine.PathChange

// HostPathChanges pairs the host paths of the running version of a service with those of its applied one. It leaves
// out those of the operating system.
func HostPathChanges(v *state.View, service string) []HostPathChange {
	return machine.PathChanges(v, service)
}

// MeetsConstraints reports whether a service's listing and constraints allow a node, whatever its availability.
func MeetsConstraints(v *state.View, spec *manifest.Service, node string) bool {
	return nodes.NewCache(v).MeetsConstraints(spec, node)
}
