package volumes_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func workCopyOn(node, source string) state.Volume {
	return state.Volume{Kind: manifest.VolumeWorkCopy, Name: "shop/" + source, Stack: "shop", Node: node, Own: true}
}

// writeTo has a node find a write in a work copy of the stack shop.
func writeTo(w *world.World, node, source string) {
	w.Put(volumes.RecordWorkCopy(w.View(), workCopyOn(node, source), false)...)
}

func TestCommitsThatPutDataAtRiskWait(t *testing.T) {
	const others = "\n  a a:1\n  b b:1\nblog\n  c c:1\nwiki\n  d d:1\n  e e:1\n  f f:1"
	for _, c := range []struct {
		before    string
		isWritten bool
		after     string
		want      string
	}{
		{"checkout=data", true, "shop\n  db db:1 checkout=other", "[data.starts-empty]"},
		{"checkout=data", false, "shop\n  db db:1 checkout=other", ""},
		{"checkout=data", true, "shop\n  db db:1 content=data", "[data.starts-empty]"},
		{"checkout=data", true, "shop\n  db db:1 volume=data", "[data.starts-empty]"},
		{"checkout=data", true, "shop\n  db db:1 data=data", ""},
		{"checkout=data", true, "shop\n  db db:1 seed=data", ""},
		{"checkout=data", true, "shop\n  renamed db:1 checkout=data", ""},
		{"checkout=data", true, "store\n  db db:1 checkout=data", "[stack.renamed]"},
		{"checkout=data", true, "store\n  db db:1 checkout=data\nshop", "leave the service in stack shop"},
		{"volume=data", false, "store\n  db db:1 volume=data\nshop", "`name: shop_data`"},
		{"volume=data", false, "shop\n  db db:1 volume=data replicas=2", "[data.second-writer]"},
		{"volume=data", false, "shop\n  db db:1 volume=data replicas=2 share-data", ""},
		{"volume=data replicas=2", false, "shop\n  db db:1 volume=data replicas=3", ""},
		{"anonymous=/data", false, "shop\n  db db:1 anonymous=/data replicas=2", "[data.starts-empty]"},
		{"anonymous=/data", false, "shop\n  db db:1 anonymous=/data replicas=2 share-data", ""},
		{"checkout=data", true, "shop\n  db db:1 checkout=data replicas=2", "[data.second-writer]"},
		{"checkout=data", false, "shop\n  db db:1 checkout=data replicas=2", ""},
	} {
		w, run := world.ThreeNodes(t)
		first := "shop\n  db db:1 node=n1 " + c.before + others
		run("commit c1", first)
		run("settle", "")
		if c.isWritten {
			writeTo(w, "n1", "data")
		}
		got := run("commit c2", c.after+others)
		if !strings.Contains(got, c.want) || strings.Contains(got, "approve") != (c.want != "") {
			t.Errorf("%+v:\n%s", c, got)
		}
		run("settle", "")
		if _, tasks := volumes.Users(w.View(), "n1/checkout/shop/data"); c.isWritten && len(tasks) != 1 {
			t.Errorf("%+v: the written files are mounted by %v", c, tasks)
		}
		for _, step := range []string{"approve", "again", "settle"} {
			run(step, "")
		}
		if got := run("commit c3", first); strings.Contains(got, "approve") {
			t.Errorf("%+v: the revert waits:\n%s", c, got)
		}
	}
}

func TestReplicasThatWriteOnSeveralNodesStayThere(t *testing.T) {
	w, run := world.ThreeNodes(t)
	run("commit c1", "shop\n  web web:1 checkout=conf replicas=3")
	run("settle", "")
	writeTo(w, "n1", "conf")
	writeTo(w, "n2", "conf")
	run("commit c2", "shop\n  web web:2 checkout=conf replicas=3")
	run("settle", "")
	var nodes []string
	for _, e := range w.View().Tasks.All() {
		nodes = append(nodes, e.Value.Node)
	}
	status := run("status", "")
	if !slices.Equal(nodes, []string{"n1", "n2", "n3"}) || len(volumes.Splits(w.View())) != 1 || !strings.Contains(status, "3/3 Healthy web:2") {
		t.Errorf("tasks on %v, splits %v:\n%s", nodes, volumes.Splits(w.View()), status)
	}
	if _, _, err := operate.RemoveNode(w.View(), "n2", false, w.Time()); err == nil || !strings.Contains(err.Error(), "shop/conf") {
		t.Errorf("node rm: %v", err)
	}
}

func TestOnlyABackedUpWorkCopyIsAVolumeBeforeItsFirstWrite(t *testing.T) {
	w, run := world.ThreeNodes(t)
	found := workCopyOn("n1", "conf")
	found.Unwritten = true
	for i, words := range []string{"", "backup", "backup replicas=2"} {
		run("commit c"+string(rune('1'+i)), "shop\n  web web:1 checkout=conf "+words)
		run("settle", "")
		w.Put(volumes.RecordWorkCopy(w.View(), found, false)...)
		if got := w.View().Volumes.Len(); (got == 1) != (words == "backup") {
			t.Errorf("%q: %d volumes", words, got)
		}
	}
}

func TestAReadOnlyMountWhoseFilesLeftGitWaits(t *testing.T) {
	for after, waits := range map[string]bool{"data:html:/www": true, "data:html:/www data:html:/out": false} {
		w := world.OneNode(t)
		for _, mounts := range []string{"content:html:/www", after} {
			stacks := world.MountingStack(mounts)
			stacks[0].Services[0].Main().Mounts[0].ReadOnly = true
			w.DeployRouted("fleet", stacks)
		}
		waiting := w.AwaitedApprovals()
		if got := len(waiting) > 0 && waiting[0].ID == catalog.DataSourceMissing; got != waits {
			t.Errorf("%s: the source waits for %v", after, waiting)
		}
	}
}

func TestAnImageWithoutTheOldVolumeWaits(t *testing.T) {
	for _, wayOut := range []string{"approve", "db:17-vol", "db:18 anonymous=/data"} {
		w, run := world.ThreeNodes(t)
		run("commit c1", "shop\n  db db:17-vol order=start-first")
		run("settle", "")
		run("commit c2", "shop\n  db db:18 order=start-first")
		run("settle", "")
		run("advance 1h", "")
		run("settle", "")
		stack := w.View().Stacks.Ref("shop").Value
		old, _ := w.View().Tasks.Get("shop/db.1.1")
		if stack.Outcome.Reason.ID != catalog.DataImageMoved || old.Value.Desired != state.DesiredRun {
			t.Fatalf("the update does not wait:\n%s", run("status", ""))
		}
		if wayOut == "approve" {
			w.Put(operate.ApproveImageData(w.View(), &stack)...)
		} else {
			run("commit c3", "shop\n  db "+wayOut)
		}
		run("settle", "")
		if w.View().Stacks.Ref("shop").Value.Outcome.Kind != state.Deployed {
			t.Errorf("after %s:\n%s", wayOut, run("status", ""))
		}
	}
}

func TestAWaitForDataStallsTheStackWhateverItsDependentsAreCalled(t *testing.T) {
	for _, dependent := range []string{"app", "web"} {
		w, run := world.ThreeNodes(t)
		run("commit c1", "shop\n  db db:17-vol check\n  "+dependent+" web:1 after=db:healthy")
		run("settle", "")
		run("commit c2", "shop\n  db db:18 check\n  "+dependent+" web:2 after=db:healthy")
		run("settle for=30s", "")
		stack := w.View().Stacks.Ref("shop").Value
		if stack.Outcome.Kind != state.Stalled || stack.Outcome.Reason.ID != catalog.DataImageMoved {
			t.Fatalf("the stack has not stalled:\n%s", run("status", ""))
		}
		w.Put(operate.ApproveImageData(w.View(), &stack)...)
		run("settle", "")
		if w.View().Stacks.Ref("shop").Value.Outcome.Kind != state.Deployed {
			t.Errorf("after the approval:\n%s", run("status", ""))
		}
	}
}
