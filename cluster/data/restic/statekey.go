package restic

import (
	"bytes"
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// A state key that the cluster has created is a small snapshot of its own.
const (
	stateKeyTag  = "gitopsd-state-key"
	stateKeyFile = "state-key.txt"
)

// StateKeys lists the snapshots of such keys, oldest first.
func (r *Repository) StateKeys(ctx context.Context) ([]api.Snapshot, error) {
	return r.listTagged(ctx, stateKeyTag)
}

// StoreStateKey saves a private key for a cluster, unless the repository has one for it.
func (r *Repository) StoreStateKey(ctx context.Context, s *api.Snapshot, key []byte) error {
	cluster := encodeTag("cluster", s.Cluster)
	if stored, err := r.listTagged(ctx, stateKeyTag, cluster); err != nil || len(stored) > 0 {
		return err
	}
	return r.run(ctx, bytes.NewReader(key), nil,
		"backup", "--quiet", "--host="+s.Node, "--stdin", "--stdin-filename="+stateKeyFile, "--tag="+stateKeyTag, "--tag="+cluster)
}

// StateKeyOf returns the private key that is stored for a cluster, or nil.
func (r *Repository) StateKeyOf(ctx context.Context, cluster string) ([]byte, error) {
	stored, err := r.listTagged(ctx, stateKeyTag, encodeTag("cluster", cluster))
	if err != nil || len(stored) == 0 {
		return nil, err
	}
	var key bytes.Buffer
	err = r.Dump(ctx, stored[0].ID, "/"+stateKeyFile, &key)
	return key.Bytes(), err
}

// Erase deletes snapshots, and leaves none of their blocks in the repository.
func (r *Repository) Erase(ctx context.Context, ids []string) error {
	if err := r.Forget(ctx, ids, false); err != nil {
		return err
	}
	return r.run(ctx, nil, nil, "prune", "--max-unused=0")
}
