package decide_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// mountingStack parses mounts of the form KIND:SOURCE[+SUBPATH]:TARGET. The kinds nfs and device are named volumes
// with options, and external is one without.
func mountingStack(mounts string) []manifest.Stack {
	stack := oneService("shop", 1)
	for word := range strings.FieldsSeq(mounts) {
		part := strings.Split(word, ":")
		m := manifest.Mount{Kind: manifest.MountKind(part[0]), Target: part[2]}
		m.Source, m.Subpath, _ = strings.Cut(part[1], "+")
		vol := manifest.Volume{Name: m.Source, Key: m.Source, External: part[0] == "external"}
		switch part[0] {
		case "nfs":
			vol = manifest.Volume{Name: "share", Options: map[string]string{"type": "nfs", "o": "addr=nas", "device": ":" + m.Source}}
		case "device":
			vol = manifest.Volume{Name: "disk", Options: map[string]string{"type": "none", "o": "bind", "device": m.Source}}
		}
		if slices.Contains([]string{"nfs", "device", "volume", "external"}, part[0]) {
			m.Kind, m.Source = manifest.MountVolume, vol.Name
			if !slices.ContainsFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == vol.Name }) {
				stack.Volumes = append(stack.Volumes, vol)
			}
		}
		stack.Services[0].Containers[0].Mounts = append(stack.Services[0].Containers[0].Mounts, m)
	}
	return []manifest.Stack{stack}
}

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
		w := vipWorld(t)
		w.deployRouted("fleet", mountingStack(c.before))
		w.deployRouted("fleet", mountingStack(c.after))
		waiting := w.awaitedApprovals()
		if got := len(waiting) > 0 && waiting[0].ID == catalog.DataStartsEmpty; got != c.needsApproval {
			t.Errorf("%+v: the source waits for %v", c, waiting)
		}
	}
}

func TestNameOfAClaimIsNotAPath(t *testing.T) {
	w := vipWorld(t)
	for _, image := range []string{"web:1", "web:2"} {
		stacks := mountingStack("anonymous:web/store:/d")
		c := &stacks[0].Services[0].Containers[0]
		c.ScratchVolumes, c.Image = true, image
		w.deployRouted("fleet", stacks)
	}
	if waiting := w.awaitedApprovals(); len(waiting) > 0 || w.view().Volumes.Len() != 1 {
		t.Errorf("with %d volumes, a new image waits for %v", w.view().Volumes.Len(), waiting)
	}
}

func TestExternalVolumesSteerPlacement(t *testing.T) {
	w := vipWorld(t)
	found := func(node string, hasData map[string]bool) {
		w.put(state.FoundVolumes.OnNode(node).Set(state.FoundVolumesName, state.Directories{HasData: hasData}))
	}
	for node, block := range map[string]string{"n2": "10.210.32.0/19", "n3": "10.210.64.0/19"} {
		w.put(state.Set(node, state.Node{Name: node, Block: block, Platform: "linux/amd64", Format: state.Format}))
		found(node, nil)
	}
	found("n1", map[string]bool{"other": true})
	w.deployRouted("fleet", mountingStack("external:pg:/data"))
	if o := w.view().Stacks.Ref("shop").Value.Outcome; o.Kind != state.Stalled || o.Reason.ID != catalog.VolumeNotFound {
		t.Errorf("without the volume, the outcome is %+v", o)
	}
	decided := w.view().Index
	found("n2", map[string]bool{"pg": false})
	found("n3", map[string]bool{"pg": true})
	w.index.Advance(w.view())
	if due := w.index.Due(decided, nil, w.now); !slices.Contains(due, "shop") {
		t.Errorf("the stacks %v are decided again", due)
	}
	w.rest(func(*state.View) {})
	task, _ := w.view().Tasks.Get("shop/web.1.1")
	if o := w.view().Stacks.Ref("shop").Value.Outcome; o.Kind != state.Deployed || task.Value.Node != "n3" {
		t.Errorf("the task is on %q, and the outcome is %+v", task.Value.Node, o)
	}
}

func TestRemovedStacksLeaveTheirOwner(t *testing.T) {
	w := vipWorld(t)
	others := routedStacks("a b c")
	w.deployRouted("fleet", append(mountingStack("volume:pg:/data"), others...))
	w.deployRouted("fleet", others)
	w.propose(gc.Collect(w.view()))
	if owner, _ := state.FormerOwners.Get(w.view(), "shop"); owner.Value != "fleet" || w.view().Stacks.Ref("shop") != nil {
		t.Fatalf("the former owner is %q", owner.Value)
	}
	w.put(state.Delete[state.Volume]("n1/volume/pg", w.view().Volumes.Ref("n1/volume/pg").Version))
	w.propose(gc.Collect(w.view()))
	if _, exists := state.FormerOwners.Get(w.view(), "shop"); exists {
		t.Error("the record has outlived the volume")
	}
}
