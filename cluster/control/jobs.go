package control

import (
	"context"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Job is a node's work in one phase of a replicated workflow.
type Job interface {
	// IsCurrent reports whether the phase still lasts. Otherwise the job is canceled.
	IsCurrent(*state.View) bool
	Run(context.Context)
}

// RunJobs keeps at most one job running for each of the records, until ctx ends. due returns the jobs that have work
// left, by record name. It is called when the records change and when a job has ended, so a job always ends before
// that of the next phase starts.
func RunJobs[T any](ctx context.Context, s State, records state.Records[T], due func(*state.View) map[string]Job) {
	type running struct {
		Job
		stop context.CancelFunc
	}
	var group sync.WaitGroup
	defer group.Wait()
	jobs := map[string]running{}
	var seen uint64
	work := periodic.OnChange(string(records)+"-jobs", s)
	work.Calls = make(periodic.Calls)
	work.Do(ctx, func(v *state.View) {
		isChanged := records.Changed(v, seen)
		if seen = v.Index; !isChanged {
			return
		}
		for _, j := range jobs {
			if !j.IsCurrent(v) {
				j.stop()
			}
		}
		for id, j := range due(v) {
			if _, isRunning := jobs[id]; isRunning {
				continue
			}
			jobCtx, stop := context.WithCancel(ctx)
			jobs[id] = running{j, stop}
			group.Go(func() {
				defer stop()
				j.Run(jobCtx)
				work.Calls.Post(ctx, func() {
					delete(jobs, id)
					seen = 0
				})
			})
		}
	})
}

// Until waits for a condition, and reports whether it came true before ctx ended.
func Until(ctx context.Context, s State, condition func(*state.View) bool) bool {
	for v := s.View(); !condition(v); v = s.View() {
		select {
		case <-ctx.Done():
			return false
		case <-s.Changed(v.Index):
		}
	}
	return true
}
