package imagepolicy

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// A failed scan is repeated after gateRetry while a task waits for it, and otherwise after scheduleRetry.
	gateRetry     = 10 * time.Second
	scheduleRetry = 15 * time.Minute
	storeTimeout  = 5 * time.Second
)

// scan returns a current result for an image, from any node or from a new scan on this one.
func (g *gate) scan(ctx context.Context, rule *policy.ScanRule, t target, retry time.Duration) result {
	latest := func() result {
		r := latestResult(g.View(), rule, t, g.ID)
		if stored, ok := g.scans.Load(t.name()); ok {
			if own := stored.(result); own.Settings == settingsOf(rule) && own.Tried.After(r.Tried) {
				return own
			}
		}
		return r
	}
	if r := latest(); !r.isDue(rule, g.Now().Wall, retry) {
		return r
	}
	select {
	case g.scanning <- struct{}{}:
		defer func() { <-g.scanning }()
	case <-ctx.Done():
		return result{Error: ctx.Err().Error()}
	}
	r := latest()
	if !r.isDue(rule, g.Now().Wall, retry) {
		return r
	}
	findings, err := g.runScanner(ctx, rule, t)
	if ctx.Err() != nil {
		return result{Error: ctx.Err().Error()}
	}
	now := g.Now().Wall.UTC()
	r.Settings, r.Tried = settingsOf(rule), now
	if err != nil {
		r.Error = oneLine(err.Error(), maxCause)
	} else {
		r.Error, r.Scanned = "", now
		r.Findings, r.Omitted = findings[:min(len(findings), maxFindings)], max(0, len(findings)-maxFindings)
	}
	g.scans.Store(t.name(), r)
	if err := g.storeResult(ctx, t.name(), r); err != nil {
		g.Logger.Warn("failed to store a scan result; retrying", "image", t.Ref, "err", err)
	}
	return r
}

func (g *gate) storeResult(ctx context.Context, name string, r result) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return control.ProposeAll(ctx, g, "node/"+g.ID, []state.Item{{results.OnNode(g.ID).Set(name, r)}})
}

// scanDue scans the running images that this node is responsible for, and tidies its results.
func (g *gate) scanDue(ctx context.Context, v *state.View) error {
	rule, own, running := g.rules().Scan, results.OnNode(g.ID), map[string]bool{}
	if rule != nil {
		for _, use := range runningImages(v) {
			if !running[use.name()] && use.scanner == g.ID {
				g.scan(runtime.PullAs(ctx, team.ScopeOfStack(v, use.stack)), rule, use.target, scheduleRetry)
			}
			running[use.name()] = true
		}
	}
	isObsolete := func(name string, r result) bool {
		return rule == nil || !running[name] && g.Now().Wall.Sub(r.Tried) > rule.Interval.Std()
	}
	for key, value := range g.scans.Range {
		name, r := key.(string), value.(result)
		if stored, _ := own.Get(g.View(), name); isObsolete(name, r) {
			g.scans.Delete(name)
		} else if stored.Value.Tried.Before(r.Tried) {
			if err := g.storeResult(ctx, name, r); err != nil {
				return err
			}
		}
	}
	var items []state.Item
	for name, e := range own.All(g.View()) {
		if isObsolete(name, e.Value) {
			items = append(items, state.Item{own.Delete(name, e.Version)})
		}
	}
	return control.ProposeAll(ctx, g, "node/"+g.ID, items)
}
