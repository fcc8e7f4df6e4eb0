package reconcile

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// workCopySources returns the writable repository paths that a service mounts, or only those that it may write to.
func workCopySources(spec *manifest.Service, onlyWritten bool) (sources []string) {
	for i := range spec.Containers {
		for k := range spec.Containers[i].Mounts {
			if m := &spec.Containers[i].Mounts[k]; m.Checkout && (!onlyWritten || !m.ReadOnly) {
				sources = append(sources, m.Source)
			}
		}
	}
	return sources
}

func (s *stackRun) noteWorkCopies(spec *manifest.Service, node string) {
	for _, source := range workCopySources(spec, false) {
		if s.workCopyNodes == nil {
			s.workCopyNodes = map[string]string{}
		}
		s.workCopyNodes[source] = cmp.Or(s.workCopyNodes[source], node)
	}
}

// nodeWithFiles returns the node where a stopped slot has left its container's files. Otherwise a single replica gets
// the node where the stack uses one of its writable repository paths, so that it sees what others write. The result may
// be "".
func (s *serviceRun) nodeWithFiles(spec *manifest.Service, slot int) string {
	if svc := s.v.Services.Ref(s.key); svc != nil && svc.Value.StoppedOn[slot] != "" {
		return svc.Value.StoppedOn[slot]
	}
	sources := workCopySources(spec, false)
	if len(sources) == 0 || spec.Replicas > 1 || spec.Autoscale != nil {
		return ""
	}
	isShared := func(source string) bool { return slices.Contains(sources, source) }
	for _, e := range s.v.Tasks.Below(s.name + "/") {
		other, ok := s.spec(e.Value.Spec)
		if ok && e.Value.Desired != state.DesiredStop && slices.ContainsFunc(workCopySources(other, false), isShared) {
			return e.Value.Node
		}
	}
	for _, source := range sources {
		if node := s.workCopyNodes[source]; node != "" {
			return node
		}
	}
	return ""
}

// writtenHome keeps a single replica with its written files during an upgrade from 0.4.0, until the log format allows
// their volume to be recorded.
func (d *decision) writtenHome(local data.Service, spec *manifest.Service, slot int) (home *state.Volume) {
	if d.v.Format >= state.WorkCopyVolumeFormat {
		return nil
	}
	sources := workCopySources(spec, true)
	if len(sources) == 0 || spec.IsGlobal() || spec.Replicas > 1 || spec.Autoscale != nil || spec.JoinedService() != "" {
		return nil
	}
	current := map[string]bool{}
	for _, t := range d.v.TasksIn(state.SlotKey(local.Key, slot)) {
		current[t.Value.Node] = true
	}
	for node, written := range volumes.WrittenTo(d.v, local.Stack) {
		isCandidate := len(written.Files) > 0 && slices.Contains(sources, written.Source) && d.ix.nodes.MeetsConstraints(spec, node)
		if isCandidate && (home == nil || current[node] && !current[home.Node]) {
			home = &state.Volume{Name: written.Source, Kind: volumes.WrittenKind, Stack: local.Stack, Node: node}
		}
	}
	return home
}

// explainWrittenHome says why a service waits for a node, which is described by where.
func explainWrittenHome(home *state.Volume, where string) state.Reason {
	return awaitNodeReason("the files that it wrote to %s are on %s", home.Name, where).
		Advise("To start it elsewhere without them, " +
			"add a placement constraint that excludes that node, or mount the path with :ro")
}
