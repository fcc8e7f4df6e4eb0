package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) failoverCmd() *cobra.Command {
	var yes, switchover bool
	cmd := &cobra.Command{
		Use:   "failover STACK/SERVICE[.SLOT]",
		Short: "Start a service on its standby copy",
		Long: `State how many seconds of writes the standby copy lacks, wait until the old tasks have stopped or
their leases have expired, and start the service on the copy. Services that share its volumes
move too. The old node keeps its data aside until you run standby discard.

If the old node works, --switchover stops the service, sends the last changes and loses no
writes. The old data then becomes the new standby copy.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl failover shop/db\n  gitopsctl failover shop/db --switchover",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.failOver(cmd.Context(), args[0], yes, switchover)
		},
	}
	cmd.Flags().BoolVar(&switchover, "switchover", false, "take a last pass from the old node, and lose no writes")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

func (c *cli) standbyCmd() *cobra.Command {
	var yes bool
	list := &cobra.Command{
		Use:               "ls [STACK]",
		Aliases:           []string{"list"},
		Short:             "List standby copies, and the old data that failovers left",
		Long:              "List standby copies, and the old data that failovers left.\n\nExit codes: 0 success, 2 error.",
		Example:           "  gitopsctl standby ls shop -o wide",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := c.standbys(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			return c.print(standbyTable(all), all)
		},
	}
	discard := &cobra.Command{
		Use:   "discard ID",
		Short: "Delete the old data that a failover left",
		Long: `Delete the data that the old node set aside after a failover, including the writes that the
failover gave up.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl standby discard 3f9a1c07be52",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				if err := c.ask(cmd.Context(), "this deletes the writes that the failover gave up", "--yes"); err != nil {
					return err
				}
			}
			return c.operate(cmd.Context(), api.DiscardStandby.With(api.Operation{}, api.StandbyRef{ID: args[0]}))
		},
	}
	discard.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	dismiss := &cobra.Command{
		Use:   "dismiss STACK/JOB",
		Short: "Accept the last run of a job that a failover may have undone",
		Long: `A job that had not ended when the standby copy was made is Degraded after a failover. If none of
its work is missing, end that warning without running it again.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl standby dismiss shop/announce",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.operate(cmd.Context(), api.DismissUndoneJob.With(api.Operation{}, api.UndoneJobRef{Job: args[0]}))
		},
	}
	return parent("standby", "Manage standby copies of volumes",
		`A service with x-gitops: standby has a recent copy of its volumes on another node. Use failover to
start the service on it.`, list, discard, dismiss)
}

func (c *cli) standbys(ctx context.Context, stack string) ([]api.Standby, error) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	return api.ListStandbys.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
}

func standbyName(s api.Standby) string {
	if s.Slot > 0 {
		return state.SlotKey(state.ServiceKey(s.Stack, s.Service), s.Slot)
	}
	return state.ServiceKey(s.Stack, s.Service)
}

func lostSeconds(s api.Standby) string { return state.Count(int(s.Loss.Std().Seconds()), "second") }

func standbyTable(all []api.Standby) *table {
	t := &table{
		columns: []string{"STANDBY", "FROM", "TO", "AGE", "FAILOVER", "STATE"},
		wide:    []string{"ID", "SENT", "PAUSE", "DETAIL"},
	}
	for _, s := range all {
		age, sent, pause, mode, result := "", "", "", "manual", cell{string(s.State), report.Warn}
		if !s.Taken.IsZero() && s.State != api.StandbyFailedOver {
			age, sent, pause = s.Age.String(), plain.Size(s.Sent), s.Pause.Std().Round(time.Millisecond).String()
		}
		if s.Automatic && s.FewServers {
			mode = "limited"
		} else if s.Automatic {
			mode = "automatic"
		}
		switch {
		case s.State == api.StandbyFailingOver && s.Switch:
			result.text = "switching over"
		case s.State == api.StandbyCurrent && s.Problem == "":
			result.style = report.Good
		case s.State == api.StandbyCurrent:
			result.text = "last pass failed"
		}
		t.add(s.ID, text(standbyName(s)), text(s.From), text(s.To), text(age), text(mode), result,
			text(s.ID), text(sent), text(pause), text(strings.TrimSpace(s.Problem+" "+strings.Join(s.OldData, " "))))
	}
	return t
}

// writeStandbys adds the age of standby copies to the status.
func (c *cli) writeStandbys(ctx context.Context, stack string) {
	all, _ := c.standbys(ctx, stack)
	all = slices.DeleteFunc(all, func(s api.Standby) bool { return s.State == api.StandbyFailedOver })
	if len(all) > 0 {
		fmt.Fprintln(c.out)
		c.writeTable(standbyTable(all))
	}
}

// findStandby returns the standby of a service or slot. Of several slots, it takes the only one whose node is lost.
func findStandby(all []api.Standby, target string) (api.Standby, error) {
	var found, lost []api.Standby
	var names []string
	for _, s := range all {
		if s.State != api.StandbyFailedOver && (standbyName(s) == target || state.ServiceKey(s.Stack, s.Service) == target) {
			found, names = append(found, s), append(names, standbyName(s))
			if s.FromLost || s.FromMissing {
				lost = append(lost, s)
			}
		}
	}
	switch {
	case len(found) == 0:
		return api.Standby{}, fmt.Errorf("%q has no standby; see `gitopsctl standby ls`, or add `x-gitops: standby`", target)
	case len(found) == 1:
		return found[0], nil
	case len(lost) == 1:
		return lost[0], nil
	}
	return api.Standby{}, fmt.Errorf("each replica of %s has its own data; name one of %s", target, state.ListSome(names))
}

func (c *cli) failOver(ctx context.Context, target string, yes, switchover bool) error {
	stack, service, _ := strings.Cut(target, "/")
	if stack == "" || service == "" {
		return api.Invalidf("%q is not STACK/SERVICE", target)
	}
	all, err := c.standbys(ctx, stack)
	if err != nil {
		return err
	}
	if age := c.daemon().Age(); age > api.StaleAfter {
		c.reportedStale = true
		return fmt.Errorf("%s cannot fail over: there has been no leader for %s; see `gitopsctl explain %s`",
			target, age.Round(time.Second), api.ReasonNoLeader)
	}
	s, err := findStandby(all, target)
	if err != nil {
		return err
	}
	if s.State == api.StandbyMissing || s.State == api.StandbyBlocked {
		return fmt.Errorf("%s cannot fail over: %s", standbyName(s), s.Problem)
	}
	if s.State == api.StandbyFailingOver {
		return fmt.Errorf("%s is already failing over to %s; see `gitopsctl status %s`", standbyName(s), s.To, s.Stack)
	}
	s.Switch = switchover
	cost := describeFailover(s)
	if yes {
		c.note("%s", cost)
	} else if err := c.ask(ctx, cost, "--yes"); err != nil {
		return err
	}
	message, err := c.runFailover(ctx, s)
	if err != nil {
		return err
	}
	return c.printResult(api.Result{Message: message})
}

// describeFailover states what a failover would cost.
func describeFailover(s api.Standby) string {
	if s.Switch {
		return fmt.Sprintf("%s stops on %s, sends its last changes and starts on %s, which loses no writes",
			standbyName(s), s.From, s.To)
	}
	cost := fmt.Sprintf("starting %s on %s gives up at most %s of writes, those after %s",
		standbyName(s), s.To, lostSeconds(s), s.Taken.UTC().Format(time.RFC3339))
	if !s.FromLost && !s.FromMissing {
		lossless := "`gitopsctl volume move`"
		if s.CanSwitch {
			lossless = "--switchover"
		}
		cost += ", and any until it stops; if " + s.From + " works, " + lossless + " would lose none"
	} else {
		cost += "; the result also counts the time until the old task is known to have stopped"
	}
	if s.BeforeRestore {
		cost += "; the copy is from before the last restore, so this UNDOES THE RESTORE"
	}
	return cost + describeUndone(s)
}

func describeUndone(s api.Standby) string {
	if len(s.UndoneJobs) == 0 {
		return ""
	}
	return "; this may UNDO THE JOB " + strings.Join(s.UndoneJobs, " and ")
}

// runFailover does what describeFailover has stated, and returns the result.
func (c *cli) runFailover(ctx context.Context, s api.Standby) (string, error) {
	ref := api.StandbyRef{ID: s.ID, Taken: s.Taken, UndoRestore: s.BeforeRestore, Switch: s.Switch}
	res, err := c.write(ctx, api.FailOver.With(api.Operation{}, ref))
	if err != nil {
		return "", err
	}
	s, err = c.awaitFailover(ctx, s, res.Index)
	if err != nil {
		return "", err
	}
	loss := "without at most " + lostSeconds(s) + " of writes" + describeUndone(s)
	if s.Switch {
		loss = "with all its writes"
	}
	return fmt.Sprintf("%s is starting on %s %s; see `gitopsctl status %s`", standbyName(s), s.To, loss, s.Stack), nil
}

// switchOverFrom switches the services of a node to their standby copies, where that loses nothing.
func (c *cli) switchOverFrom(ctx context.Context, node string) error {
	all, _ := c.standbys(ctx, "")
	for _, s := range all {
		if s.From == node && s.CanSwitch && s.Problem == "" { // a last pass is likely to succeed
			s.Switch = true
			message, err := c.runFailover(ctx, s)
			if err != nil {
				return err
			}
			c.note("%s", message)
		}
	}
	return nil
}

// awaitFailover waits until the copy is in place. It does not claim that the service is healthy on it.
func (c *cli) awaitFailover(ctx context.Context, s api.Standby, from uint64) (api.Standby, error) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	var failure error
	err := c.waitFor(ctx, from, func() (bool, error) {
		all, err := c.standbys(ctx, s.Stack)
		at := slices.IndexFunc(all, func(o api.Standby) bool { return o.ID == s.ID })
		switch {
		case err != nil:
			return false, err
		case at < 0 && !slices.ContainsFunc(all, func(o api.Standby) bool {
			return standbyName(o) == standbyName(s) && o.From == s.To
		}):
			failure = fmt.Errorf("the standby of %s is gone; see `gitopsctl events`", standbyName(s))
		case at < 0: // the record of a switchover ends at once
		case all[at].State == api.StandbyFailedOver:
			s = all[at]
		case all[at].State != api.StandbyFailingOver && all[at].Failure != "":
			failure = fmt.Errorf("%s did not fail over: %s", standbyName(s), all[at].Failure)
		default:
			return false, nil
		}
		return true, nil
	})
	if err != nil {
		return s, fmt.Errorf("the failover continues; see `gitopsctl status %s`: %w", s.Stack, err)
	}
	return s, failure
}
