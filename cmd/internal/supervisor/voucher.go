package supervisor

import (
	"context"
	"encoding/json"
	"os"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/vouch"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// CrashHelper runs the keeper that vouches for this machine after an agent crash. It implements
// gossip.Standby. Unlike the other keepers it belongs to one run of the agent, and it is only started
// once there is another server to report to.
type CrashHelper struct {
	keeper *Keeper
	grace  time.Duration
	plan   atomic.Pointer[vouch.Plan]
	events *events

	// Owned by Run.
	pipe *os.File    // the keeper's standard input; nil if it has to be started
	sent *vouch.Plan // the last plan written to pipe
}

// NewCrashHelper returns a CrashHelper whose keeper vouches for the duration of grace.
func NewCrashHelper(keeper *Keeper, grace time.Duration) *CrashHelper {
	return &CrashHelper{keeper: keeper, grace: grace, events: newEvents()}
}

// Grace returns how long the keeper vouches.
func (h *CrashHelper) Grace() time.Duration { return h.grace }

// Arm replaces the plan. It does not block.
func (h *CrashHelper) Arm(plan vouch.Plan) {
	h.plan.Store(&plan)
	h.events.wake()
}

// Run keeps the keeper running with the newest plan. It stops the keeper when ctx ends, because an
// agent that shuts down announces that itself.
func (h *CrashHelper) Run(ctx context.Context) error {
	defer h.events.stop()
	work := h.events.work(h.keeper.Job)
	work.Pause = restartPause / 10 // a new plan must not wait
	err := work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		if err := h.sync(ctx); err != nil && ctx.Err() == nil {
			h.keeper.Logger.Error("failed to start gitops-keeper; an agent crash would move this node's tasks",
				"work", h.keeper.Job, "err", err)
			_ = h.stop(ctx) // the next attempt stops it again and reports a failure
			return checkInterval, nil
		}
		if h.pipe == nil {
			return 0, nil
		}
		return intervalAfter(h.events.awaitExit(h.keeper)), nil
	})
	if h.pipe == nil {
		return err // a keeper of the previous run may still be needed; it exits by itself
	}
	return h.stop(context.WithoutCancel(ctx))
}

func (h *CrashHelper) sync(ctx context.Context) error {
	plan := h.plan.Load()
	if plan == nil {
		return nil
	}
	if _, alive := h.keeper.alive(); !alive || h.pipe == nil {
		if len(plan.Servers) == 0 || len(plan.Packets) == 0 {
			return nil
		}
		if err := h.restart(ctx); err != nil {
			return err
		}
	}
	if plan == h.sent {
		return nil
	}
	h.sent = plan
	if err := h.pipe.SetWriteDeadline(time.Now().Add(stopTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(h.pipe).Encode(plan)
}

// restart replaces the keeper, which may be one that still vouches for the previous run.
func (h *CrashHelper) restart(ctx context.Context) error {
	if err := h.stop(ctx); err != nil {
		return err
	}
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	h.pipe = write
	return h.keeper.start(read)
}

// stop ends the keeper before it closes the pipe, which the keeper would take for a crash.
func (h *CrashHelper) stop(ctx context.Context) error {
	err := h.keeper.Stop(ctx)
	if h.pipe != nil {
		h.pipe.Close()
	}
	h.pipe, h.sent = nil, nil
	return err
}
