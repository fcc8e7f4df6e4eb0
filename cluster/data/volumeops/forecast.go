package volumeops

import (
	"context"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds out for a plan what the checkpoints of its new images would be able to undo.

const surveyTimeout = 10 * time.Second

// UndoNotes returns the lines of a plan that say whether its new images can be undone with their data.
func UndoNotes(ctx context.Context, host feature.Host, b *manifest.Bundle, steps []plan.Step) []string {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	v := host.View()
	return workflow.UndoNotes(v, b, steps, func(vols []state.Volume) map[string]string {
		var selection api.VolumeSelection
		nodes, obstacles := map[string]bool{}, map[string]string{}
		for _, vol := range vols {
			nodes[vol.Node] = true
			obstacles[volumes.Key(vol)] = "could not be measured"
			selection.Volumes = append(selection.Volumes, volumes.Key(vol))
		}
		local := func() (map[string]string, error) { return findObstacles(ctx, host, selection), nil }
		// Without its caller, a plan that another node has forwarded may query further nodes.
		asking, stop := context.WithTimeout(context.Background(), surveyTimeout)
		defer stop()
		for _, answer := range peer.Ask(asking, host.Peers, v, state.Keys(nodes), api.NodeCheckpointObstacles, selection, local) { //nolint:contextcheck // see above
			maps.Copy(obstacles, answer.Value)
		}
		return obstacles
	})
}

func (s *service) serveObstacles(ctx context.Context, _ api.Reader, in api.VolumeSelection) (map[string]string, error) {
	return findObstacles(ctx, s.Host, in), nil
}

// findObstacles returns the results of [findObstacle] for this node's volumes, by key.
func findObstacles(ctx context.Context, host feature.Host, selection api.VolumeSelection) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	v := host.View()
	node, _ := v.Nodes.Get(host.ID)
	root := node.Value.DataRoot
	obstacles := map[string]string{}
	for key, e := range v.Volumes.Below(host.ID + "/") {
		if !slices.Contains(selection.Volumes, key) {
			continue
		}
		p, err := locateForSurvey(v, root, e.Value)
		if err != nil {
			continue
		}
		why, isLibrary := findObstacle(p, root), false
		if why == "" {
			why, isLibrary = forecastRoom(ctx, p, checkpoint.BelongsToDatabase(v, e.Value))
		}
		var ofOwnData, ofDatabase string
		if why == "" {
			ofOwnData, ofDatabase = forecastRefusals(ctx, v, root, p, isLibrary)
		}
		if ctx.Err() == nil {
			obstacles[key] = why
			obstacles[workflow.ObstacleOfOwnData+key] = ofOwnData
			obstacles[workflow.ObstacleOfDatabase+key] = ofDatabase
		}
	}
	return obstacles
}

// forecastRoom returns why the copy of a place would not fit, or "". It reads a library only until it knows that it is one.
func forecastRoom(ctx context.Context, p *place, isDatabase bool) (why string, isLibrary bool) {
	var bytes, files int64
	_ = p.walk(ctx, func(f walkedFile) error { // the copy reports what cannot be read
		bytes += f.diskBytes()
		files++
		if isLibrary = !isDatabase && !isCopiedWhole(bytes, files); isLibrary {
			bytes = 0
			return fs.SkipAll
		}
		return nil
	})
	if !p.hasRoomFor(bytes) {
		return skippedForSpace, isLibrary
	}
	return "", isLibrary
}

func locateForSurvey(v *state.View, root string, vol state.Volume) (*place, error) {
	part := checkpoint.CopyPart(v, &state.Copy{Stack: vol.Stack, Volume: vol})
	mounted := func() []string { return coverage.MountedPaths(v, vol.Node) }
	if part.HostPaths[vol.Name] == "" {
		p, err := locate(root, part.DataRoot, "", vol)
		if err == nil {
			p.avoidTrees(root, mounted)
		}
		return p, err
	}
	real, err := filepath.EvalSymlinks(part.HostPaths[vol.Name])
	if err != nil {
		return nil, err
	}
	p, err := locateHostPath(root, "", vol, real, mounted)
	if err == nil {
		p.leftOut = slices.Concat(part.LeftOut[vol.Name], p.mounts)
	}
	return p, err
}
