package volumes_test

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

func TestEmptyStartsCompareDirectories(t *testing.T) {
	for _, c := range []struct {
		before, after string
		needsApproval bool
	}{
		{"volume:pg:/data", "volume:pg+db:/data", true},
		{"anonymous:web/pg:/data", "anonymous:web/pg+db:/data", true},
		{"anonymous:web/pg+db:/data", "anonymous:web/pg:/data", true},
		{"anonymous:web/pg:/data", "scratch:pg:/data", true},
		{"volume:pg:/lib/data", "volume:pg:/lib", true},
		{"nfs:/a:/data", "nfs:/b:/data", true},
		{"nfs:/a:/data", "volume:pg:/data", true},
		{"nfs:/a:/data", "", true},
		{"nfs:/a/b:/data", "nfs:/a+b:/data", false},
		{"bind:/srv/db:/data", "device:/srv/db:/data", false},
		{"bind:/srv/shop/db:/shop/db", "bind:/srv/shop:/shop", false},
		{"volume:pg+db:/lib/db", "volume:pg:/lib", false},
		{"volume:pg:/lib", "volume:pg:/lib volume:pg+db:/lib/db", false},
		{"volume:pg:/lib", "volume:pg:/lib volume:pg+other:/lib/db", true},
		{"volume:pg:/data", "volume:pg:/elsewhere", false},
	} {
		w := world.OneNode(t)
		w.DeployRouted("fleet", world.MountingStack(c.before))
		w.DeployRouted("fleet", world.MountingStack(c.after))
		waiting := w.AwaitedApprovals()
		if got := len(waiting) > 0 && waiting[0].ID == catalog.DataStartsEmpty; got != c.needsApproval {
			t.Errorf("%+v: the source waits for %v", c, waiting)
		}
	}
}

func TestNameOfAClaimIsNotAPath(t *testing.T) {
	w := world.OneNode(t)
	for _, image := range []string{"web:1", "web:2"} {
		stacks := world.MountingStack("anonymous:web/store:/d")
		c := &stacks[0].Services[0].Containers[0]
		c.ScratchVolumes, c.Image = true, image
		w.DeployRouted("fleet", stacks)
	}
	if waiting := w.AwaitedApprovals(); len(waiting) > 0 || w.View().Volumes.Len() != 1 {
		t.Errorf("with %d volumes, a new image waits for %v", w.View().Volumes.Len(), waiting)
	}
}

func TestExternalVolumesSteerPlacement(t *testing.T) {
	w := world.OneNode(t)
	found := func(node string, hasData map[string]bool) {
		w.Put(state.FoundVolumes.OnNode(node).Set(state.FoundVolumesName, state.Directories{HasData: hasData}))
	}
	for node, block := range map[string]string{"n2": "10.210.32.0/19", "n3": "10.210.64.0/19"} {
		w.Put(state.Set(node, state.Node{Name: node, Block: block, Platform: "linux/amd64", Format: state.Format}))
		found(node, nil)
	}
	found("n1", map[string]bool{"other": true})
	w.DeployRouted("fleet", world.MountingStack("external:pg:/data"))
	if o := w.View().Stacks.Ref("shop").Value.Outcome; o.Kind != state.Stalled || o.Reason.ID != catalog.VolumeNotFound {
		t.Errorf("without the volume, the outcome is %+v", o)
	}
	decided := w.View().Index
	found("n2", map[string]bool{"pg": false})
	found("n3", map[string]bool{"pg": true})
	w.Index.Advance(w.View())
	if due := w.Index.Due(decided, nil, w.Now); !slices.Contains(due, "shop") {
		t.Errorf("the stacks %v are decided again", due)
	}
	w.Rest(func(*state.View) {})
	task, _ := w.View().Tasks.Get("shop/web.1.1")
	if o := w.View().Stacks.Ref("shop").Value.Outcome; o.Kind != state.Deployed || task.Value.Node != "n3" {
		t.Errorf("the task is on %q, and the outcome is %+v", task.Value.Node, o)
	}
}

func TestRemovedStacksLeaveTheirOwner(t *testing.T) {
	w := world.OneNode(t)
	others := world.RoutedStacks("a b c")
	w.DeployRouted("fleet", append(world.MountingStack("volume:pg:/data"), others...))
	w.DeployRouted("fleet", others)
	w.Propose(gc.Collect(w.View()))
	if owner, _ := state.FormerOwners.Get(w.View(), "shop"); owner.Value != "fleet" || w.View().Stacks.Ref("shop") != nil {
		t.Fatalf("the former owner is %q", owner.Value)
	}
	w.Put(state.Delete[state.Volume]("n1/volume/pg", w.View().Volumes.Ref("n1/volume/pg").Version))
	w.Propose(gc.Collect(w.View()))
	if _, exists := state.FormerOwners.Get(w.View(), "shop"); exists {
		t.Error("the record has outlived the volume")
	}
}
