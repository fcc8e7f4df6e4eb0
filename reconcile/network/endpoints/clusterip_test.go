package endpoints

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A commit can switch a Service to a workload and update that workload. Its old pods then need the Service's ports.
func TestOldPodsGetTheNewFrontend(t *testing.T) {
	old := Task{
		Task:     &state.Task{Desired: state.DesiredRun, Addrs: map[string]string{"net": "10.0.0.2"}},
		Manifest: &manifest.Service{}, fitness: ready,
	}
	green := Service{Manifest: &manifest.Service{Frontends: []manifest.Frontend{{Name: "api"}}}, Tasks: []Task{old}}
	behind := Behind(state.ClusterIP{Name: "api", Network: "net"}, []Service{green})
	if len(behind) != 1 || behind[0].Tasks[0].Manifest.Frontend("api") == nil {
		t.Errorf("the Service leads to %+v", behind)
	}
}
