package workflow

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file gives a repository that was added without a state key one, so that its backups have the secrets. It gets
// the key of another repository, or one that is kept in the repository itself. That is safe while only servers have its
// password, because they can read all secrets anyway.

// StateKeyNotice is how long that is announced. Earlier releases did not record --no-state.
const StateKeyNotice = 24 * time.Hour

// StateKeys are named by repository.
const StateKeys state.Records[StateKey] = "state-key"

func init() { state.Declare(StateKeys) }

// StateKey is what the cluster has decided for a repository without a key of the user.
type StateKey struct {
	IsRefused bool      `json:"refused,omitempty"`  // by --no-state
	IsExposed bool      `json:"exposed,omitempty"`  // a worker may have the password, or is about to get it
	Announced time.Time `json:"announced,omitzero"` // log time
	// Stored is the public half of the key that is in the repository, until that is deleted there.
	Stored string `json:"stored,omitempty"`
}

// RecipientOf returns the public key to which a repository gets the cluster state, or "".
func RecipientOf(v *state.View, repository string) string {
	repo, _ := volumes.Repositories.Get(v, repository)
	key, _ := StateKeys.Get(v, repository)
	if key.Value.IsRefused || key.Value.IsExposed {
		return repo.Value.StateRecipient
	}
	return cmp.Or(repo.Value.StateRecipient, key.Value.Stored)
}

// SharedRecipient returns the key of a repository that has one of the user, or "".
func SharedRecipient(v *state.View) string {
	for _, e := range volumes.Repositories.All(v) {
		if e.Value.StateRecipient != "" {
			return e.Value.StateRecipient
		}
	}
	return ""
}

// LacksStateKey reports whether a repository is to get the cluster state, and cannot.
func LacksStateKey(v *state.View, repository string) bool {
	key, _ := StateKeys.Get(v, repository)
	if v.Format < state.LargeDataFormat || key.Value.IsRefused || RecipientOf(v, repository) != "" {
		return false
	}
	isFollowedByState := func(p volumes.Part) bool {
		return p.Policy.Repository == repository && (p.Policy.Default || !IsOnRestrictedWorker(v, p))
	}
	return slices.ContainsFunc(v.Stacks.Keys(), func(stack string) bool {
		return slices.ContainsFunc(coverage.CandidatesOf(v, stack), isFollowedByState)
	})
}

// StepStateKeys returns the next changes, the repositories that need a new key, and when to call it again.
func StepStateKeys(v *state.View, now plan.Now) (items []state.Item, needNew []string, wake time.Time) {
	for name, repo := range volumes.Repositories.All(v) {
		if !LacksStateKey(v, name) {
			continue
		}
		e, _ := StateKeys.Get(v, name)
		key := e.Value
		switch due := key.Announced.Add(StateKeyNotice); {
		case key.Announced.IsZero():
			key.Announced = now.Log
			key.IsExposed = key.IsExposed || mayHaveHadWorker(v)
			items = append(items, state.Item{StateKeys.Put(name, e.Version, key)})
		case now.Log.Before(due):
			wake = plan.Earlier(wake, due)
		case SharedRecipient(v) != "":
			repo.Value.StateRecipient = SharedRecipient(v)
			items = append(items, state.Item{volumes.Repositories.Put(name, repo.Version, repo.Value)})
		case !key.IsExposed:
			needNew = append(needNew, name)
		}
	}
	return items, needNew, wake
}

// mayHaveHadWorker counts each removed node, because no record says which passwords one has had.
func mayHaveHadWorker(v *state.View) bool {
	for _, e := range v.Nodes.All() {
		if e.Value.Role == state.RoleWorker {
			return true
		}
	}
	return v.Removed.Len() > 0
}
