package volumeops

import (
	"context"
	"errors"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file creates the state keys that are kept in their repositories, and deletes one before a worker could read it.

// stateKeyPrefix names the sealed private keys.
const stateKeyPrefix = ".state-key/"

// keyBeingDeleted is why a worker has to wait for a password.
const keyBeingDeleted = "the leader first deletes the state key that is kept there"

func (s *service) runStateKeys(ctx context.Context, l control.Leader) error {
	work := periodic.OnChange("state-keys", l)
	work.WakesOn = func(v *state.View, after uint64) bool {
		return volumes.Repositories.Changed(v, after) || workflow.StateKeys.Changed(v, after) || volumes.BackupHistories.Changed(v, after)
	}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		items, needNew, wake := workflow.StepStateKeys(v, l.Now())
		for _, name := range needNew {
			item, err := s.createStateKey(v, name)
			if err != nil {
				return 0, err
			}
			items = append(items, item)
		}
		if err := control.ProposeAll(ctx, l, "leader", items); err != nil {
			return 0, err
		}
		for name, e := range workflow.StateKeys.All(v) {
			if e.Value.IsExposed && e.Value.Stored != "" {
				if err := s.deleteStateKey(ctx, l, name, e); err != nil {
					return 0, err
				}
			}
		}
		return periodic.Left(l.Now().Log, wake), nil
	})
}

func (s *service) createStateKey(v *state.View, repository string) (state.Item, error) {
	text, public, err := seal.NewKeyFile()
	if err != nil {
		return nil, err
	}
	sealed, err := s.Secrets.SealJSON(stateKeyPrefix+repository, text)
	e, _ := workflow.StateKeys.Get(v, repository)
	e.Value.Stored = public
	return state.Item{state.Set(stateKeyPrefix+repository, sealed), workflow.StateKeys.Put(repository, e.Version, e.Value)}, err
}

// storeStateKey puts the key into a repository whose cluster state is about to be encrypted to it.
func (j *job) storeStateKey(ctx context.Context, repo *restic.Repository, s *api.Snapshot) error {
	e, _ := workflow.StateKeys.Get(j.View(), repo.Name)
	if e.Value.Stored == "" || workflow.RecipientOf(j.View(), repo.Name) != e.Value.Stored {
		return nil
	}
	var text string
	if err := j.Secrets.OpenJSON(stateKeyPrefix+repo.Name, &text); err != nil {
		return err
	}
	return repo.StoreStateKey(ctx, s, []byte(text))
}

// deleteStateKey erases the keys in a repository, and the cluster states that they may open.
func (s *service) deleteStateKey(ctx context.Context, l control.Leader, name string, e state.Entry[workflow.StateKey]) error {
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()
	isSavingState := func(v *state.View) bool {
		for _, op := range volumes.Operations.All(v) {
			if op.Value.Phase == volumes.Snapshotting && op.Value.Parts[0].Replica == volumes.ClusterState {
				return true
			}
		}
		return false
	}
	control.Until(ctx, l, func(v *state.View) bool { return !isSavingState(v) }) // it may still use the key
	repo, err := s.open(ctx, name)
	if err != nil {
		return err
	}
	keys, err := repo.StateKeys(ctx)
	if err != nil {
		return err
	}
	all, err := repo.AllSnapshots(ctx)
	if err != nil {
		return err
	}
	var ids []string
	for _, key := range keys {
		for _, snapshot := range all {
			if snapshot.Replica == volumes.ClusterState && snapshot.Cluster == key.Cluster {
				ids = append(ids, snapshot.ID)
			}
		}
		ids = append(ids, key.ID)
	}
	if err := repo.Erase(ctx, ids); err != nil {
		return err
	}
	secret, _ := l.View().Secrets.Get(stateKeyPrefix + name)
	e.Value.Stored = ""
	return control.ProposeAll(ctx, l, "leader", []state.Item{{
		workflow.StateKeys.Put(name, e.Version, e.Value), state.Delete[state.Secret](stateKeyPrefix+name, secret.Version),
	}})
}

// prepareForWorker records that a worker gets the password of a repository. It fails while a key is kept there.
func (s *service) prepareForWorker(ctx context.Context, name string) error {
	e, _ := workflow.StateKeys.Get(s.View(), name)
	if !e.Value.IsExposed && s.View().Format >= state.LargeDataFormat {
		e.Value.IsExposed = true
		err := control.ProposeAll(ctx, s, "leader", []state.Item{{workflow.StateKeys.Put(name, e.Version, e.Value)}})
		if errors.Is(err, control.ErrConflict) {
			return api.Conflictf(keyBeingDeleted)
		} else if err != nil {
			return err
		}
	}
	if e.Value.Stored != "" {
		return api.Conflictf(keyBeingDeleted)
	}
	return nil
}

// recordStateChoice returns the change that remembers --no-state until the repository is added with a key.
func recordStateChoice(v *state.View, in api.RepositorySpec) state.Item {
	e, _ := workflow.StateKeys.Get(v, in.Name)
	isRefused := in.NoState || e.Value.IsRefused && in.StateRecipient == ""
	if v.Format < state.LargeDataFormat || isRefused == e.Value.IsRefused {
		return nil
	}
	e.Value.IsRefused = isRefused
	return state.Item{workflow.StateKeys.Put(in.Name, e.Version, e.Value)}
}

func (s *service) newStateKey(context.Context, api.Reader, struct{}) (key api.StateKey, err error) {
	key.File, key.Recipient, err = seal.NewKeyFile()
	return key, err
}
