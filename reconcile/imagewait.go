package reconcile

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file restarts the progress deadline of a task when its image has arrived.

// imageWaitFormat is the first log format with [state.Task.AwaitsImage].
const imageWaitFormat = 8

// trackImageWait updates a task of a rollout that has begun or ceased to wait for its image.
func (s *serviceRun) trackImageWait(t *rollout.Task, svc *state.Service) {
	awaits := svc.Step != state.StepDone && t.IsPulling()
	if awaits == t.AwaitsImage || t.Desired == state.DesiredStop || s.v.Format < imageWaitFormat {
		return
	}
	t.AwaitsImage = awaits
	if !awaits {
		t.Made = s.now.Log
	}
	s.imageWaits = append(s.imageWaits, state.Put(t.ID, t.Version, t.Task))
}

// storeImageWaits appends those updates to item, unless it already writes the task.
func (s *serviceRun) storeImageWaits(item state.Item) state.Item {
	for _, change := range s.imageWaits {
		isSameTask := func(c state.Change) bool { return c.Table == change.Table && c.Key == change.Key }
		if !slices.ContainsFunc(item, isSameTask) && !s.isItemFull(item) {
			item = append(item, change)
		}
	}
	return item
}
