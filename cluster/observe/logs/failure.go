package logs

import (
	"cmp"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file selects and masks the lines that explain a failure.

func (rd *Reader) localQuery(d logDir, q api.LogQuery) tasklog.Query {
	local := tasklog.Query{Since: q.Since, Until: q.Until, Tail: cmp.Or(d.tail, q.Tail), Attempts: d.attempts}
	if !q.Failure {
		return local
	}
	if joined, isRolledBack := failedJoined(rd.View(), d.task); joined != "" { // all its versions share one log
		if local.Attempts = tasklog.Last; isRolledBack {
			local.Attempts = tasklog.Previous
		}
		return local
	}
	r, _ := rd.View().Reports.Get(d.task)
	return tasklog.BeforeFailure(d.path, local, r.Value.Running() && r.Value.Failures > 0)
}

// failedJoined returns the joined service of a task whose update has failed, or "".
func failedJoined(v *state.View, task string) (name string, isRolledBack bool) {
	t, _ := v.Tasks.Get(task)
	svc, _ := v.Services.Get(t.Value.Key())
	if cause := svc.Value.Reason.Cause; cause.Task == task {
		return cause.Container, svc.Value.Bad != ""
	}
	return "", false
}

// mask hides the secrets of a task in a line, and reports whether that was possible. A part of a line may have half of one.
func (rd *Reader) mask(task string, e *tasklog.Entry) bool {
	specs := specsOf(rd.View(), task)
	for _, spec := range specs {
		text, err := rd.cfg.Local.Mask(spec, string(e.Text))
		if err != nil {
			return false
		}
		e.Text = []byte(text)
	}
	return len(specs) > 0 && !e.Partial
}

// specsOf returns the spec of a task or, once that is removed, those that it may have had.
func specsOf(v *state.View, task string) (specs []*manifest.Service) {
	if e := v.Tasks.Ref(task); e != nil {
		return []*manifest.Service{v.ServiceSpec(e.Value.Spec)}
	}
	name, _, _ := strings.Cut(task, "/")
	stack, _ := v.Stacks.Get(name)
	for _, d := range api.DeploymentsOf(stack.Value) {
		release, _ := v.Releases.Get(d.Release)
		for service, hash := range release.Value.Services {
			if d.Reason.Task(name) == task && state.IsTaskOf(task, state.ServiceKey(name, service)) {
				specs = append(specs, v.ServiceSpec(hash))
			}
		}
	}
	return specs
}
