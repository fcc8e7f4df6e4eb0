package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps expired credentials from failing a commit. Every version gets the same ones, so no rollback helps.

// expiredCredentials returns a reason if new tasks of the target would get expired credentials, and so would those of
// the stable spec.
func (s *stackRun) expiredCredentials(svc *state.Service, target *manifest.Service) state.Reason {
	if svc.Step == state.StepDone || !s.v.HasCredentials() {
		return state.Reason{}
	}
	stablePaths := s.v.CredentialNeedsOf(cmp.Or(s.ix.spec(svc.Stable), target)).Paths
	for _, leased := range s.v.CredentialNeedsOf(target).Paths {
		leases := s.v.CredentialsAt(leased)
		if len(leases) == 0 || !slices.Contains(stablePaths, leased) {
			continue
		}
		if why := s.v.ExpiryOf(leases[0].Value, s.now.Wall); why.ID != "" {
			return why.Advise("see `gitopsctl store ls`; the rollout continues once the store issues new ones")
		}
	}
	return state.Reason{}
}

// restartAfterExpiry has a rollout that resumes replace the tasks that it started with expired credentials.
func (s *serviceRun) restartAfterExpiry(svc *state.Service, target *manifest.Service) {
	hasWaited := svc.Step == state.StepPaused && svc.Reason.ID == catalog.SecretStoreExpired
	if hasWaited && s.holdReason(svc, target).ID == "" {
		svc.Restart++
		transition.Resume(svc, s.rollbackReason(*svc), s.now.Log)
	}
}

// expiredLease describes an expired lease that tasks of the stack may still have, or returns "".
func (s *stackRun) expiredLease() string {
	for _, e := range state.Credentials.Below(s.v, s.name+"/") {
		if why := s.v.ExpiryOf(e.Value, s.now.Wall); why.ID != "" {
			return why.Message
		}
	}
	return ""
}
