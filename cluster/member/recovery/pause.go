package recovery

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reason IDs of a restore into the same cluster.
const (
	ReasonResumed = "restore.resumed"
)

// The pause is stored as events rather than in a field. A backup may have an older log format, and
// surviving nodes of that version would halt on an unknown field.
const restoreKind = "restore"

// restoreEventPosition keeps other events with the same log time from overwriting the pause.
const restoreEventPosition = 9999

func restoreEvent(now plan.Now, actor, from string, why state.Reason) state.Item {
	event := state.Event{Time: now.Wall.UTC(), Kind: restoreKind, Actor: actor, From: from, Reason: why}
	return state.Item{state.Set(state.EventKey(now.Log, restoreEventPosition), event)}
}

// pause describes an unfinished restore.
type pause struct {
	why      state.Reason
	backupAt time.Time // log time of the backup
}

func findPause(v *state.View) (p pause, paused bool) {
	for _, e := range v.Events.All() {
		// Workers cannot write events with an origin.
		if e.Value.Kind != restoreKind || e.Value.From == "" {
			continue
		}
		if !paused {
			p.backupAt = e.At
		}
		p.why, paused = e.Value.Reason, e.Value.Reason.ID == catalog.RestorePending
	}
	return p, paused
}

// Pending reports whether scheduling is paused after a restore, and why.
func Pending(v *state.View) (state.Reason, bool) {
	p, paused := findPause(v)
	return p.why, paused
}
