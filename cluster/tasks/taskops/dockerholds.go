package taskops

import "github.com/gitopsd/gitopsd/reconcile/state"

// DockerHoldPrefix starts the names of a stack's holds that `docker stop` made. A task's name follows.
func DockerHoldPrefix(stack string) string { return state.HoldName(stack, "docker-stop:") }

// releaseDockerHolds returns the changes that revert `docker stop`, for a program that failed before its
// `docker start`. An empty service means all.
func releaseDockerHolds(v *state.View, stack, service string) (changes []state.Change) {
	for name, e := range state.Holds.Below(v, DockerHoldPrefix(stack)) {
		if service == "" || e.Value.Covers(service) {
			changes = append(changes, state.Holds.Delete(name, e.Version))
		}
	}
	return changes
}
