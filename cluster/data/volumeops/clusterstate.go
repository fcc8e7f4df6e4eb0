package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// FetchClusterState writes a repository's newest backup of the cluster state, which is still encrypted. A non-empty
// id selects a snapshot by a prefix of its ID. It needs no running node. It returns the state key if the repository keeps
// it, or else nil.
func FetchClusterState(ctx context.Context, spec api.RepositorySpec, id string, w io.Writer) (key []byte, err error) {
	if err := errors.Join(spec.Check(), restic.CheckVersion(ctx)); err != nil {
		return nil, err
	}
	cache, err := os.MkdirTemp("", "gitopsd-restic-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(cache)
	repo := restic.Repository{RepositorySpec: spec, CacheDir: cache, LockWait: lockWait}
	all, err := repo.AllSnapshots(ctx)
	if err != nil {
		return nil, err
	}
	if id, err = selectClusterState(all, id); err != nil {
		return nil, err
	}
	at := slices.IndexFunc(all, func(s api.Snapshot) bool { return s.ID == id })
	if key, err = repo.StateKeyOf(ctx, all[at].Cluster); err != nil {
		return nil, err
	}
	return key, repo.Dump(ctx, id, "/"+stateFile, w)
}

// selectClusterState returns the ID of the last matching snapshot. It does not choose between clusters.
func selectClusterState(all []api.Snapshot, prefix string) (id string, err error) {
	newest := map[string]api.Snapshot{}
	for _, s := range all {
		if s.Replica == volumes.ClusterState && strings.HasPrefix(s.ID, prefix) {
			newest[s.Cluster] = s
			id = s.ID
		}
	}
	switch {
	case len(newest) == 1:
		return id, nil
	case id == "" && prefix != "":
		return "", fmt.Errorf("snapshot %.64q is no backup of the cluster state; omit --snapshot for the newest", prefix)
	case id == "":
		return "", errors.New("the repository has no backup of the cluster state, which needs clusterState in a " +
			"backup policy; start a new cluster, and use `gitopsctl volume restore`")
	}
	var choices []string
	for _, cluster := range state.Keys(newest) {
		s := newest[cluster]
		choices = append(choices,
			fmt.Sprintf("%.8s (cluster %q, node %q, %s)", s.ID, cluster, s.Node, s.Time.Format(time.RFC3339)))
	}
	return "", fmt.Errorf("the repository has the state of several clusters; pass --snapshot with one of: %s",
		strings.Join(choices, ", "))
}
