package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func (c *cli) nodeDrainCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpNodeDrain}
	var wait, moveVolumes bool
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all tasks off a node",
		Long: `Move the tasks of a node to other nodes and schedule no new ones on it, for example before
maintenance. A service with a standby copy switches over to it and loses no writes. A task that
cannot move, such as one with another local volume, is stopped until the node is resumed. The
command names these tasks.

With --move-volumes, first switch over to the standby copies, and move the other volumes that are
in use to other nodes. If either fails, the node is not drained.

If clients reach the node through a floating address, DNS records, the health endpoint or the hook,
it is first paused and withdrawn from them. See "gitopsctl address set --help".

With --deadline, for a machine that is about to disappear, every task is stopped early enough to
get its stop_grace_period, even if that exceeds a disruption budget.

With --wait, wait until no task runs on the node and the replacements listen. Scheduled
job runs, backups, restores and moves finish on the node first.

Exit codes: 0 success, 2 error; with --wait also 4 the node is unreachable or a replacement does
not listen by its progress deadline, 5 timeout.`,
		Example:           "  gitopsctl node drain n3 --reason 'kernel update' --wait",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.nodeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			if cmd.Flags().Changed("deadline") && op.Deadline <= 0 {
				return errors.New("--deadline must be positive, such as 2m")
			}
			if moveVolumes && op.Deadline > 0 {
				return errors.New("--move-volumes cannot keep a deadline: move the volumes first, or leave out --deadline")
			}
			var before api.NodeInfo // has the tasks that --move-volumes takes away
			if moveVolumes {
				var err error
				if before, err = c.moveVolumesOff(cmd.Context(), args[0]); err != nil {
					return err
				}
			}
			op.Node = args[0]
			if wait {
				return c.drainAndWait(cmd.Context(), op, before.Tasks)
			}
			return c.operate(cmd.Context(), op)
		},
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	cmd.Flags().DurationVar((*time.Duration)(&op.Deadline), "deadline", 0, "stop all tasks within this `duration`")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node runs no tasks")
	cmd.Flags().BoolVar(&moveVolumes, "move-volumes", false, "move the node's volumes to other nodes first")
	return cmd
}

// drainAndWait also waits for the replacements of the tasks that have already moved.
func (c *cli) drainAndWait(ctx context.Context, op api.Operation, moved []string) error {
	limited, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	node, err := c.daemon().Node(limited, op.Node)
	if err != nil {
		return err
	}
	node.Tasks = append(node.Tasks, moved...)
	res, err := c.write(limited, op)
	if err != nil {
		return err
	}
	if err := errors.Join(c.printResult(res), c.flush()); err != nil {
		return err
	}
	var progress drainProgress
	err = c.until(limited, "", res.Index, func(st api.Status) (bool, error) {
		before := progress.pending
		progress = drainProgressOf(st, node)
		standbys, _ := c.standbys(limited, "")
		progress.addSwitchovers(standbys, node.Name)
		operations, _ := c.volumeOperations(limited, "", "")
		for _, op := range operations {
			if slices.Contains(op.Nodes, node.ID) {
				progress.pending = append(progress.pending, op.Kind+" "+op.ID+" to end")
			}
		}
		switch availability, isLeaving, err := c.drainState(limited, node.ID); {
		case err != nil:
			return false, err
		case isLeaving:
			if progress.pending = []string{"clients to leave " + node.Name}; !slices.Equal(before, progress.pending) {
				c.note("waiting for %s", progress.pending[0])
			}
		case availability != state.Drained:
			return false, fmt.Errorf("the drain of %s was canceled: see `gitopsctl audit`", node.Name)
		case progress.unreachable:
			return false, exitCode{exitStuck,
				fmt.Errorf("%s is unreachable, so its tasks may still be running: see `gitopsctl node show %[1]s`",
					node.Name)}
		case progress.stalled.ID != "" && op.Deadline == 0:
			return false, exitCode{exitStuck, errors.New(report.Reason(progress.stalled))}
		case len(progress.pending) > 0 && !slices.Equal(before, progress.pending):
			c.note("waiting for %s", strings.Join(progress.pending, ", "))
		}
		return len(progress.pending) == 0, nil
	})
	if err != nil {
		if limited.Err() != nil && ctx.Err() == nil {
			return exitCode{exitTimeout, fmt.Errorf("timed out; the drain continues: see `gitopsctl node show %s`",
				node.Name)}
		}
		return err
	}
	for _, svc := range progress.degraded {
		c.note("WARNING: %s/%s has %d of %s ready: %s", svc.Stack, svc.Name, svc.Ready, plural(svc.Desired, "task"),
			report.Reason(svc.Reason))
	}
	for _, s := range progress.unswitched {
		c.note("WARNING: %s did not switch over, and its data is still on %s: %s", standbyName(s), s.From,
			cmp.Or(s.Problem, s.Failure, "see `gitopsctl standby ls`"))
	}
	c.note("%s is drained", node.Name)
	return nil
}

// drainState returns a node's availability, and whether it is being withdrawn from clients before its drain.
func (c *cli) drainState(ctx context.Context, id string) (_ state.Availability, isLeaving bool, err error) {
	node, err := c.daemon().Node(ctx, id)
	if err != nil || node.Availability != state.Paused {
		return node.Availability, false, err
	}
	if status, err := api.AddressShow.Call(ctx, c.daemon(), struct{}{}); err == nil && slices.Contains(status.Leaving, id) {
		return state.Paused, true, nil
	}
	node, err = c.daemon().Node(ctx, id) // the drain may have begun between the two requests
	return node.Availability, false, err
}

type drainProgress struct {
	pending     []string               // tasks that have to stop and services that have to start
	degraded    []status.ServiceStatus // services that waiting will not repair
	unreachable bool                   // the node cannot confirm that its tasks stopped
	stalled     state.Reason           // of a service whose replacement does not listen
	unswitched  []api.Standby          // whose switchover has failed or is impossible
}

// addSwitchovers waits for the services that leave a node for their standby copies, and for their old data to become
// the new copy.
func (p *drainProgress) addSwitchovers(all []api.Standby, node string) {
	for _, s := range all {
		isRetiring := s.State == api.StandbyFailedOver && s.Switch && !s.FromLost && len(s.OldData) == 0 && s.Problem == ""
		switch {
		case s.From != node:
		case s.CanSwitch && s.Failure == "", s.State == api.StandbyFailingOver, isRetiring:
			p.pending = append(p.pending, standbyName(s)+" to switch over to "+s.To)
		case s.State != api.StandbyFailedOver:
			p.unswitched = append(p.unswitched, s)
		}
	}
}

// drainProgressOf compares the status with the node as it was before the drain.
func drainProgressOf(st api.Status, node api.NodeInfo) (p drainProgress) {
	for _, t := range allTasks(st) {
		if t.Node == node.ID && !t.Over() && t.Report.Phase != state.PhaseGone {
			p.pending = append(p.pending, t.ID+" to stop")
			p.unreachable = p.unreachable || t.Report.Phase == state.PhaseUnknown
		}
	}
	for _, stack := range st.Stacks {
		for _, svc := range stack.Services {
			key := state.ServiceKey(svc.Stack, svc.Name)
			affected := slices.ContainsFunc(node.Tasks, func(id string) bool { return state.IsTaskOf(id, key) })
			switch {
			case affected && svc.Reason.ID == catalog.TaskMoveStalled:
				p.stalled = svc.Reason
				p.degraded = append(p.degraded, svc)
			case affected && slices.ContainsFunc(svc.Tasks, isMoving):
				p.pending = append(p.pending, key+" to listen")
			case !affected || svc.Ready >= svc.Desired || svc.Completed >= svc.Desired:
			case svc.Reason.ID == "" || svc.Reason.ID == api.ReasonFailingOver || slices.ContainsFunc(svc.Tasks, isStarting):
				p.pending = append(p.pending, key+" to start")
			default:
				p.degraded = append(p.degraded, svc)
			}
		}
	}
	return p
}

// isMoving reports whether a replacement runs, and has yet to open the ports of the old task.
func isMoving(t status.TaskStatus) bool {
	isClosed := func(port string) bool {
		return t.Report.Sockets != nil && !slices.Contains(t.Report.Sockets.Open, port)
	}
	return t.Desired == state.DesiredRun && t.Done.IsZero() && slices.ContainsFunc(t.AwaitedPorts, isClosed)
}

// isStarting reports whether a task is on its way to ready without having failed or being blocked.
func isStarting(t status.TaskStatus) bool {
	if t.Desired == state.DesiredStop || t.Report.Failures > 0 || t.Report.Retry {
		return false
	}
	switch t.Report.Phase {
	case state.PhasePending, state.PhasePulling, state.PhaseCreated:
		return true
	case state.PhaseRunning:
		return !t.Report.Ready()
	}
	return false
}
