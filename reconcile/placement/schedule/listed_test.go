package schedule

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestListedServiceRunsOnlyOnItsNode(t *testing.T) {
	nodes := []Node{
		{Name: "nas", Facts: manifest.Facts{ID: "1", Hostname: "vps"}},
		{Name: "vps", Facts: manifest.Facts{ID: "2", Hostname: "nas"}},
	}
	board := NewBoard(nodes, Options{})
	for name, want := range map[string]string{"nas": "1", "vps": "2", "misspelled": ""} {
		spec := &manifest.Service{Name: "web", Node: name}
		if got := board.Place(Ask{Service: name + "/web", Spec: spec}); got.Node != want {
			t.Errorf("listed for %s: %+v, want node %q", name, got, want)
		}
		for i := range nodes {
			terms, isOwn := TermsOf(spec, nil), nodes[i].ID == want
			if terms.Eligible(&nodes[i]) != isOwn || (terms.Unfit(&nodes[i]) == "") != isOwn {
				t.Errorf("listed for %s: wrong terms for %s", name, nodes[i].Name)
			}
		}
	}
}
