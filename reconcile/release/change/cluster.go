package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cluster compares the services that exist with the applied releases of all stacks. It scans the view at most once.
type Cluster struct {
	View *state.View

	leaving []leavingService // built on first use
}

type leavingService struct {
	Departure
	key   string
	stack *state.Stack
	spec  *manifest.Service // nil if it is unknown
}

// leavingServices lists the services that have left Git or will be removed. Those that an earlier commit has ended
// come last, because they serve nobody.
func (c *Cluster) leavingServices() []leavingService {
	if c.leaving != nil {
		return c.leaving
	}
	c.leaving = []leavingService{}
	var ended []leavingService
	for name := range c.View.Stacks.All() {
		stack := &c.View.Stacks.Ref(name).Value
		applied := c.View.AppliedRelease(stack)
		for key, e := range c.View.Services.Below(name + "/") {
			switch d := DepartureOf(stack, applied, key[len(name)+1:]); {
			case !d.HasLeftGit() && !d.WillBeRemoved():
			case e.Value.Removing:
				ended = append(ended, leavingService{d, key, stack, c.View.FindSpec(e.Value.Target)})
			default:
				c.leaving = append(c.leaving, leavingService{d, key, stack, c.View.FindSpec(e.Value.Target)})
			}
		}
	}
	c.leaving = append(c.leaving, ended...)
	return c.leaving
}

// canPassTo reports whether the service may give its ports and routes to a service of a stack.
func (old *leavingService) canPassTo(stack *state.Stack) bool {
	return old.WillBeRemoved() && old.spec != nil && old.stack.Source == stack.Source
}

// DonatesPorts is the filter that lets a service of a stack take the host ports of a leaving holder without waiting for
// it to stop. In a dry run, the holders in other stacks count as gone.
func (c *Cluster) DonatesPorts(holder string, stack *state.Stack, next *manifest.Service, isDryRun bool) bool {
	for _, old := range c.leavingServices() {
		if old.key == holder && old.canPassTo(stack) {
			isGone := isDryRun && old.stack.Name != stack.Name
			return isGone || linkSpecs(old.spec, next).canOverlap()
		}
	}
	return false
}

// GivesUpPorts is the filter for a holder that stays. It reports whether its next spec lacks all host ports of a
// receiver.
func GivesUpPorts(holder, receiver *manifest.Service) bool {
	return !linkSpecs(holder, receiver).passesPort()
}

// ServingPredecessor is the filter for what a new service of a stack must keep working. It returns the key of the
// leaving service that serves its port or route while it starts, or "".
func (c *Cluster) ServingPredecessor(stack *state.Stack, next *manifest.Service) string {
	if len(next.Ports)+len(next.Routes) == 0 {
		return ""
	}
	for _, old := range c.leavingServices() {
		if l := linkSpecs(old.spec, next); old.canPassTo(stack) && l.canOverlap() && l.passesEntrance() {
			return old.key
		}
	}
	return ""
}

// FormerSelf returns the key of the leaving service that a new one continues under another name or stack, or "". They
// have the same Kubernetes Service, or the same image with the same name or a mount at the same path. Of several, it is
// the most similar one.
func (c *Cluster) FormerSelf(stack *state.Stack, next *manifest.Service) (key string) {
	var best []int
	isMounted := func(m manifest.Mount) bool { return data.MountAt(next.Main(), m.Target) != nil }
	for _, old := range c.leavingServices() {
		l := linkSpecs(old.spec, next)
		if !old.canPassTo(stack) || !l.mayShareMachine() {
			continue
		}
		isSameProgram := l.keepsRepository() && (l.passesName() || slices.ContainsFunc(old.spec.Main().Mounts, isMounted))
		if l.passesFrontend() {
			return old.key
		}
		if score := l.resemblance(); isSameProgram && slices.Compare(score, best) > 0 {
			key = old.key
			best = score
		}
	}
	return key
}

// NewlyMounted lists the data that a service's next spec writes to and its stable one, which may be nil, did not.
// Services that already ran side by side on the same data share it on purpose.
func NewlyMounted(declarations *manifest.Stack, stable, next *manifest.Service) []data.Mount {
	if next.ShareData {
		return nil
	}
	mounts := data.Mounts(declarations, next, nil)
	if stable == nil || len(mounts) == 0 {
		return mounts
	}
	had := data.Mounts(declarations, stable, nil)
	return slices.DeleteFunc(mounts, func(m data.Mount) bool { return slices.ContainsFunc(had, m.Overlaps) })
}

// BlocksStart is the filter of the handover. It reports whether the task of a leaving service must stop before next
// starts on a node: it has the address of next, writes to its [NewlyMounted] data, or cannot run beside a new service.
// Jobs need only the address, because they may exist to work on that data.
func BlocksStart(v *state.View, old *state.Task, next *manifest.Service, isNew bool, mounts []data.Mount, node string) bool {
	spec := v.ServiceSpec(old.Spec)
	_, sharesData := data.SharedMount(mounts, data.Mounts(data.StackOfTask(v, old), spec, nil), old.Node == node)
	areServers := !next.Job() && !spec.Job()
	isExclusive := isNew && linkSpecs(spec, next).isExclusive()
	return holdsAddressOf(v, old, next) || areServers && (sharesData || isExclusive)
}

// Writer is a task with writable data that a new one wants.
type Writer struct {
	Task       *state.Task
	IsRetained bool   // it runs until a user acts
	Target     string // where the new task mounts the data that both use
}

// WritersOf is the filter that keeps one writer on data. It returns the writers of any source that use one of the
// [NewlyMounted] data of a task on a node.
func (c *Cluster) WritersOf(mounts []data.Mount, node string) (found []Writer) {
	if len(mounts) == 0 {
		return nil
	}
	for _, old := range c.leavingServices() {
		for _, e := range c.View.TasksOf(old.key) {
			if target := writtenTarget(c.View, &e.Value, mounts, node); target != "" && old.HasLeftGit() {
				found = append(found, Writer{Task: &e.Value, IsRetained: old.isRetained(), Target: target})
			}
		}
	}
	return found
}

// writtenTarget returns the path of the first of some mounts on a node whose data a task may be writing to, or "".
func writtenTarget(v *state.View, t *state.Task, mounts []data.Mount, node string) string {
	if !t.Ended.IsZero() || !v.Nodes.Has(t.Node) {
		return ""
	}
	m, _ := data.SharedMount(mounts, data.Mounts(data.StackOfTask(v, t), v.ServiceSpec(t.Spec), nil), t.Node == node)
	return m.Target
}

// HeirWriting is the filter that keeps a rollback from starting a second writer. It returns a task in another stack that
// runs the same program on the [NewlyMounted] data of a service, as its successor does after a move, or nil.
func HeirWriting(v *state.View, stack string, spec *manifest.Service, mounts []data.Mount, node string) *Writer {
	if len(mounts) == 0 || spec.Job() {
		return nil
	}
	for id := range v.Tasks.All() {
		t := &v.Tasks.Ref(id).Value
		other := v.FindSpec(t.Spec)
		if t.Stack == stack || other == nil || other.Job() || data.ProgramOf(spec.Main()) != data.ProgramOf(other.Main()) {
			continue
		}
		if target := writtenTarget(v, t, mounts, node); target != "" && data.MountAt(other.Main(), target) != nil {
			return &Writer{Task: t, Target: target, IsRetained: true}
		}
	}
	return nil
}
