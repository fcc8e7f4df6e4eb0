package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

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
			r := newReleaseWorld(t, "")
			r.do("available n2 drain", "")
			r.do("available n3 drain", "")
			r.deploy("shop\n web web:1 "+words, "")
			expectNote := func(isWanted bool) {
				t.Helper()
				if notes := fmt.Sprint(decide.CrowdedServices(r.view(), "shop")); strings.Contains(notes, "rebalance: true") != isWanted {
					t.Errorf("notes: %s", notes)
				}
			}
			expectNote(false)
			r.do("available n2 active", "")
			r.do("available n3 active", "")
			r.do("restart shop/web", "")
			r.expect("")
			expectNote(strings.Contains(want, "n2"))
			r.deploy("shop\n web web:2 "+words, "")
			expectNote(false)
			var nodes []string
			for _, task := range r.tasksOf("web") {
				nodes = append(nodes, task.Node)
			}
			if slices.Sort(nodes); strings.Join(nodes, " ") != want {
				t.Errorf("replicas on %v, want %s", nodes, want)
			}
		})
	}
}
