package volumeops

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

func TestClusterStateIsNotGuessed(t *testing.T) {
	all := []api.Snapshot{
		{ID: "a1", Cluster: "eu", Replica: volumes.ClusterState},
		{ID: "a2", Cluster: "eu", Replica: volumes.ClusterState},
		{ID: "a3", Cluster: "eu"},
		{ID: "b1", Cluster: "us", Replica: volumes.ClusterState},
	}
	for _, c := range []struct {
		count        int
		prefix, want string
	}{{0, "", ""}, {3, "", "a2"}, {4, "", ""}, {4, "a1", "a1"}, {4, "a3", ""}} {
		if got, err := selectClusterState(all[:c.count], c.prefix); got != c.want || (err == nil) != (got != "") {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}
