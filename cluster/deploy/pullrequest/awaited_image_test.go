package pullrequest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// oneComment is a forge that keeps the last comment.
type oneComment struct {
	silentForge
	body string
}

func (f *oneComment) Comments(context.Context, int) ([]forge.Comment, error) {
	return []forge.Comment{{ID: 1, Body: f.body}}, nil
}

func (f *oneComment) PutComment(_ context.Context, _ int, _ int64, body string) error {
	f.body = body
	return nil
}

func TestPlanWaitsForTheImageOfItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt, comment := newRoundTest(t), &oneComment{}
		p := rt.r.pulls[1]
		p.remote.Updated = time.Now()
		rt.r.client = comment
		rt.r.pulls = map[int]*pull{1: p}
		missing := state.Reason{ID: api.ReasonImageMissing, Cause: state.Cause{Code: "image-awaited"}}
		rt.standing = []plan.Step{{Action: plan.ActReplace, Stack: "a", Warnings: []state.Reason{missing}}}
		rt.expectDryRuns("[a base]")
		const wait = "Waiting for CI's image"
		if all := comment.body + p.Summary; strings.Count(all, wait) != 2 || strings.Contains(all, "Cannot start") {
			t.Errorf("got %q and\n%s", p.Summary, comment.body)
		}
		time.Sleep(defaultInterval)
		rt.expectDryRuns("[a base]")
		time.Sleep(time.Hour)
		rt.expectDryRuns("[a base]")
		time.Sleep(defaultInterval)
		rt.expectDryRuns("[]")

		p = &pull{record: p.record} // a new leader has only the comment
		p.State = forge.Merged
		err := rt.r.publishComment(t.Context(), p, "Deployed")
		if err != nil || strings.Contains(comment.body, wait) || !strings.Contains(comment.body, "1 to replace") {
			t.Errorf("after the merge: %v\n%s", err, comment.body)
		}
	})
}

func TestPreviewWithoutItsImageHasNotFailed(t *testing.T) {
	p := api.Progress{End: api.EndRolledBack, Label: "Waiting for image", Reason: state.Reason{ID: catalog.ImageMissing}}
	if got := resultOf(p); got.check != forge.Pending || got.label != p.Label || strings.Contains(got.why, "not found") {
		t.Errorf("got %+v", got)
	}
}
