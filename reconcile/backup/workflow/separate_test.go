package workflow_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	day        = 24 * time.Hour
	photoSite  = "shop\n  db db:1 volume=data\n  web web:1 bind=/srv/photos"
	photosKey  = "n1/bind/srv/photos"
	liveUpload = "preparing"
)

var unlimitedPolicy = manifest.Backup{Default: true, MaxSize: manifest.LargeDirectory, Cron: "@daily"}

func newPhotoSite(t *testing.T, bytes int64) *world {
	w := newWorld(t, unlimitedPolicy, photoSite)
	w.sizes = map[string]volumes.Size{photosKey: {Bytes: bytes}}
	return w
}

// nightsUntilSaved returns the number of the first scheduled backup that has the photos, or 0.
func (w *world) nightsUntilSaved() int {
	for night := 1; night <= 10; night++ {
		w.run(day)
		isSaved := func(b api.VolumeBackup) bool { return b.Volumes[0].Name == "/srv/photos" && b.Snapshot != "" }
		if slices.ContainsFunc(volumestatus.Backups(w.view(), w.now, "shop"), isSaved) {
			return night
		}
		w.expectNotice(catalog.BackupIncomplete)
		w.expectData("/srv/photos=unsaved shop_data=saved")
	}
	return 0
}

func TestFirstUploadOfALargeDirectoryIsAnnounced(t *testing.T) {
	for bytes, want := range map[int64]int{10 << 30: 1, 10<<30 + 1: 2, 100 << 30: 2, 100<<30 + 1: 8} {
		w := newPhotoSite(t, bytes)
		if got := w.nightsUntilSaved(); got != want {
			t.Errorf("%d bytes are first saved in night %d, want %d", bytes, got, want)
		}
		w.expectNotice("")
		w.expectData("/srv/photos=saved shop_data=saved")
	}
}

func TestDirectoryThatAnEarlierReleaseSkippedGetsAWeek(t *testing.T) {
	w := newPhotoSite(t, 11<<30)
	w.apply(state.Item{coverage.Sizes.Set(photosKey, coverage.SizeRecord{Size: volumes.Size{Bytes: 11 << 30}})})
	if got := w.nightsUntilSaved(); got != 8 {
		t.Errorf("it is first saved in night %d", got)
	}
}

func TestDirectoryWithASnapshotNeverWaits(t *testing.T) {
	w := newPhotoSite(t, 1<<30)
	w.run(day)
	w.sizes[photosKey] = volumes.Size{Bytes: 500 << 30}
	for range 2 {
		w.run(day)
		w.expectNotice("")
		for _, b := range volumestatus.Backups(w.view(), w.now, "shop") {
			if w.now.Wall.Sub(b.LastSuccess) > time.Hour {
				t.Errorf("the last backup of %s is from %s", b.Volumes[0].Name, b.LastSuccess)
			}
		}
	}
}

func TestLiveUploadBlocksNothing(t *testing.T) {
	w := newPhotoSite(t, 11<<30)
	w.run(day)
	w.isUploadSlow = true
	w.run(day)
	w.trace = nil
	w.push("b", strings.Replace(photoSite, "web:1", "web:2", 1))
	w.expect("web:2", status.Healthy)
	for range 3 {
		w.run(day)
		w.expect("measuring preparing snapshotting db:1", status.Healthy)
	}
	w.isUploadSlow = false
	w.run(0)
	w.expect(liveUpload, status.Healthy)
	w.expectNotice("")
}

func TestLiveUploadIsFinishedInAStopIfItsNodeAsks(t *testing.T) {
	w := newPhotoSite(t, 11<<30)
	w.nightsUntilSaved()
	for outcome, last := range map[volumes.PartSnapshot]string{
		{ID: "live"}: liveUpload, {NeedsStop: true}: liveUpload + " snapshotting web:1",
	} {
		outcome.Time = w.now.Wall.Add(day)
		w.trace, w.uploaded = nil, &outcome
		w.run(day)
		w.expect("measuring preparing snapshotting db:1 "+last, status.Healthy)
		w.expectNotice("")
	}
}

func TestLargeDirectoryPausesUntilItIsIncluded(t *testing.T) {
	w := newPhotoSite(t, 11<<30)
	w.nightsUntilSaved()
	w.uploaded = &volumes.PartSnapshot{Paused: "the disk is nearly full"}
	w.run(day)
	w.expectNotice(catalog.BackupIncomplete)
	w.expectData("/srv/photos=at-risk shop_data=saved")

	w.uploaded = &volumes.PartSnapshot{ID: "third", Time: w.now.Wall, Stored: 34 << 30}
	w.run(day)
	w.trace = nil
	w.run(day)
	w.expect("measuring preparing snapshotting db:1", status.Healthy)
	w.expectNotice(catalog.BackupIncomplete)

	w.policy.Include, w.uploaded = []string{"/data"}, nil
	w.push("b", photoSite)
	w.run(day)
	w.expectNotice("")
}

func TestSharedStorageIsSavedOnceAndStopsNoReplicas(t *testing.T) {
	w := newWorld(t, unlimitedPolicy, "shop\n  web web:1 replicas=2 shared=/nas/files\nwiki\n  wiki wiki:1 shared=/nas/files")
	w.uploaded = &volumes.PartSnapshot{ID: "live", Time: w.now.Wall.Add(day), NeedsStop: true}
	w.run(day)
	w.expect("measuring "+liveUpload, status.Healthy)
	w.expectData("/nas/files=saved")
}

func TestBackupIsRepeatedWhenItsNodeReturns(t *testing.T) {
	w := newWorld(t, manifest.Backup{Cron: "@daily"}, shop)
	setSilent := func(isSilent bool) {
		node, _ := w.view().Nodes.Get("n1")
		node.Value.Gone = nil
		if isSilent {
			node.Value.Gone = &state.Gone{}
		}
		w.apply(state.Item{state.Set("n1", node.Value)})
	}
	setSilent(true)
	w.run(day)
	w.expectNotice(catalog.BackupFailed)
	setSilent(false)
	w.run(time.Hour)
	w.expectNotice("")
}

func TestDefaultBackupOfAnotherFormatIsAnnounced(t *testing.T) {
	w := newWorld(t, unlimitedPolicy, "shop\n  db db:1 volume=data")
	w.expectNotice("")
	_, release := coverage.Applied(w.view(), "shop")
	w.view().ServiceSpec(release.Services["db"]).Containers[0].ScratchVolumes = true
	w.expectNotice(catalog.BackupAnnounced)
	w.run(day)
	w.expectNotice("")
}

func TestRepositoryGetsAStateKeyAfterADay(t *testing.T) {
	worker := state.Set("w1", state.Node{Name: "w1", Role: state.RoleWorker})
	for name, c := range map[string]struct {
		setup         state.Item
		first, second string // the notices
		recipient     string
		needsNew      bool
	}{
		"alone":     {nil, catalog.BackupAnnounced, catalog.BackupAnnounced, "", true},
		"no state":  {state.Item{workflow.StateKeys.Set("nas", workflow.StateKey{IsRefused: true})}, "", "", "", false},
		"a worker":  {state.Item{worker}, catalog.BackupLeftOut, catalog.BackupLeftOut, "", false},
		"other key": {state.Item{worker, volumes.Repositories.Set("usb", api.Repository{StateRecipient: "age1"})}, catalog.BackupAnnounced, "", "age1", false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, unlimitedPolicy, shop)
			if c.setup != nil {
				w.apply(c.setup)
			}
			step := func(after time.Duration) (needsNew bool) {
				w.now.Log = w.now.Log.Add(after)
				items, names, _ := workflow.StepStateKeys(w.view(), w.now)
				w.apply(items...)
				return len(names) > 0
			}
			if step(0) || step(day-time.Minute) || workflow.RecipientOf(w.view(), "nas") != "" {
				t.Error("the repository gets a key before the day is over")
			}
			w.expectNotice(c.first)
			if needsNew, got := step(time.Minute), workflow.RecipientOf(w.view(), "nas"); needsNew != c.needsNew || got != c.recipient {
				t.Errorf("needs a new key: %t; has %q", needsNew, got)
			}
			w.expectNotice(c.second)
		})
	}
}

func TestMissingRepositoryIsOneCause(t *testing.T) {
	w := newWorld(t, unlimitedPolicy, photoSite)
	e, _ := volumes.Repositories.Get(w.view(), "nas")
	w.apply(state.Item{volumes.Repositories.Delete("nas", e.Version)})
	notices := volumestatus.Notices(w.view(), w.now)
	if len(notices) != 2 || notices[0].Repository != "nas" || notices[1].Repository != "nas" {
		t.Errorf("got %+v", notices)
	}
}
