package workflow_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func namedPart(source string, names ...string) volumes.Part {
	part := volumes.Part{BackupOrigin: state.BackupOrigin{Source: source, Service: "db"}}
	for _, name := range names {
		part.Volumes = append(part.Volumes, state.Volume{Kind: manifest.MountVolume, Name: name, Stack: "shop"})
	}
	return part
}

func TestOnlyTheOwnerOfAVolumeInheritsItsSnapshots(t *testing.T) {
	s := api.Snapshot{Source: "git", Stack: "old", Volumes: map[string]string{"volume:data": "/v", "named:/srv": "/srv"}}
	hostPath := namedPart("git")
	hostPath.InPlace = true
	hostPath.Volumes = []state.Volume{{Kind: manifest.MountBind, Name: "/srv", Stack: "shop"}}
	for name, tt := range map[string]struct {
		part volumes.Part
		want bool
	}{
		"the volume":                {namedPart("git", "old_data"), true},
		"another with the same key": {namedPart("git", "shop_data"), false},
		"both":                      {namedPart("git", "old_data", "shop_data"), false},
		"another source":            {namedPart("team", "old_data"), false},
		"a preview":                 {namedPart("git#1", "old_data"), false},
		"a host path":               {hostPath, false},
	} {
		if got := (&volumes.Operation{Stack: "shop"}).MayUse(tt.part, s); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestRetentionTakesOverOnlyFromServicesThatAreGone(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	snapshot := func(id, source, stack, service string, names ...string) api.Snapshot {
		s := api.Snapshot{ID: id, Source: source, Stack: stack, Service: service, Volumes: map[string]string{}}
		for _, name := range names {
			s.Volumes[name] = "/v"
		}
		return s
	}
	latest := snapshot("latest", "git", "shop", "db", "named:old_data")
	all := []api.Snapshot{
		snapshot("renamed-stack", "git", "old", "db", "volume:data"),
		snapshot("renamed-service", "git", "shop", "gone", "named:old_data"),
		snapshot("running-service", "git", "shop", "web", "named:old_data"),
		snapshot("more-volumes", "git", "old", "db", "volume:data", "volume:logs"),
		snapshot("other-source", "team", "old", "db", "volume:data"),
		latest,
	}
	series := workflow.JoinSeries(w.view(), "shop", namedPart("git", "old_data"), all)
	got := workflow.Expired(series, latest, manifest.Backup{KeepLast: 1})
	if want := []string{"renamed-service", "renamed-stack"}; !slices.Equal(got, want) {
		t.Errorf("expired %v, want %v", got, want)
	}
}

func TestLastResultFollowsItsVolume(t *testing.T) {
	for _, repository := range []string{"nas", "other"} {
		w := newWorld(t, manifest.Backup{}, shop)
		w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
		want := volumestatus.Backups(w.view(), w.now, "shop")[0].Snapshot
		w.push("b", "shop\n  store db:1 volume=data\n  web web:1")
		w.policy.Repository = repository
		w.push("c", shop)
		if repository != "nas" {
			want = ""
		}
		if got := volumestatus.Backups(w.view(), w.now, "shop")[0].Snapshot; got != want {
			t.Errorf("in %s, the last snapshot is %q, want %q", repository, got, want)
		}
		node, _ := w.view().Nodes.Get("n1")
		node.Value.Gone = &state.Gone{Since: w.now.Log}
		w.apply(state.Item{state.Set("n1", node.Value)})
		w.run(0)
		svc, _ := w.view().Services.Get("shop/db")
		if isOffered := strings.Contains(svc.Value.Reason.Message, "--node-lost"); isOffered != (want != "") {
			t.Errorf("in %s, the reason is %v", repository, svc.Value.Reason)
		}
		if volumes.HasSnapshot(w.view(), "shop/store") {
			t.Error("a service without a policy has a snapshot")
		}
	}
}
