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

func (c *cli) rolloutCmd() *cobra.Command {
	return parent("rollout", "Monitor rollouts",
		`Monitor rollouts, which move a service's tasks to a new revision. Control them with promote,
pause, abort and retry.`,
		c.rolloutStatusCmd())
}

func (c *cli) rolloutStatusCmd() *cobra.Command {
	watch := false
	cmd := &cobra.Command{
		Use:   "status [STACK[/SERVICE]]",
		Short: "Show the progress of rollouts",
		Long: `Show how many tasks of each service are updated, the current canary step, and what the rollout
is waiting for. With --watch, which needs a stack, fetch its source and print each change until
the rollouts finish and stopped services have started. If the keep of a blue-green rollout would
outlast --timeout, and nothing waits behind it, the switch counts as the end.

Exit codes: 0 deployed (or in progress, without --watch), 2 error, 3 rolled back, 4 action
required, a service or route is down, or the newest revision is not being deployed, 5 timeout.`,
		Example: "  gitopsctl rollout status\n" +
			"  gitopsctl rollout status shop --watch",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			stack, service, _ := strings.Cut(strings.Join(args, ""), "/")
			switch {
			case watch && stack == "":
				return errors.New("--watch needs a stack: gitopsctl rollout status STACK --watch")
			case watch:
				return c.followRollouts(cmd.Context(), stack, service)
			}
			return c.rolloutStatus(cmd.Context(), stack, service)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "print each change until the rollouts finish")
	return cmd
}

// rolloutOf finds the services that a rollout command is about.
func rolloutOf(st status.StackStatus, service string) ([]status.ServiceStatus, error) {
	var found []status.ServiceStatus
	var known []string
	for _, s := range st.Services {
		known = append(known, s.Name)
		if service == "" || s.Name == service || slices.Contains(s.Joined, service) {
			found = append(found, s)
		}
	}
	if len(found) == 0 && service != "" {
		return nil, api.NotFoundf("service", service, known)
	}
	return found, nil
}

func (c *cli) rolloutStatus(ctx context.Context, stack, service string) error {
	if err := c.only("name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	st, err := c.daemon().Status(ctx, stack)
	if err != nil {
		return err
	}
	services := []status.ServiceStatus{}
	t := &table{columns: []string{"SERVICE", "ROLLOUT", "UPDATED", "READY", "REVISION", "REASON"}}
	code := exitOK
	for _, one := range st.Stacks {
		selected, err := rolloutOf(one, service)
		if err != nil {
			return err
		}
		services = append(services, selected...)
		for _, s := range selected {
			of := func(n int) cell { return text(fmt.Sprintf("%d/%d", n, s.Desired)) }
			row := rolloutRowOf(st.VerdictOf(one.Name), one, s)
			why := ""
			if row.why.ID != "" {
				why = report.Reason(row.why)
			}
			code = max(code, row.code)
			name := state.ServiceKey(s.Stack, s.Name)
			t.add(name, text(name), word(row.state), of(s.Updated), of(s.Ready), text(revision(s.Revision)), text(why))
		}
	}
	if err := c.print(t, services); err != nil {
		return err
	}
	for _, s := range st.Stacks {
		code = max(code, c.noteVerdict(st.VerdictOf(s.Name), service, code))
	}
	return exit(code)
}

// noteVerdict prints what the rollouts of a stack do not show, and returns the exit code for it. If a service is
// named, the failures of others do not count. shown is the exit code of the rollouts.
func (c *cli) noteVerdict(v api.Verdict, service string, shown int) int {
	if v.Reason.ID == catalog.StackPinned {
		c.note("%s is pinned: %s", v.Stack, report.Reason(v.Reason))
		return exitStuck
	}
	if v.IsHeld() {
		c.note("%s is not deploying %s: %s", v.Stack, revision(v.Revision), report.Reason(v.Reason))
		return exitStuck
	}
	if v.End == api.EndRolledBack && service == "" && shown == exitOK { // it has no service any more
		c.note("%s was rolled back: %s", v.Stack, report.Reason(v.Reason))
		return exitRolledBack
	}
	if v.End != api.EndDeployed || v.Works() {
		return exitOK
	}
	if _, failing, _ := strings.Cut(v.Failure.Subject, "/"); service != "" && failing != "" && failing != service {
		return exitOK
	}
	c.noteConcerns(*v.Failure)
	return exitStuck
}

// commitLimit is how long a rollout is not told of while the cluster looks for a new commit.
const commitLimit = 15 * time.Second

// look has the cluster look for a new commit of a stack, and tells from which log index on it is known. Who may not ask for that, or whose Git does not answer, is told of what
// the cluster knows.
func (c *cli) look(ctx context.Context, stack string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, commitLimit)
	defer cancel()
	res, err := c.daemon().Operate(ctx, api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Actor: c.actor(), Stack: stack})
	if kind := api.KindOf(err); err != nil && kind != api.Denied && kind != api.NotFound { // that there is no such stack is said next
		c.note("failed to check for a newer commit: %v", err)
	}
	return res.Index
}

// followRollouts tells of each change of the services' rollouts until all of them ended. One that waits for a person has not: promote may be said elsewhere.
func (c *cli) followRollouts(ctx context.Context, stack, service string) error {
	if err := c.only(); err != nil {
		return err
	}
	limited, cancel := c.limit(ctx, 0)
	defer cancel()
	told := map[string]string{}
	code, why := exitOK, state.Reason{}
	var verdict api.Verdict
	err := c.until(limited, stack, c.look(limited, stack), func(st api.Status) (bool, error) {
		verdict = st.VerdictOf(stack)
		if st.Stacks[0].Undecided { // its rollouts are still about something older
			return false, nil
		}
		services, err := rolloutOf(st.Stacks[0], service)
		if err != nil {
			return false, err
		}
		all := verdict.End != ""
		code = exitOK
		for _, s := range services {
			row := rolloutRowOf(verdict, st.Stacks[0], s)
			if row.code > code {
				code, why = row.code, row.why
			}
			all = all && row.hasEnded
			line := fmt.Sprintf("%s: %d of %s updated, %d ready", row.state, s.Updated, plural(s.Desired, "task"), s.Ready)
			if row.why.ID != "" {
				line = row.state + ": " + report.Reason(row.why)
			}
			if told[s.Name] != line {
				told[s.Name] = line
				fmt.Fprintf(c.out, "%s  %s/%s  %s\n", c.now().Format(time.TimeOnly), stack, s.Name, report.CleanLine(line))
			}
		}
		if code == exitOK && outlastsTimeout(limited, verdict.Progress) {
			verdict.Progress = endAtSwitch(verdict.Progress)
			c.noteWrapped(stack + ": " + verdict.Reason.Message)
			all = true
		}
		return all, c.flush()
	})
	if err == nil && verdict.End == api.EndDeployed {
		var st api.Status
		st, err = c.confirmedStatus(limited, []string{stack})
		verdict.Failure = st.VerdictOf(stack).Failure
	}
	switch {
	case limited.Err() != nil && ctx.Err() == nil:
		return exitCode{exitTimeout, errors.New("timed out; the rollout continues")}
	case err != nil:
		return err
	case code != exitOK:
		c.tellLastWords(ctx, stack, why)
	}
	return exit(max(code, c.noteVerdict(verdict, service, code)))
}

// rolloutRow is the verdict on one service, ready for printing.
type rolloutRow struct {
	state    string
	why      state.Reason
	code     int
	hasEnded bool
}

func rolloutRowOf(v api.Verdict, stack status.StackStatus, s status.ServiceStatus) rolloutRow {
	end, why := v.OfService(stack, s)
	row := rolloutRow{state: string(end), why: cmp.Or(why, rolloutReason(s)), hasEnded: end != ""}
	switch {
	case row.hasEnded:
		row.code = endCode(end)
	case s.Step == state.StepRollback || v.Reason.ID == catalog.RolloutRollingBack:
		row.state = "rolling back"
	default:
		row.state = cmp.Or(api.LabelOfStep(row.why), string(s.Step), string(state.StepMonitoring))
	}
	return row
}

// rolloutReason is what there is to say of a rollout beside its numbers. A canary's step has them in it.
func rolloutReason(s status.ServiceStatus) state.Reason {
	if s.Canary.ID != "" && (s.Reason == s.Canary || s.Reason.ID == "") {
		return s.Canary
	}
	return s.Reason
}

func (c *cli) promoteCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpPromote}
	cmd := c.stackOperation(&op, "promote STACK[/SERVICE]", "Advance a canary, blue-green or paused rollout",
		`End the current canary step, whether it is waiting for approval or for a timer. After the last
step, the remaining tasks are updated. A blue-green rollout switches traffic to the new tasks
once they are healthy. A paused rollout resumes.`,
		"  gitopsctl promote shop/web\n"+
			"  gitopsctl promote shop/web --revision ae7b249d\n"+
			"  gitopsctl promote shop/web --full")
	cmd.Flags().BoolVar(&op.Full, "full", false, "skip all remaining steps")
	addRolloutRevisionFlag(cmd, &op)
	return cmd
}

func addRolloutRevisionFlag(cmd *cobra.Command, op *api.Operation) {
	cmd.Flags().StringVar(&op.Revision, "revision", "", "do nothing unless this `commit` or tag is being rolled out")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("revision") && op.Revision == "" { // an unset shell variable must not match any
			return api.Invalidf("--revision needs a commit or tag, but is empty")
		}
		return nil
	}
}

func (c *cli) pauseCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpPause}
	cmd := c.stackOperation(&op, "pause STACK[/SERVICE]", "Pause a rollout",
		`Finish the replacements in progress, then replace no more tasks until you run promote or a new
revision arrives. Failed tasks of both versions are still restarted. To stop deploying new
commits, use suspend.`,
		"  gitopsctl pause shop/web")
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}

func (c *cli) abortCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpAbort}
	cmd := c.stackOperation(&op, "abort STACK[/SERVICE]", "Abort a rollout and restore the previous version",
		`Abort a running or stalled rollout and restore the last working revision. The aborted revision
is not retried until Git changes or you run retry. To undo a completed rollout, use rollback.`,
		"  gitopsctl abort shop/web")
	addRolloutRevisionFlag(cmd, &op)
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}
