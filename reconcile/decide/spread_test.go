package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/decide"
)

func TestUpdateSpreadsReplicas(t *testing.T) {
	for words, want := range map[string]string{
		"replicas=3": "n1 n2 n3",
		"replicas=3 order=start-first port=80:80":    "n1 n2 n3",
		"replicas=6 order=start-first parallelism=0": "n1 n1 n2 n2 n3 n3",
		"replicas=3 blue-green=0s,1s":                "n1 n2 n3",
		"replicas=1":                                 "n1",
		"replicas=2 volume=data":                     "n1 n1",
		"replicas=2 host-port=0:80":                  "n1 n1",
		"replicas=2 node=n1":                         "n1 n1",
	} {
		t.Run(words, func(t *testing.T) {
			r := world.NewShop(t, "")
			r.Do("available n2 drain", "")
			r.Do("available n3 drain", "")
			r.Deploy("shop\n web web:1 "+words, "")
			expectNote := func(isWanted bool) {
				t.Helper()
				if notes := fmt.Sprint(decide.CrowdedServices(r.View(), "shop")); strings.Contains(notes, "rebalance: true") != isWanted {
					t.Errorf("notes: %s", notes)
				}
			}
			expectNote(false)
			r.Do("available n2 active", "")
			r.Do("available n3 active", "")
			r.Do("restart shop/web", "")
			r.Expect("")
			expectNote(strings.Contains(want, "n2"))
			r.Deploy("shop\n web web:2 "+words, "")
			expectNote(false)
			var nodes []string
			for _, task := range r.TasksOf("web") {
				nodes = append(nodes, task.Node)
			}
			if slices.Sort(nodes); strings.Join(nodes, " ") != want {
				t.Errorf("replicas on %v, want %s", nodes, want)
			}
		})
	}
}
