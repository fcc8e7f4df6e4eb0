package converge

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file paces the restarts for a changed template. The leader takes no part: a ready task announces its restart in
// its report, and each node reads the reports of the other tasks. A node of release 0.9.0 announces nothing and restarts
// by the clock, so the others wait for its tasks only while those are not ready.

// Each slot restarts at least restartSplay after the change for each slot before it. By then the announcements of those
// have reached its node.
const (
	restartSplay    = 5 * time.Second
	maxRestartSplay = time.Minute
)

var queuedReason = state.Reason{ID: catalog.TemplateChanged, Message: "waits for its turn to restart for a changed template"}

// turn is what a node remembers while a task waits for its restart.
type turn struct {
	attempt   int
	hasLeader bool
	since     time.Time
	downSince map[string]time.Time // of the other tasks that do not serve, by ID
}

// ScheduleRestart sets StaleAt. Call it before each [Next]. report is as for [Gate]. Without a leader, the reports of
// other nodes are outdated, so only the clock counts.
func (m *Memory) ScheduleRestart(v *state.View, a *Assignment, report reportFunc, hasLeader bool, now time.Time) {
	if m.turn.attempt != m.Stale || m.turn.hasLeader != hasLeader {
		m.turn = turn{attempt: m.Stale, hasLeader: hasLeader, since: now}
	}
	if m.Stale == 0 || m.Stale < a.Last.Attempt {
		return
	}
	splay := time.Duration(a.Slot-1) * restartSplay
	if !hasLeader {
		m.StaleAt = m.turn.since.Add(splay % maxRestartSplay)
		return
	}
	m.StaleAt = m.turn.since.Add(min(splay, maxRestartSplay))
	if end := m.turn.awaitOthers(v, a, report, now); end.After(m.StaleAt) {
		m.StaleAt = end
	}
}

// awaitOthers returns until when at most the service's other tasks delay a restart, or zero.
func (w *turn) awaitOthers(v *state.View, a *Assignment, report reportFunc, now time.Time) (until time.Time) {
	deadline := a.Spec.Update.Deadline.Std()
	own := report(a.Task)
	downSince := map[string]time.Time{}
	others := -1
	isBehindOther := false
	for id, e := range v.TasksOf(a.Key()) {
		others++
		t := &e.Value
		r := report(*t)
		if id == a.ID || !isExpectedToServe(v, t, &r, deadline) {
			continue
		}
		isSilent := t.Node != a.Node && v.Nodes.Ref(t.Node).Value.Unheard
		if isSilent || !servesLike(&r, &own) {
			downSince[id] = cmp.Or(w.downSince[id], now)
			if end := downSince[id].Add(deadline); end.After(until) {
				until = end
			}
			continue
		}
		isEarlier := cmp.Or(t.Slot-a.Slot, t.Gen-a.Gen) < 0
		isBehindOther = isBehindOther || isEarlier && r.Reason.ID == catalog.TemplateChanged
	}
	w.downSince = downSince
	// Each other task gets one deadline, so that neither a flapping task nor a hung node delays this one forever.
	limit := w.since.Add(maxRestartSplay + time.Duration(others)*deadline)
	if isBehindOther || until.After(limit) {
		return limit
	}
	return until
}

// isExpectedToServe reports whether a task serves, or may do so soon.
func isExpectedToServe(v *state.View, t *state.Task, r *state.Report, deadline time.Duration) bool {
	node := v.Nodes.Ref(t.Node)
	isLost := node == nil || node.Value.Gone != nil || node.Value.Stuck != ""
	if isLost || t.Desired == state.DesiredStop || IsOneOff(t) || r.HasEnded() {
		return false
	}
	logged := v.Reports.Ref(t.ID)
	hasLongBeenDown := logged != nil && !logged.Value.Ready() && v.At.Sub(logged.At) >= deadline
	return !hasLongBeenDown
}

// servesLike reports whether a task is ready, and listens if the waiting one does. A task without a health check is
// ready before it does.
func servesLike(r, waiting *state.Report) bool {
	isLooping := r.Reason.ID == catalog.TaskCrashLoop && !r.Reason.IsOfJoined()
	listens := func(r *state.Report) bool {
		return r.Sockets != nil && slices.ContainsFunc(r.Sockets.Open, func(port string) bool {
			return !slices.Contains(r.Sockets.Loopback, port)
		})
	}
	return r.Ready() && !isLooping && (listens(r) || !listens(waiting))
}

// isRestartDue reports whether a running attempt must restart now for its templates. One that is not ready serves
// nobody, and may be waiting for the new content.
func (p *taskPlanner) isRestartDue(rep *state.Report) bool {
	if p.mem.Stale != rep.Attempt {
		return false
	}
	if rep.Ready() && p.in.Now.Before(p.mem.StaleAt) {
		p.out.wake(p.mem.StaleAt)
		return false
	}
	return !p.isBackingOff()
}

// announceRestart makes the later slots wait for this task. It hides no problem.
func (p *taskPlanner) announceRestart(rep *state.Report) {
	if p.mem.Stale == rep.Attempt && rep.Reason.ID == "" && p.mem.Trouble == nil {
		rep.Reason = queuedReason
	}
}
