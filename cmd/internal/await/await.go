// Package await waits for a stack to reach a state, across restarts of the daemon. It also has the commands' sleep.
package await

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const pollInterval = 200 * time.Millisecond

// Condition returns what is still pending, or "" when the wait is over. An error ends the wait. The
// status of a stack that does not exist is zero.
type Condition func(status.StackStatus) (pending string, err error)

// Stack polls a stack until the condition is met. If ctx ends first, the error names what was pending.
func Stack(ctx context.Context, c *api.Client, stack string, check Condition) error {
	return Verdict(ctx, c, stack, func(s status.StackStatus, _ api.Verdict) (string, error) { return check(s) })
}

// Verdict is like [Stack], for a condition that also depends on the stack's verdict.
func Verdict(ctx context.Context, c *api.Client, stack string, check func(status.StackStatus, api.Verdict) (string, error)) error {
	for pending := "the daemon has not responded"; ; {
		st, err := c.Status(ctx, stack)
		isTransient := errors.Is(err, api.ErrGone) || ctx.Err() != nil
		if err == nil || api.KindOf(err) == api.NotFound {
			pending, err = check(append(st.Stacks, status.StackStatus{})[0], st.VerdictOf(stack))
			if pending == "" || err != nil {
				return err
			}
		} else if !isTransient {
			return err
		}
		if !ctxtime.Sleep(ctx, pollInterval) {
			return fmt.Errorf("stopped waiting for stack %s: %s", stack, pending)
		}
	}
}

// Stopped waits until no task of a service is left running. An empty service means all.
func Stopped(ctx context.Context, c *api.Client, stack, service string) error {
	return Stack(ctx, c, stack, func(status status.StackStatus) (string, error) {
		for _, s := range status.Services {
			for _, t := range s.Tasks {
				hasEnded := t.Over() && t.Desired != state.DesiredStop
				if (service == "" || s.Name == service) && !hasEnded {
					return fmt.Sprintf("task %s on node %s has not stopped", t.ID, t.NodeName), nil
				}
			}
		}
		return "", nil
	})
}
