package endpoints

import (
	"net/netip"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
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
