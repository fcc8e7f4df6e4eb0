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
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type syncOptions struct {
	target, revision string
	wait, skipChecks bool
	// At most one of these is set. Without them, the target is a stack, a source or both.
	isStack, isSource bool
}

// The exit codes of sync --wait.
const (
	exitRolledBack = 3
	exitStuck      = 4
	exitTimeout    = 5
)

var errSyncUnanswered = errors.New("timed out while the commit was being fetched and checked; see `gitopsctl source ls`")

// lookLimit is how long the daemon is asked what is left, once time is up.
const lookLimit = 5 * time.Second

func (c *cli) syncCmd() *cobra.Command {
	var o syncOptions
	var stack, source string
	cmd := &cobra.Command{
		Use:   "sync [STACK|SOURCE]",
		Short: "Fetch sources now and optionally wait for the rollout",
		Long: `Fetch all sources, one source or the source of a stack, and evaluate new commits.

With --wait, print warnings and wait for the outcome, and until new routes have a certificate and
accept connections. A terminal shows live progress for each service, including image pulls. With
several stacks, the highest exit code applies. If the commit changes a stack, the earlier failures
and waiting canaries of other stacks are shown but do not count. A rollout of an earlier commit that
is still under way counts, unless you name another stack. A superseded commit gets the outcome of
its successor. An unreachable Git server is tried again until the timeout. A source that cannot be
fetched stops no other. It waits for a source's checks; a failed or skipped one means exit code 4.

With --revision, it succeeds only when that commit or tag runs, or a later one that contains it. So
earlier failures count too, and a change that was rolled back and is left out means exit code 3. It
fails at once if the source does not follow that revision.

A name that is both a stack and a source means that stack, and the stacks that the source's newest
commit changes or blocks. --stack and --source select only one of them.

It also waits for the tasks after start. If the keep of a blue-green rollout would outlast the
timeout, and nothing waits behind it, the stack counts as Deployed after the switch.

Exit codes without --wait: 0 fetched and evaluated, 2 error.

Exit codes with --wait: 0 Deployed, 2 error, 3 RolledBack, 4 action required (Stalled, Blocked,
changes to a suspended or pinned stack, or Deployed with a service or route that is down), 5 timeout.`,
		Example: "  gitopsctl sync\n" +
			"  gitopsctl sync shop --wait --timeout 15m\n" +
			"  gitopsctl sync --source prod --wait --revision v1.4.0",
		Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(func(st api.Status) []string {
			return append(stackNames(st), sourceNames(st)...)
		})),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.target = cmp.Or(stack, source, strings.Join(args, ""))
			o.isStack = stack != ""
			o.isSource = source != ""
			if len(args) > 0 && (o.isStack || o.isSource) {
				return errors.New("pass either a name, --stack or --source")
			}
			if cmd.Flags().Changed("revision") && (o.revision == "" || !o.wait) { // a variable of CI may be unset
				return errors.New("--revision needs a commit or tag, and --wait")
			}
			return c.sync(cmd.Context(), o)
		},
	}
	cmd.Flags().BoolVar(&o.wait, "wait", false, "wait for the outcome")
	cmd.Flags().StringVar(&o.revision, "revision", "", "succeed only when this `commit` or tag runs")
	cmd.Flags().BoolVar(&o.skipChecks, "skip-checks", false, "deploy the newest commit without the checks of --wait-for")
	cmd.Flags().StringVar(&stack, "stack", "", "sync the stack with this `name`, even if a source has it too")
	cmd.Flags().StringVar(&source, "source", "", "sync the source with this `name`, even if a stack has it too")
	cmd.MarkFlagsMutuallyExclusive("stack", "source")
	return cmd
}

func (c *cli) sync(ctx context.Context, o syncOptions) error {
	if err := c.only(); err != nil {
		return err
	}
	usual := writeLimit
	if o.wait {
		usual = waitLimit
	}
	limited, cancel := c.limit(ctx, usual)
	defer cancel()
	err := c.syncAll(limited, o)
	if o.wait && limited.Err() != nil && ctx.Err() == nil {
		if errors.Is(err, errSyncUnanswered) || errors.Is(err, errSourceTimeout) {
			return exitCode{exitTimeout, err}
		}
		c.unfinished(ctx, o)
		return exitCode{exitTimeout, errors.New("timed out; the rollout continues: see `gitopsctl status`")}
	}
	return err
}

// unfinished tells what the stacks that a sync is about still wait for. What goes wrong with that is not told: that time is up is.
func (c *cli) unfinished(ctx context.Context, o syncOptions) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	st, err := c.statusOf(ctx, "")
	if err != nil {
		return
	}
	for _, s := range st.Stacks {
		isSelected := o.target == "" || s.Name == o.target && !o.isSource || s.Source == o.target && !o.isStack
		if !isSelected {
			continue
		}
		c.noteConcerns(slices.DeleteFunc(slices.Clone(st.Concerns), func(o api.Concern) bool { return o.Stack != s.Name })...)
		for _, svc := range s.Services {
			if s.Ready || svc.Step == state.StepDone && svc.Ready >= svc.Desired {
				continue
			}
			c.note("%s/%s: %d of %s updated, %d ready", s.Name, svc.Name, svc.Updated, plural(svc.Desired, "task"), svc.Ready)
			for _, t := range svc.Tasks {
				if t.Desired != state.DesiredStop && !t.Report.Ready() {
					c.note("  %s is %s", t.ID, strings.TrimSpace(cmp.Or(string(t.Report.Phase), "pending")+" "+string(t.Report.Health)))
				}
			}
		}
	}
}

func (c *cli) syncAll(ctx context.Context, o syncOptions) error {
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return err
	}
	isUnknown := o.target != "" && !slices.Contains(slices.Concat(stackNames(st), sourceNames(st)), o.target)
	if isUnknown && !o.isSource && len(st.Only) > 0 && len(st.Sources) > 0 { // a push may add it to the token's scope
		if st, err = c.syncOwnSources(ctx, st, o); err != nil {
			return err
		}
	}
	isOfOtherSource := func(s status.StackStatus) bool { return !slices.Contains(sourceNames(st), s.Source) }
	switch {
	case len(st.Only) > 0 && o.target == "" && (len(st.Sources) == 0 || slices.ContainsFunc(st.Stacks, isOfOtherSource)):
		return fmt.Errorf("specify a stack: this access token is limited to %s", strings.Join(st.Only, ", "))
	case len(st.Only) == 0 && len(st.Sources) == 0:
		return errors.New("there is no source yet; add one with `gitopsctl source add NAME URL`")
	}
	parts := selectParts(st, o)
	if o.skipChecks && len(parts) > 1 {
		return errors.New("--skip-checks releases one commit; name its source with --source")
	}
	if o.revision != "" && len(parts) > 1 {
		return errors.New("--revision belongs to one source; name it with --source")
	}
	c.fetchAll(ctx, parts, o)
	var fetched []syncPart
	var failures []error
	results := []api.Result{}
	for _, p := range parts {
		if p.stack != "" && api.KindOf(p.err) == api.NotFound && len(st.Only) == 0 {
			return c.unknown(ctx, o)
		}
		if p.err != nil {
			failures = append(failures, fmt.Errorf("sync %s: %w", cmp.Or(p.stack, p.source), p.err))
			continue
		}
		fetched = append(fetched, p)
		results = append(results, p.result)
		switch {
		case o.wait && o.skipChecks:
			c.noteWrapped(api.ShortCommits(p.result.Message))
		case o.wait:
			c.note("%s: %s", p.result.Source, revision(p.result.Revision))
		case !c.structured():
			fmt.Fprintln(c.out, report.CleanLine(api.ShortCommits(p.result.Message)))
		}
	}
	failure := errors.Join(failures...)
	switch {
	case failure != nil && (len(fetched) == 0 || ctx.Err() != nil):
		return failure
	case o.wait:
		err = c.await(ctx, fetched, o)
	case c.structured():
		err = c.printData(results)
	}
	if outcome, hasCode := errors.AsType[exitCode](err); hasCode && outcome.err == nil {
		ofChecks, _ := errors.AsType[exitCode](failure)
		return exitCode{max(outcome.code, ofChecks.code), failure} // it is higher than that of an error
	}
	return errors.Join(failure, err)
}

// syncOwnSources fetches the sources of a token with a scope, and returns the status once it has the target.
func (c *cli) syncOwnSources(ctx context.Context, st api.Status, o syncOptions) (api.Status, error) {
	parts := selectParts(st, syncOptions{})
	c.fetchAll(ctx, parts, syncOptions{wait: o.wait && len(parts) == 1}) // an unreachable source may not be the target's
	var index uint64
	var failure error
	for _, p := range parts {
		index = max(index, p.result.Index)
		if p.err != nil {
			failure = errors.Join(failure, fmt.Errorf("sync %s: %w", p.source, p.err))
		}
	}
	if ctx.Err() != nil {
		return st, cmp.Or(failure, ctx.Err())
	}
	for {
		st, err := c.daemon().Status(ctx, "")
		switch {
		case err != nil || slices.Contains(stackNames(st), o.target):
			return st, err
		case st.Index >= index && failure != nil:
			return st, failure
		case st.Index >= index:
			return st, c.unknown(ctx, o)
		}
		select { // this node is behind the leader
		case <-ctx.Done():
			return st, ctx.Err()
		case <-time.After(replicationPoll):
		}
	}
}

const replicationPoll = 100 * time.Millisecond

// await follows the stacks to their ends and chooses the exit code.
func (c *cli) await(ctx context.Context, parts []syncPart, o syncOptions) error {
	ends := []api.Progress{}
	var earlier, untouched, sources []string
	printed := progressLog{}
	for _, p := range parts {
		sources = append(sources, p.result.Source)
	}
	onlyStack := ""
	if len(parts) == 1 && !parts[0].withChanges {
		onlyStack = parts[0].stack
	}
	stopProgress := c.startProgress(ctx, sources, onlyStack)
	defer stopProgress()
	for _, part := range parts {
		s := part.result.Source
		found, err := c.watchPart(ctx, part, printed)
		if err != nil {
			return fmt.Errorf("wait for %s: %w", s, err)
		}
		ends = append(ends, found...)
		if part.stack == "" || part.withChanges {
			st, err := c.daemon().Status(ctx, "")
			if err != nil {
				return err
			}
			began := c.firstChange(ctx, st, part.result)
			for _, other := range st.Stacks {
				mayBeEarlier := other.Source == s && other.Name != part.stack
				if mayBeEarlier && st.VerdictOf(other.Name).HadFailedBefore(&other, part.result.Revision, began) {
					earlier = append(earlier, other.Name)
				}
				if mayBeEarlier && other.Outcome.Kind != "" && other.Outcome.Ended.Before(began) {
					untouched = append(untouched, other.Name)
				}
			}
			nameFailedCommits(ends[len(ends)-len(found):], st)
			more := held(st, s)
			if len(found) > 0 { // each stack said it
				more = slices.DeleteFunc(more, func(p api.Progress) bool { return p.Stack == "" })
			}
			ends = append(ends, more...)
		}
	}
	stopProgress()
	if o.revision == "" {
		return c.reportEnds(ctx, ends, earlier, untouched)
	}
	if err := c.reportEnds(ctx, ends, nil, untouched); err != nil {
		return err
	}
	return c.confirmRevision(ctx, parts[0], ends, o)
}

// confirmRevision returns an error if stacks that count as Deployed may lack a part of the awaited revision.
func (c *cli) confirmRevision(ctx context.Context, part syncPart, ends []api.Progress, o syncOptions) error {
	if slices.ContainsFunc(ends, func(p api.Progress) bool { return p.LeftOut != "" }) {
		return exit(exitRolledBack)
	}
	if !slices.ContainsFunc(ends, func(p api.Progress) bool { return p.Revision != part.result.Revision }) {
		return nil
	}
	o.skipChecks = false
	_, err := c.fetchPart(ctx, part, o) // a force push may have superseded it
	return err
}

// watchPart waits for the stacks that a part selects.
func (c *cli) watchPart(ctx context.Context, part syncPart, printed progressLog) (ends []api.Progress, _ error) {
	synced := part.result
	if !part.withChanges {
		return c.watchEnds(ctx, synced.Source, part.stack, synced.Index, printed)
	}
	var stacks []string
	err := c.until(ctx, "", synced.Index, func(st api.Status) (bool, error) {
		stacks = changedStacks(st, part)
		return true, nil
	})
	for i := 0; i < len(stacks) && err == nil; i++ {
		var found []api.Progress
		found, err = c.watchEnds(ctx, synced.Source, stacks[i], synced.Index, printed)
		ends = append(ends, found...)
	}
	return ends, err
}

// watchEnds waits for the stacks of a source, or for one. It follows a superseded change to the end of its successor.
func (c *cli) watchEnds(ctx context.Context, source, stack string, after uint64, printed progressLog) ([]api.Progress, error) {
	var ends []api.Progress
	err := c.patient(ctx, func() (err error) {
		seen := map[string]api.Progress{}
		var early []api.Progress
		ends, err = c.daemon().WatchProgress(ctx, source, stack, after, func(p api.Progress) (err error) {
			if what := printed.next(p); what != "" && (p.End != "" || p.IsWatched || !c.hasLiveProgress()) {
				c.noteWrapped(p.Stack + ": " + what)
			}
			seen[p.Stack] = p
			if early, err = c.endsAtSwitch(ctx, source, stack, seen); early != nil {
				return errEnough
			}
			return err
		})
		if errors.Is(err, errEnough) {
			ends = early
			return nil
		}
		return err
	})
	for i := 0; i < len(ends) && err == nil; i++ {
		if ends[i].End != api.EndSuperseded {
			continue
		}
		c.noteWrapped(ends[i].Stack + ": " + api.ShortCommits(ends[i].Reason.Message) + "; waiting for that change")
		var newer []api.Progress
		if newer, err = c.watchEnds(ctx, source, ends[i].Stack, after, printed); len(newer) == 1 {
			ends[i] = newer[0]
		}
	}
	return ends, err
}

// nameFailedCommits sets the revision of each failed deployment to the commit that began it, which later commits may
// not have touched.
func nameFailedCommits(ends []api.Progress, st api.Status) {
	for i := range ends {
		p := &ends[i]
		at := slices.IndexFunc(st.Stacks, func(s status.StackStatus) bool { return s.Name == p.Stack })
		hasFailed := p.End == api.EndRolledBack || p.End == api.EndStalled
		if at >= 0 && hasFailed && p.End == api.Ending(st.Stacks[at].Outcome.Kind) {
			p.Revision = st.Stacks[at].Outcome.Revision
		}
	}
}

// firstChange returns when a commit began to change or remove stacks, or zero if it does neither.
func (c *cli) firstChange(ctx context.Context, st api.Status, synced api.Result) (began time.Time) {
	for _, s := range st.Stacks {
		isChanged := s.Source == synced.Source && s.Outcome.Revision == synced.Revision
		if isChanged && (began.IsZero() || s.Outcome.Started.Before(began)) {
			began = s.Outcome.Started
		}
	}
	if !began.IsZero() {
		return began
	}
	// Only events remain of a removed stack. Without them, every failure counts.
	events, _ := c.daemon().Events(ctx, api.EventQuery{Tail: -1})
	for _, e := range events {
		if e.Kind == string(plan.ActRemove) && e.Source == synced.Source && e.Revision == synced.Revision {
			return e.Time
		}
	}
	return began
}

// reportEnds prints how the stacks have ended, and returns the exit code. It ignores the endings of earlier stacks,
// and does not repeat the warnings of untouched ones.
func (c *cli) reportEnds(ctx context.Context, ends []api.Progress, earlier, untouched []string) error {
	down, err := c.confirmDeployed(ctx, ends, untouched)
	if err != nil {
		return err
	}
	t := &table{columns: []string{"STACK", "TARGET", "OUTCOME", "TASKS"}}
	for _, p := range ends {
		outcome := word(p.Describe())
		if p.To.Commit != "" && p.Change == "" && p.Label == "" {
			outcome.text += " to " + revision(p.To)
		}
		if p.LeftOut != "" {
			outcome.text += " without " + p.LeftOut
		}
		t.add(p.Stack, text(p.Stack), text(revision(p.Revision)), outcome, text(fmt.Sprintf("%d/%d", p.Ready, p.Desired)))
	}
	if err := c.print(t, ends); err != nil {
		return err
	}
	isOldRollback := func(p api.Progress) bool { return p.End == api.EndRolledBack && slices.Contains(earlier, p.Stack) }
	if concerns := endConcerns(slices.DeleteFunc(slices.Clone(ends), isOldRollback), down); len(concerns) > 0 && c.isTable() {
		fmt.Fprintln(c.out)
		for _, concern := range c.withSubjects(ctx, concerns) {
			c.textReport().Concern(concern)
		}
	}
	for _, p := range ends {
		hasFailed := p.End == api.EndStalled || p.End == api.EndRolledBack
		if hasFailed && !slices.Contains(earlier, p.Stack) {
			c.tellLastWords(ctx, p.Stack, p.Reason)
		}
		if p.End == api.EndBlocked && p.Reason.Is(catalog.ClassStep) && slices.Contains(earlier, p.Stack) {
			c.noteWrapped(p.Stack + ": its waiting rollout is that of an earlier commit, and does not count")
		}
		if _, isReported := down[p.Stack]; !isReported && hasUnreadyTasks(&p) {
			c.noteWrapped(fmt.Sprintf("Warning: %[1]s is deployed, but only %[2]d of %[3]d tasks are ready; see `gitopsctl status %[1]s`",
				p.Stack, p.Ready, p.Desired))
		}
	}
	isEarlier := func(p api.Progress) bool { return slices.Contains(earlier, p.Stack) }
	return exit(codeOfEnds(slices.DeleteFunc(slices.Clone(ends), isEarlier), down))
}

// hasUnreadyTasks reports whether a deployed stack may not serve fully, and its outcome does not say why.
func hasUnreadyTasks(p *api.Progress) bool {
	return p.End == api.EndDeployed && p.Ready < p.Desired && p.LeftOut == ""
}

// codeOfEnds returns the highest exit code. A stack that has only followed another one's failure does not count.
func codeOfEnds(ends []api.Progress, down map[string]api.Concern) (code int) {
	isTied := func(p api.Progress) bool { return p.Reason.ID == catalog.StackTied }
	hasCulprit := slices.ContainsFunc(ends, func(p api.Progress) bool { return !isTied(p) && endCode(p.End) != exitOK })
	for _, p := range ends {
		if _, isDown := down[p.Stack]; isDown {
			code = max(code, exitStuck)
		} else if !isTied(p) || !hasCulprit {
			code = max(code, endCode(p.End))
		}
	}
	return code
}

// unknown says that no source has a stack, after all were fetched, and what is wrong with the sources: the stack may be in what does not get through.
func (c *cli) unknown(ctx context.Context, o syncOptions) error {
	st, err := c.statusOf(ctx, "")
	if err != nil {
		return err
	}
	for _, concern := range st.Concerns {
		if concern.Kind == api.ConcernSource {
			c.noteConcerns(concern)
		}
	}
	code := exitError
	for _, s := range st.Sources {
		isRefused := func(p manifest.Problem) bool { return p.Stack == o.target && p.Severity == manifest.Error }
		if o.wait && (len(s.Waiting) > 0 || slices.ContainsFunc(s.Problems, isRefused)) {
			code = exitStuck
		}
	}
	if o.isStack {
		return exitCode{code, api.NotFoundf("stack", o.target, stackNames(st))}
	}
	return exitCode{code, api.NotFoundf("stack or source", o.target, append(stackNames(st), sourceNames(st)...))}
}

// wordsKept is how many lines of a failed task are shown.
const wordsKept = 10

// lastWords is what a task wrote last that failed. It is a help, not an answer: what goes wrong with it is not told. It is nowhere but on the task's node: programs write their
// secrets there.
type lastWords struct {
	Task  string   `json:"task"`
	Lines []string `json:"lines"`
}

// tellLastWords shows what the task wrote last that a reason is about. Any other task's log would seem to
// explain this failure.
func (c *cli) tellLastWords(ctx context.Context, stack string, why state.Reason) {
	c.writeLastWords(c.lastWords(ctx, why.Task(stack)))
}

// lastWords reads what tasks wrote last, of those where that can be read.
func (c *cli) lastWords(ctx context.Context, tasks ...string) []lastWords {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	var out []lastWords
	for _, task := range tasks {
		if task == "" {
			continue
		}
		stack, _, _ := strings.Cut(task, "/")
		var lines []string
		err := c.daemon().Logs(ctx, api.LogQuery{Stack: stack, Task: task, Tail: wordsKept, Failure: true}, func(l api.LogLine) error {
			lines = append(lines, string(l.Text))
			return nil
		})
		if err == nil && len(lines) > 0 {
			out = append(out, lastWords{task, lines[max(0, len(lines)-wordsKept):]})
		}
	}
	return out
}

func (c *cli) writeLastWords(all []lastWords) {
	for _, w := range all {
		_ = c.flush() // they come after what they are about; the end of the command tells what is wrong with stdout
		c.note("\nLast lines of %s; more with `gitopsctl logs %s`:", w.Task, w.Task)
		for _, l := range w.Lines {
			c.note("  %s", l)
		}
	}
}

// held tells of what a source does not get through beside its stacks: a revision that waits for a person or does not render as a whole, and stacks that belong to
// another source.
func held(st api.Status, source string) []api.Progress {
	at := slices.IndexFunc(st.Sources, func(s api.SourceStatus) bool { return s.Name == source })
	if at < 0 {
		return nil
	}
	s := st.Sources[at]
	var out []api.Progress
	if p := s.Hold(); p.End != "" {
		out = append(out, p)
	}
	for _, p := range s.Problems {
		if p.Severity == manifest.Error && p.Stack != "" {
			out = append(out, api.Progress{Stack: p.Stack, Revision: s.Seen, End: api.EndBlocked, Reason: state.Reason{ID: p.Rule, Message: p.Message}})
		}
	}
	return out
}

// progressOf tells how far a stack is.
func progressOf(p api.Progress) string {
	if p.End != "" {
		return p.Describe()
	}
	if p.Reason.ID == catalog.ReasonPrune {
		return fmt.Sprintf("removing, %s ready", plural(p.Ready, "task"))
	}
	far := fmt.Sprintf("%d of %d tasks updated, %d ready", p.Updated, p.Desired, p.Ready)
	switch p.Reason.ID {
	case "", catalog.RolloutProgress, catalog.ReasonDependsOn: // that much is to be expected
		if p.IsWatched {
			return "the new version serves; watching it for failures"
		}
		return far
	}
	return far + ": " + report.Reason(p.Reason)
}

func endCode(e api.Ending) int {
	switch e {
	case api.EndDeployed, api.EndRemoved:
		return exitOK
	case api.EndRolledBack:
		return exitRolledBack
	case api.EndStalled, api.EndBlocked, api.EndSuspended, api.EndPinned:
		return exitStuck
	}
	return exitError
}
