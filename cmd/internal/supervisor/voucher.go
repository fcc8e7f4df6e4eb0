package supervisor

import (
	"context"
	"encoding/json"
	"os"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/gossip/vouch"
)

// Standby runs the keeper that vouches for this machine after an agent crash. It implements
// gossip.Standby. Unlike the other keepers it belongs to one run of the agent, and it is only started
// once there is another server to report to.
type Standby struct {
	keeper *Keeper
	grace  time.Duration
	plan   atomic.Pointer[vouch.Plan]
	armed  chan struct{}

	// Owned by Run.
	pipe *os.File    // the keeper's standard input; nil if it has to be started
	sent *vouch.Plan // the last plan written to pipe
}

// NewStandby returns a Standby whose keeper vouches for the duration of grace.
func NewStandby(keeper *Keeper, grace time.Duration) *Standby {
	return &Standby{keeper: keeper, grace: grace, armed: make(chan struct{}, 1)}
}

// Grace returns how long the keeper vouches.
func (s *Standby) Grace() time.Duration { return s.grace }

// Arm replaces the plan. It does not block.
func (s *Standby) Arm(plan vouch.Plan) {
	s.plan.Store(&plan)
	select {
	case s.armed <- struct{}{}:
	default:
	}
}

// Run keeps the keeper running with the newest plan. It stops the keeper when ctx ends, because an
// agent that shuts down announces that itself.
func (s *Standby) Run(ctx context.Context) error {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			if s.pipe == nil {
				return nil // a keeper of the previous run may still be needed; it exits by itself
			}
			return s.stop(context.WithoutCancel(ctx))
		case <-s.armed:
		case <-tick.C:
		}
		if err := s.sync(ctx); err != nil && ctx.Err() == nil {
			s.keeper.Logger.Error("failed to start gitops-keeper; an agent crash would move this node's tasks",
				"work", s.keeper.Job, "err", err)
			_ = s.stop(ctx) // the next attempt stops it again and reports a failure
		}
	}
}

func (s *Standby) sync(ctx context.Context) error {
	plan := s.plan.Load()
	if plan == nil {
		return nil
	}
	if _, alive := s.keeper.alive(); !alive || s.pipe == nil {
		if len(plan.Servers) == 0 || len(plan.Packets) == 0 {
			return nil
		}
		if err := s.restart(ctx); err != nil {
			return err
		}
	}
	if plan == s.sent {
		return nil
	}
	s.sent = plan
	if err := s.pipe.SetWriteDeadline(time.Now().Add(stopTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(s.pipe).Encode(plan)
}

// restart replaces the keeper, which may be one that still vouches for the previous run.
func (s *Standby) restart(ctx context.Context) error {
	if err := s.stop(ctx); err != nil {
		return err
	}
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	s.pipe = write
	return s.keeper.start(read)
}

// stop ends the keeper before it closes the pipe, which the keeper would take for a crash.
func (s *Standby) stop(ctx context.Context) error {
	err := s.keeper.Stop(ctx)
	if s.pipe != nil {
		s.pipe.Close()
	}
	s.pipe, s.sent = nil, nil
	return err
}
