package reconcile

import (
	"cmp"
	"iter"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the details that nodes report about written repository files, for plans and notices. What protects them
// is their volume; see workcopies.go.

// WrittenFiles says what programs on one node have written to a mounted repository path.
type WrittenFiles struct {
	Stack  string `json:"stack"`
	Source string `json:"source"` // relative to the stack's directory
	Path   string `json:"path"`   // on the node
	// Files has the sorted [WrittenFileID] of up to MaxWrittenFiles files. It is empty if all were replaced.
	Files []string `json:"files,omitempty"`
	// Edited has the first few committed files that were changed or removed.
	Edited []string `json:"edited,omitempty"`
	// Unshared is another mounted path of the stack that is inside Source and has writes that its tasks do not see.
	Unshared string `json:"unshared,omitempty"`
	// Replaced is the directory on the node with the written files that had to give way, or "".
	Replaced string `json:"replaced,omitempty"`
}

// MaxWrittenFiles limits [WrittenFiles.Files].
const MaxWrittenFiles = 200

// Written holds the records of each node, by [WrittenName].
const Written = state.Records[WrittenFiles]("written-files")

func init() { state.Declare(Written) }

// WrittenName names the record of a stack's mounted path.
func WrittenName(stack, source string) string { return stack + "/" + manifest.Hash(source)[:16] }

// WrittenFileID identifies a file by its path from the stack's directory. The name itself may be a secret, such as that
// of a session file.
func WrittenFileID(path string) string { return manifest.Hash(path)[:8] }

// WrittenTo yields the records of a stack with their nodes, or those of all stacks if stack is "".
func WrittenTo(v *state.View, stack string) iter.Seq2[string, WrittenFiles] {
	if stack != "" {
		stack += "/"
	}
	return func(yield func(string, WrittenFiles) bool) {
		for node := range v.Nodes.All() {
			for _, e := range Written.OnNode(node).Below(v, stack) {
				if !yield(node, e.Value) {
					return
				}
			}
		}
	}
}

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
	for node, written := range WrittenTo(d.v, local.Stack) {
		isCandidate := len(written.Files) > 0 && slices.Contains(sources, written.Source) && d.ix.nodes.MeetsConstraints(spec, node)
		if isCandidate && (home == nil || current[node] && !current[home.Node]) {
			home = &state.Volume{Name: written.Source, Kind: writtenKind, Stack: local.Stack, Node: node}
		}
	}
	return home
}

// writtenKind marks the results of writtenHome.
const writtenKind manifest.MountKind = "written"

// explainWrittenHome says why a service waits for a node, which is described by where.
func explainWrittenHome(home *state.Volume, where string) state.Reason {
	return awaitNodeReason("the files that it wrote to %s are on %s", home.Name, where).
		Advise("To start it elsewhere without them, " +
			"add a placement constraint that excludes that node, or mount the path with :ro")
}
