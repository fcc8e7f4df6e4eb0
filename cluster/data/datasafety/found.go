package datasafety

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the volume directories that an operator has put on a node, so that tasks are placed there.

const (
	foundInterval   = 2 * time.Second
	maxFoundVolumes = 500 // per node
)

// FoundVolumes returns the controller that lists the unrecorded volumes below a node's data root.
func FoundVolumes(node, dataRoot string) control.Controller {
	return control.OnNode("found-volumes", func(ctx context.Context, s control.State) error {
		work := periodic.Work{
			Name: "found-volumes", Interval: periodic.Sweep, Log: s, WakesOn: periodic.Tables("nodes"), MayHang: true,
		}
		return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
			_ = control.ProposeAll(ctx, s, "node/"+node, surveyDirectories(v, node, dataRoot)) // the next pass repeats them
			if v.Nodes.Len() > 1 {
				interval = foundInterval
			}
			return interval, nil
		})
	})
}

func surveyDirectories(v *state.View, node, dataRoot string) []state.Item {
	if v.Format < state.CausesFormat || v.Nodes.Len() < 2 { // a single node has no choice
		return nil
	}
	base := volume.Base(dataRoot, "", state.Volume{Kind: manifest.MountVolume})
	entries, err := os.ReadDir(base)
	found := state.Directories{HasData: map[string]bool{}, IsPartial: err != nil && !errors.Is(err, fs.ErrNotExist)}
	for _, e := range entries {
		name := e.Name()
		if name[0] == '.' || v.Volumes.Ref(state.VolumeKey(node, manifest.MountVolume, name)) != nil {
			continue
		}
		if len(found.HasData) == maxFoundVolumes {
			found.IsPartial = true
			break
		}
		found.HasData[name] = hasEntries(filepath.Join(base, name))
	}
	records := state.FoundVolumes.OnNode(node)
	stored, exists := records.Get(v, state.FoundVolumesName)
	if exists && stored.Value.IsPartial == found.IsPartial && maps.Equal(stored.Value.HasData, found.HasData) {
		return nil
	}
	return []state.Item{{records.Set(state.FoundVolumesName, found)}}
}

func hasEntries(path string) bool {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1) // an error leaves it empty
	return len(names) > 0
}
