package reconcile

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file places the first task that mounts an external volume on a node that has it.

// ReasonVolumeNotFound is given for a service whose external volume is on no node.
const ReasonVolumeNotFound = "volume.not-found"

// findExternal returns the node that a slot without recorded data must use, or why it must wait. It returns neither if
// any node will do, or if some node does not report its directories.
func (s *serviceRun) findExternal(spec *manifest.Service) (node string, blocker state.Reason) {
	var best, candidates []string
	for _, m := range data.LocalMounts(s.stackDeclarations(), spec) {
		if !volumes.IsExternal(s.stackDeclarations(), m) {
			continue
		}
		var withData, withDirectory []string
		candidates = nil
		for id := range s.v.Nodes.All() {
			if s.isNodeAbsent(id) || !s.ix.nodes.MeetsConstraints(spec, id) {
				continue
			}
			candidates = append(candidates, id)
			found, reports := state.FoundVolumes.OnNode(id).Get(s.v, state.FoundVolumesName)
			if !reports || found.Value.IsPartial {
				return "", state.Reason{}
			}
			if hasData, exists := found.Value.HasData[m.Source]; exists {
				withDirectory = append(withDirectory, id)
				if hasData {
					withData = append(withData, id)
				}
			}
		}
		if len(withDirectory) == 0 && len(candidates) > 0 {
			return "", plan.Reasonf(ReasonVolumeNotFound, "no node that can run %s has the external volume %s", s.key, m.Source).
				Advise("put its data into volumes/%s below the data directory of one node, "+
					"or create that directory to start empty", m.Source)
		}
		if len(withData) == 0 {
			withData = withDirectory
		}
		if both := slices.DeleteFunc(slices.Clone(withData), func(id string) bool { return !slices.Contains(best, id) }); len(both) > 0 {
			best = both
		} else if best == nil {
			best = withData
		}
	}
	if len(best) == 0 || len(best) == len(candidates) {
		return "", state.Reason{}
	}
	isActive := func(id string) bool { return s.v.Nodes.Ref(id).Value.Availability == "" }
	return best[max(0, slices.IndexFunc(best, isActive))], state.Reason{}
}

// haveFoundVolumesChanged reports whether a node's list of directories has changed after an index.
func haveFoundVolumesChanged(v *state.View, after uint64) bool {
	keys, _ := v.Since(after, "records")
	return slices.ContainsFunc(keys, func(key string) bool {
		node, _ := state.RecordNode(key)
		return key == state.FoundVolumes.OnNode(node).Key(state.FoundVolumesName)
	})
}
