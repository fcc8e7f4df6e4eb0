package schedule_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRefusalNamesTheNearestNode(t *testing.T) {
	spec := &manifest.Service{Containers: make([]manifest.Container, 1)}
	spec.Placement.Constraints = []string{"node.role==worker", "node.labels.disk==ssd"}
	for _, labels := range []map[string]string{nil, {"disk": "ssd"}} {
		nodes := farm(2)
		nodes[0].Labels = labels
		nodes[1].Worker = true
		nodes[1].Labels = nil
		got := schedule.NewBoard(nodes, schedule.Options{}).Place(schedule.Ask{Service: "shop/web", Spec: spec})
		if !strings.Contains(got.Refusal, "node.labels.disk==ssd, which is not set") || got.OverQuota {
			t.Errorf("got %+v, want the label that the worker lacks", got)
		}
	}
}

func TestOverlapAdviceFitsTheFormat(t *testing.T) {
	converted := []manifest.Container{{ScratchVolumes: true}}
	nomad := []manifest.Container{{ScratchVolumes: true, Env: map[string]string{"NOMAD_ALLOC_DIR": manifest.NomadAllocDir}}}
	for want, spec := range map[string]*manifest.Service{
		"set order: stop-first":              {Containers: make([]manifest.Container, 1)},
		"set maxSurge: 0":                    {Containers: converted, Kind: "Deployment"},
		"set canary = 0 in its update block": {Containers: nomad},
		"the old one: raise the quota":       {Containers: converted},
	} {
		nodes := farm(1)
		board := schedule.NewBoard(nodes, schedule.Options{Quotas: map[string]manifest.Quota{"shop": {Tasks: 1}}})
		board.Take(nodes[0].ID, "shop/web", spec)
		got := board.Place(schedule.Ask{Service: "shop/web", Spec: spec, Beside: []schedule.Held{{Node: nodes[0].ID, Spec: spec}}})
		if !strings.HasSuffix(got.Refusal, want) || !got.OverQuota {
			t.Errorf("got %+v, want a refusal by the quota that ends in %q", got, want)
		}
	}
}
