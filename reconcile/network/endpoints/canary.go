package endpoints

import (
	"net/netip"

	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
)

// CanaryShare returns the addresses of the canaries among the serving tasks, and their percentage of
// the traffic. It returns nothing if all tasks get equal shares.
func (s Service) CanaryShare(serving []Task, network string) ([]netip.Addr, int) {
	if len(s.Manifest.Canary) == 0 {
		return nil, 0
	}
	canary := Filter(serving, func(t Task) bool { return t.Spec == s.Target })
	if percent, ok := rollout.Share(s.Service, s.Manifest, len(canary), len(serving)-len(canary)); ok {
		return Addrs(canary, network), percent
	}
	return nil, 0
}

// Groups splits the serving tasks into those of the stable version and the canaries. Outside a rollout, both groups
// have all tasks. During one, the canary group is empty until a task of the new version serves.
func (s Service) Groups(serving []Task) (stable, canary []Task) {
	if s.Stable == "" || s.Stable == s.Target {
		if current := Filter(serving, func(t Task) bool { return t.Spec == s.Target }); len(current) > 0 {
			return current, current // without the canaries that are being rolled back
		}
		return serving, serving
	}
	canary = Filter(serving, func(t Task) bool { return t.Spec == s.Target })
	stable = Filter(serving, func(t Task) bool { return t.Spec != s.Target })
	if len(stable) == 0 { // the canaries have taken over
		stable = canary
	}
	return stable, canary
}
