package admission

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a commit from admission until it has passed the checks that its source waits for.

// The pause between polls of checks is a share of the wait so far, within limits.
const (
	minCheckPause   = 15 * time.Second
	maxCheckPause   = 5 * time.Minute
	checkPauseShare = 20
)

// maxTips is the number of tips that a wait remembers.
const maxTips = 20

// problemAfter says how long a wait may last before it is a problem.
var problemAfter = map[string]time.Duration{
	catalog.SourceCheckFailed: 0, catalog.SourceCheckMissing: 30 * time.Minute, catalog.SourceCheckUnknown: 30 * time.Minute,
	catalog.SourceCheckPending: 6 * time.Hour,
}

// CheckReader is an optional interface of [Sources].
type CheckReader interface {
	// FindPassed returns tip if it has passed its checks. Otherwise it returns why not, with the newest of the former
	// tips between seen and tip that has passed, or else with seen.
	FindPassed(
		ctx context.Context, src Source, seen, tip manifest.Revision, formerTips []string,
	) (manifest.Revision, state.Reason)
}

// ResolvePassed returns the newest revision of a source that has passed its checks, which may be none, and records why
// the tip has not. With skipsChecks that is the tip. It must not run in the decision loop.
func (p *Pipeline) ResolvePassed(
	ctx context.Context, s state.Source, skipsChecks bool,
) (passed manifest.Revision, wait state.CheckWait, _ error) {
	tip, err := p.ResolveTip(ctx, s)
	if err != nil || s.WaitFor == "" {
		return tip, wait, err
	}
	if passed = tip; tip != s.Seen && tip != s.Accepted && !skipsChecks {
		var why state.Reason
		if passed, why, err = p.findPassed(ctx, s, tip); err != nil {
			return manifest.Revision{}, wait, err
		}
		if why.ID != "" {
			wait = nextWait(s.Checks, state.CheckWait{Revision: tip, Reason: why, Since: p.cfg.Now().UTC()})
		}
	}
	return passed, wait, p.Do(ctx, func() error {
		e, _ := p.View().Sources.Get(s.Name)
		if e.Value.Seen != s.Seen || !reflect.DeepEqual(settingsOf(e.Value), settingsOf(s)) {
			return control.ErrConflict
		}
		next := e.Value
		next.Checks = wait
		if passed.Commit == "" { // otherwise its admission decides
			next.Trouble = nil
		}
		if reflect.DeepEqual(*state.ForFormat(&next, p.View().Format), e.Value) {
			return nil
		}
		_, err := p.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{{state.Put(s.Name, e.Version, next)}}})
		return err
	})
}

func (p *Pipeline) findPassed(
	ctx context.Context, s state.Source, tip manifest.Revision,
) (passed manifest.Revision, why state.Reason, _ error) {
	src, err := p.OpenSource(s)
	if err == nil {
		src.Values, err = p.cfg.Secrets.Values(p.View(), s.Name)
	}
	reader, canRead := p.cfg.Sources.(CheckReader)
	if err != nil || !canRead {
		return passed, why, cmp.Or(err, errors.ErrUnsupported)
	}
	passed, why = reader.FindPassed(ctx, src, s.Seen, tip, tipsOf(s.Checks, tip.Ref))
	return passed, why, nil
}

// tipsOf returns the tips that a wait has seen on a ref.
func tipsOf(wait state.CheckWait, ref string) []string {
	if wait.Revision.Ref != ref {
		return nil
	}
	return wait.Tips
}

// nextWait continues a wait with a new result. A problem lasts through a rerun, so that a commit is reported once.
func nextWait(old, next state.CheckWait) state.CheckWait {
	now := next.Since
	isSameCommit := old.Revision == next.Revision
	if isSameCommit && old.Reason.ID == next.Reason.ID {
		next.Since = old.Since
	}
	tip := next.Revision
	former := slices.DeleteFunc(slices.Clone(tipsOf(old, tip.Ref)), func(commit string) bool { return commit == tip.Commit })
	next.Tips = append([]string{tip.Commit}, former[:min(len(former), maxTips-1)]...)
	limit, canBeProblem := problemAfter[next.Reason.ID]
	next.IsProblem = canBeProblem && (isSameCommit && old.IsProblem || !now.Before(next.Since.Add(limit)))
	return next
}

// RunCheckPolls is the controller that polls a source again while its tip waits for checks.
func (p *Pipeline) RunCheckPolls(ctx context.Context, _ control.Leader) error {
	polled := map[string]time.Time{}
	work := periodic.Work{Name: "checks", Interval: periodic.Tick, Log: p}
	return work.Run(ctx, func(_ context.Context, v *state.View) (interval time.Duration, _ error) {
		for name, e := range v.Sources.All() {
			if e.Value.Checks.Reason.ID == "" {
				continue
			}
			interval = minCheckPause
			if time.Since(polled[name]) >= min(p.cfg.Now().Sub(e.Value.Checks.Since)/checkPauseShare, maxCheckPause) {
				polled[name] = time.Now()
				p.cfg.Sources.Trigger(name)
			}
		}
		return interval, nil
	})
}
