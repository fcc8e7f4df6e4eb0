package supervisor

import (
	"context"
	"encoding/json"
	"os"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/gossip/vouch"
)

// CrashHelper runs the keeper that vouches for this machine after an agent crash. It implements
// gossip.Standby. Unlike the other keepers it belongs to one run of the agent, and it is only started
// once there is another server to report to.
type CrashHelper struct {
	keeper *Keeper
	grace  time.Duration
	plan   atomic.Pointer[vouch.Plan]
	armed  chan struct{}

	// Owned by Run.
	pipe *os.File    // the keeper's standard input; nil if it has to be started
	sent *vouch.Plan // the last plan written to pipe
}

// NewCrashHelper returns a CrashHelper whose keeper vouches for the duration of grace.
func NewCrashHelper(keeper *Keeper, grace time.Duration) *CrashHelper {
	return &CrashHelper{keeper: keeper, grace: grace, armed: make(chan struct{}, 1)}
}

// Grace returns how long the keeper vouches.
func (h *CrashHelper) Grace() time.Duration { return h.grace }

// Arm replaces the plan. It does not block.
func (h *CrashHelper) Arm(plan vouch.Plan) {
	h.plan.Store(&plan)
	select {
	case h.armed <- struct{}{}:
	default:
	}
}

// Run keeps the keeper running with the newest plan. It stops the keeper when ctx ends, because an
// agent that shuts down announces that itself.
func (h *CrashHelper) Run(ctx context.Context) error {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			if h.pipe == nil {
				return nil // a keeper of the previous run may still be needed; it exits by itself
			}
			return h.stop(context.WithoutCancel(ctx))
		case <-h.armed:
		case <-tick.C:
		}
		if err := h.sync(ctx); err != nil && ctx.Err() == nil {
			h.keeper.Logger.Error("failed to start gitops-keeper; an agent crash would move this node's tasks",
				"work", h.keeper.Job, "err", err)
			_ = h.stop(ctx) // the next attempt stops it again and reports a failure
		}
	}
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
