package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Propose appends a command to the Raft log and returns its result after it is applied locally. Only the leader can
// call it; see the errors of this package. It returns within Options.ProposeTimeout. A command without a time gets the
// current log time.
func (s *Store) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	res, err := s.propose(ctx, cmd)
	if err != nil {
		return res, fmt.Errorf("propose: %w", err)
	}
	return res, nil
}

func (s *Store) propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ProposeTimeout)
	defer cancel()
	for {
		lead, err := s.awaitLeadership(ctx)
		if err != nil {
			return state.Result{}, err
		}
		stamped := cmd
		if stamped.At.IsZero() {
			stamped.At = s.Now()
		}
		data, err := state.Encode(stamped)
		if err != nil {
			return state.Result{}, err
		}
		res, err := s.apply(ctx, data)
		if !errors.Is(err, raft.ErrNotLeader) {
			return res, err
		}
		// Raft has stepped down, but watchLeadership has not noticed yet.
		select {
		case <-lead.over:
		case <-ctx.Done():
			return state.Result{}, s.timeoutError(ctx)
		}
	}
}

func (s *Store) apply(ctx context.Context, data []byte) (state.Result, error) {
	var future raft.ApplyFuture
	var err error
	select {
	case err = <-s.call(func(r *raft.Raft) raft.Future {
		future = r.Apply(data, s.opts.ProposeTimeout)
		return future
	}):
	case <-ctx.Done():
		return state.Result{}, fmt.Errorf("%w: %w", ErrUnknown, s.timeoutError(ctx))
	}
	switch {
	case err == nil:
		a := future.Response().(applyResult)
		return a.res, a.err
	case errors.Is(err, raft.ErrNotLeader):
		return state.Result{}, err
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return state.Result{}, fmt.Errorf("%w: leadership is being transferred", ErrNotLeader)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return state.Result{}, s.timeoutError(ctx)
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrAbortedByRestore):
		return state.Result{}, fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return state.Result{}, s.storageError(err)
}

// awaitLeadership waits until this server is the leader. It fails at once if another server is.
func (s *Store) awaitLeadership(ctx context.Context) (*leadership, error) {
	for {
		if err := s.fsm.halted(); err != nil {
			return nil, err
		}
		lead, changed := s.currentLeadership()
		if lead != nil {
			return lead, nil
		}
		if id, _, ok := s.Leader(); ok && id != s.opts.ID {
			return nil, fmt.Errorf("%w: the leader is %s", ErrNotLeader, id)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, s.timeoutError(ctx)
		}
	}
}

// call runs a Raft operation and delivers its result, at the latest when this server steps down. [Store.Run] waits for
// pending calls before it shuts Raft down, because Raft would leave some futures unresolved.
func (s *Store) call(do func(*raft.Raft) raft.Future) <-chan error {
	done := make(chan error, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ending {
		done <- raft.ErrRaftShutdown
		return done
	}
	s.calls.Go(func() { done <- do(s.raft.Load()).Error() })
	return done
}

// Fault returns the error of the last write to the log as an [ErrStorage], or nil if it succeeded. While writes fail,
// this server holds the leadership only briefly.
func (s *Store) Fault() error {
	if fault := s.logs.fault.Load(); fault != nil {
		return s.storageError(*fault)
	}
	return nil
}

// timeoutError returns the reason why an operation did not finish before ctx ended.
func (s *Store) timeoutError(ctx context.Context) error {
	if err := s.Fault(); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("%w within %s", ErrNoQuorum, s.opts.ProposeTimeout)
}

func (s *Store) storageError(err error) error {
	return fmt.Errorf("%w: %w; free space on the disk of %s, and writes resume automatically", ErrStorage, err, s.opts.Dir)
}
