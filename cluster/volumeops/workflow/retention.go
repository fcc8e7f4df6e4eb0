package workflow

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Preupload is the trigger of a snapshot that only uploads data ahead of a stop. It is never restored.
const Preupload = "preupload"

// Expired returns the IDs of the snapshots that the good snapshot latest makes obsolete. all is sorted
// oldest first.
//
// Only earlier snapshots of the same cluster, replica and purpose expire, and the newest one of each
// volume on each node never does. So a service that starts empty after a disaster cannot displace the
// backups of its lost data.
func Expired(all []api.Snapshot, latest api.Snapshot, policy manifest.Backup) (ids []string) {
	at := slices.IndexFunc(all, func(s api.Snapshot) bool { return s.ID == latest.ID })
	if policy.KeepLast == 0 && policy.KeepWithin == 0 {
		return nil
	}
	covered, count := map[[2]string]bool{}, 0
	for _, s := range slices.Backward(all[:at+1]) {
		if !IsSameReplica(s, latest) || purposeOf(s) != purposeOf(latest) {
			continue
		}
		count++
		keep := count <= max(1, policy.KeepLast) || all[at].Time.Sub(s.Time) < policy.KeepWithin.Std()
		for _, name := range append(state.Keys(s.Volumes), "") { // the cluster state has no volume
			keep = keep || !covered[[2]string{s.NodeID, name}]
			covered[[2]string{s.NodeID, name}] = true
		}
		if !keep {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// IsSameReplica reports whether two snapshots belong to the same replica of a service in one cluster.
func IsSameReplica(a, b api.Snapshot) bool {
	owner := func(s api.Snapshot) [5]string { return [5]string{s.Cluster, s.Source, s.Stack, s.Service, s.Replica} }
	return owner(a) == owner(b)
}

func purposeOf(s api.Snapshot) string {
	if s.Trigger == Manual {
		return Scheduled
	}
	return s.Trigger
}
