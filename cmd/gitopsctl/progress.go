package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// progressInterval is how often live progress is refreshed.
const progressInterval = 500 * time.Millisecond

func (c *cli) hasLiveProgress() bool { return c.errTTY && c.getenv("TERM") != "dumb" }

// startProgress prints the warnings of the synced stacks and, on a terminal, shows the progress of
// each service until stop is called. It ignores errors, which the wait for the outcome reports.
func (c *cli) startProgress(ctx context.Context, sources []string, stack string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	c.daemon() // connects before another goroutine does
	status := func() api.Status {
		st, _ := c.statusOf(ctx, stack)
		st.Sources = slices.DeleteFunc(st.Sources, func(s api.SourceStatus) bool {
			return !slices.Contains(sources, s.Name)
		})
		st.Stacks = slices.DeleteFunc(st.Stacks, func(s status.StackStatus) bool {
			return !slices.Contains(sources, s.Source)
		})
		return st
	}
	st := status()
	c.noteWarnings(st, stack)
	if !c.hasLiveProgress() {
		return cancel
	}
	stderr := c.err
	live := output.NewLive(stderr, func() (int, int) { return terminalSize(stderr) })
	c.err = live
	live.Show(progressRows(st))
	var refresher sync.WaitGroup
	refresher.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				live.Show(progressRows(status()))
			}
		}
	})
	return func() {
		cancel()
		refresher.Wait()
		live.Show(nil)
		c.err = stderr
	}
}

// likelyMistakes are the notices that sync --wait prints along with the warnings.
var likelyMistakes = []string{"variable-unset", "data-like-file", "seed-changed"}

func (c *cli) noteWarnings(st api.Status, stack string) {
	for _, concern := range concernsFrom(st.Concerns, api.SeverityError) {
		if concern.Kind == api.ConcernCluster || concern.Kind == api.ConcernNode { // the outcome covers the stacks
			c.noteConcerns(concern)
		}
	}
	var problems []manifest.Problem
	for _, s := range st.Sources {
		problems = append(problems, s.Problems...)
	}
	isChanged := func(s status.StackStatus) bool {
		return s.Outcome.Kind == "" || slices.ContainsFunc(st.Sources, func(source api.SourceStatus) bool {
			return source.Name == s.Source && source.Seen == s.Outcome.Revision
		})
	}
	hasChange := slices.ContainsFunc(st.Stacks, isChanged)
	for _, s := range st.Stacks {
		if isChanged(s) || !hasChange { // otherwise they would seem to be about the commit
			problems = append(problems, s.Problems...)
		}
	}
	for _, p := range problems {
		otherStack := stack != "" && p.Stack != "" && p.Stack != stack
		isWarning := p.Severity == manifest.Warn || slices.Contains(likelyMistakes, p.Rule)
		if isWarning && !otherStack {
			c.noteWrapped(p.String())
		}
	}
}

// progressRows returns a row for each service of the stacks that are being rolled out.
func progressRows(st api.Status) (rows [][]output.Cell) {
	for _, stack := range st.Stacks {
		if stack.Outcome.Kind != "" && !stack.Removing {
			continue
		}
		for _, svc := range stack.Services {
			activity := currentActivity(svc)
			if st.NoQuorum {
				activity = "stale: the cluster has no leader"
			}
			rows = append(rows, []output.Cell{
				{Text: state.ServiceKey(stack.Name, svc.Name)},
				{Text: fmt.Sprintf("%d/%d updated, %d ready", svc.Updated, svc.Desired, svc.Ready)},
				{Text: activity},
			})
		}
	}
	return rows
}

// currentActivity says what a service is waiting for. An image pull, with its bytes, comes first.
func currentActivity(svc status.ServiceStatus) string {
	for _, t := range svc.Tasks {
		if t.Desired != state.DesiredStop && t.Report.Phase == state.PhasePulling {
			return cmp.Or(t.Report.Reason.Message, "pulling image "+t.Image)
		}
	}
	if isOrdinaryStart(svc.Reason) {
		return "starting"
	}
	return cmp.Or(api.ShortCommits(svc.Reason.Message), string(svc.Step), "done")
}

// isOrdinaryStart reports whether a reason only quotes a check that a starting task has yet to pass.
func isOrdinaryStart(why state.Reason) bool {
	isStarting := why.ID == catalog.TaskStarting || why.ID == catalog.TaskUnready
	return isStarting && why.Next == "" && why.Cause.Code != state.CauseNeverPassed
}

func terminalSize(w io.Writer) (columns, rows int) {
	if file, ok := w.(*os.File); ok {
		if columns, rows, err := term.GetSize(int(file.Fd())); err == nil && columns > 0 {
			return columns, rows
		}
	}
	return 80, 24
}
