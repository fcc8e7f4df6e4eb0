package accept_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
)

// An application and its workers often run one image, so the image alone does not say which was renamed to which.
func TestPredecessorAmongServicesOfOneImage(t *testing.T) {
	const others = "\n  a a:1\n  b b:1\n  c c:1\nblog\n  d d:1"
	for after, want := range map[string]string{
		"shop\n  app app:1\n  store1 app:1 volume=data\n  worker app:1": "",
		"shop\n  app1 app:1\n  store1 app:1 volume=data":                "",
		"shop\n  app1 app:1\n  store1 app:1 volume=other":               "shop/store1 at",
		"shop\n  app1 app:1\n  store1 app:1 volume=data replicas=2":     "[data.second-writer]",
		"shop\n  app1 app:1\n  store1 app:1":                            "[data.starts-empty]",
		"own\n  store app:1 volume=data\nshop\n  app1 app:1":            "own/store at",
	} {
		_, run := world.ThreeNodes(t)
		run("commit c1", "shop\n  app app:1\n  store app:1 volume=data"+others)
		run("settle", "")
		if got := run("commit c2", after+others); !strings.Contains(got, want) || strings.Contains(got, "approve") != (want != "") {
			t.Errorf("after\n%s\ngot %swant %q", after, got, want)
		}
	}
}

func TestRemovalBesideRenameIsNoPredecessor(t *testing.T) {
	const others = "\n  a a:1\n  b b:1\n  c c:1"
	_, run := world.ThreeNodes(t)
	run("commit c1", "shop\n  old app:1 volume=one\n  gone app:1 volume=two"+others)
	run("settle", "")
	if got := run("commit c2", "shop\n  new app:1 volume=one"+others); strings.Contains(got, "data.starts-empty") {
		t.Error(got)
	}
}
