package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/machine"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HostSurvey finds the services that run on an empty host path. The zero value is ready for use.
type HostSurvey = machine.Survey

// Misplaced returns, by service key, a reason for each service that runs on an empty host path while another node has
// files there.
func Misplaced(v *state.View) map[string]state.Reason { return machine.Misplaced(v) }

// IsSystemPath reports whether a clean host path belongs to the operating system, or may be deleted by it.
func IsSystemPath(name string) bool { return machine.IsSystem(name) }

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
