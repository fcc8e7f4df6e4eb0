// Package control defines controllers: background loops that watch the replicated state and
// propose changes to it.
//
// A controller runs either on every node, with a [State], or on the leader for one term, with a
// [Leader]. Changes to services and tasks must go through [Leader.Do], which serializes them with
// the scheduler's decisions.
package control

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// State is a node's access to the replicated state. All methods are safe for concurrent use.
type State interface {
	// View returns the node's latest snapshot. It never blocks.
	View() *state.View
	// Changed returns a channel that is closed once the view's index is greater than after.
	Changed(after uint64) <-chan struct{}
	// Now returns the current log time and wall time.
	Now() plan.Now
	// Propose commits a command, forwarding it to the leader if necessary. It returns
	// [ErrConflict] if an item was based on an outdated version.
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Leader is the State of the leader during one term. Its proposals are never forwarded, and are
// rejected in any other term.
type Leader interface {
	State
	// Do runs f in the decision loop and waits for it. f must be quick and must not call Do. If ctx
	// ends first, f may still be running when Do returns.
	Do(ctx context.Context, f func() error) error
	// ProposePlan commits a plan that was made from view, skipping items that conflict. It may only
	// be called in the decision loop.
	ProposePlan(ctx context.Context, plan *plan.Plan, view *state.View) error
}

// ErrConflict reports that an object changed after it was read. Read it again and retry.
var ErrConflict = errors.New("conflict with a concurrent update")

const (
	// MaxAttempts limits how often a change is attempted while it fails with [ErrConflict].
	MaxAttempts = 5
	// GCInterval is how often unreferenced objects and files are garbage-collected.
	GCInterval = 10 * time.Minute
	// ReasonByOperator is the reason ID of changes that a user requested.
	ReasonByOperator = "person"

	awaitTimeout = 4 * time.Second
)

// TablesChanged reports whether any of the tables may have changed after an index.
func TablesChanged(v *state.View, after uint64, tables ...string) bool {
	return periodic.Tables(tables...)(v, after)
}

// Await waits until the local replica has applied an index, so that a writer can read its write. It
// gives up after a few seconds, because a replica with a full disk never catches up.
func Await(ctx context.Context, s State, index uint64) {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	Until(ctx, s, func(v *state.View) bool { return v.Index >= index })
}

// ProposeAll commits items in order, using as many log entries as they need. After an error, some
// items may have been applied.
func ProposeAll(ctx context.Context, s State, actor string, items []state.Item) error {
	for len(items) > 0 {
		count, size := 0, 0
		for _, item := range items {
			for _, c := range item {
				size += c.Size()
			}
			if count > 0 && size > state.Batch {
				break
			}
			count++
		}
		if _, err := s.Propose(ctx, state.Command{Actor: actor, Items: items[:count]}); err != nil {
			return err
		}
		items = items[count:]
	}
	return nil
}

// ViewWith returns the view that the items would produce. It commits nothing.
func ViewWith(v *state.View, items ...state.Item) (*state.View, error) {
	if len(slices.Concat(items...)) == 0 {
		return v, nil
	}
	fork := state.Fork(v)
	_, err := fork.Try(v.At, items)
	return fork.View(), err
}
