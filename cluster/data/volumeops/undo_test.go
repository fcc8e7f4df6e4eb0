package volumeops

import (
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRefusedWatchBlocksOnlyWhatTheHostMayWrite(t *testing.T) {
	for p, isBlocked := range map[*place]bool{
		{vol: state.Volume{Kind: manifest.MountVolume}}:                  false,
		{vol: state.Volume{Kind: manifest.MountVolume}, isForeign: true}: true, // it binds a directory
		{vol: state.Volume{Kind: manifest.MountBind}, isForeign: true}:   true,
	} {
		if why := explainRefusedWatch(p, syscall.EPERM, nil); (why != "") != isBlocked {
			t.Errorf("%+v: got %q", p, why)
		}
	}
}

func TestLargeCacheMayChangeDuringAnUpdate(t *testing.T) {
	var drafts []*draft
	for path, skipped := range map[string]string{"/srv/app": "", "/srv/media": skippedForSpace, "/var/cache/app": skippedForSpace} {
		d := &draft{place: &place{path: path}}
		d.Volume.Name = path
		d.Part.HostPaths = map[string]string{path: path}
		d.Skipped = skipped
		drafts = append(drafts, d)
	}
	if w := new(watch); !w.sort(drafts, drafts) || !slices.Equal(w.others, []string{"/srv/media"}) {
		t.Errorf("these must stay unchanged: %v", w.others)
	}
}

func TestSkippedCheckpointNamesNoFile(t *testing.T) {
	_, err := os.Lstat(t.TempDir() + "/diagnosis.pdf")
	var d draft
	if d.fail(fmt.Errorf("copy: %w", err)); d.Skipped != "could not be copied: lstat: no such file or directory" {
		t.Errorf("got %q", d.Skipped)
	}
}
