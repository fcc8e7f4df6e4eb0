package reconcile

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file protects data when a stack is renamed or a service moves to another stack: the new
// service gets no task while a service that is no longer in Git can still write to its data.

// ReasonDataInUse is given while a service that is no longer in Git holds the data of a new task.
const ReasonDataInUse = "volume.in-use"

// unlistedWriter is a task with writable data whose service is no longer in Git.
type unlistedWriter struct {
	task     state.Task
	mounts   []data.Mount
	retained bool // it will not be removed without a user's action
}

// unlistedWriters lists such tasks of all stacks. The list is built at most once per decision.
func (d *decision) unlistedWriters() []unlistedWriter {
	if d.unlisted != nil {
		return d.unlisted
	}
	d.unlisted = []unlistedWriter{}
	for name, e := range d.v.Stacks.All() {
		st, rel := &e.Value, d.index().applied(e.Value)
		if rel == nil {
			continue
		}
		unlisted := isUnlisted(st)
		retained := !st.Removing && (unlisted || rel.Stack.PruneOff)
		for key := range d.v.Services.Below(name + "/") {
			if unlisted || rel.Services[strings.TrimPrefix(key, name+"/")] == "" {
				d.addUnlistedWriters(key, retained)
			}
		}
	}
	return d.unlisted
}

// isUnlisted reports whether a stack is missing from the accepted revision of its source.
func isUnlisted(s *state.Stack) bool {
	removalPending := s.Wanted.Release == "" && s.Wanted.Decision != state.DecisionFailed
	return s.Removing || s.Unlisted || removalPending
}

func (d *decision) addUnlistedWriters(service string, retained bool) {
	for _, e := range d.v.TasksOf(service) {
		spec, known := d.spec(e.Value.Spec)
		if !known || !e.Value.Ended.IsZero() || d.node(e.Value.Node) == nil {
			continue
		}
		if mounts := data.Mounts(data.StackOfTask(d.v, &e.Value), spec, nil); len(mounts) > 0 {
			d.unlisted = append(d.unlisted, unlistedWriter{e.Value, mounts, retained})
		}
	}
}

// newlyMounted lists the data that the target writes to and the stable spec did not. Services that
// already ran side by side on the same data share it on purpose.
func (s *serviceRun) newlyMounted(svc *state.Service, target *manifest.Service) []data.Mount {
	if target.ShareData {
		return nil
	}
	mounts := data.Mounts(s.declarations, target, nil)
	if stable, ok := s.spec(svc.Stable); ok && len(mounts) > 0 {
		had := data.Mounts(s.declarations, stable, nil)
		mounts = slices.DeleteFunc(mounts, func(m data.Mount) bool { return slices.ContainsFunc(had, m.Overlaps) })
	}
	return mounts
}

// dataInUse returns why a task cannot be created on a node yet, or the zero Reason.
func (s *serviceRun) dataInUse(node string, svc *state.Service, target *manifest.Service) state.Reason {
	mounts := s.newlyMounted(svc, target)
	if len(mounts) == 0 {
		return state.Reason{}
	}
	for _, w := range s.unlistedWriters() {
		ownStack := w.task.Stack == s.name
		// Within a stack, the handover stops the old task once the new one is ready to start.
		handedOver := ownStack && !s.release.Stack.PruneOff && !s.isNodeAbsent(w.task.Node)
		sibling := ownStack && (s.release.Services[w.task.Service] != "" || target.Job())
		goneAfterPlan := s.dry != nil && !w.retained
		if handedOver || sibling || goneAfterPlan {
			continue
		}
		m, shared := data.SharedMount(mounts, w.mounts, w.task.Node == node)
		if !shared {
			continue
		}
		if w.retained {
			return reasonf(ReasonDataInUse, "%s is no longer in Git but still uses the data mounted at %s", w.task.Key(), m.Target).
				Advise("remove it (see `gitopsctl status %s`), or set x-gitops.shareData", w.task.Stack)
		}
		return reasonf(ReasonDataInUse, "waiting for %s to stop and release the data mounted at %s",
			w.task.ID, m.Target)
	}
	return state.Reason{}
}
