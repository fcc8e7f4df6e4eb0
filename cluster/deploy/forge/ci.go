package forge

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reads what CI has reported for a commit. A result is the reason of a [state.CheckWait], or [Success].

// ciReport is a commit status of any forge, or a check run of GitHub.
type ciReport struct {
	ID                                                    int64
	Name, Context, State, Status, Conclusion, Description string
}

func (r ciReport) result() string {
	text := cmp.Or(r.Conclusion, r.State, r.Status)
	if text == "skipped" || r.Description == "Has been skipped" { // older Gitea and Forgejo report that as a success
		return catalog.SourceCheckSkipped
	}
	switch text {
	case Success, "neutral":
		return Success
	case Failure, "failed", "error", "warning", "canceled", "cancelled", "timed_out", "action_required", "stale":
		return catalog.SourceCheckFailed
	}
	return catalog.SourceCheckPending
}

// ciResults has the result of each check, by its name.
type ciResults map[string]string

// add records the newest status of each name. Runs of one name all count, because each event or workflow adds one.
func (results ciResults) add(reports []ciReport, areRuns bool) {
	order := []string{catalog.SourceCheckSkipped, Success, catalog.SourceCheckPending, catalog.SourceCheckFailed}
	for _, r := range slices.SortedFunc(slices.Values(reports), func(a, b ciReport) int { return cmp.Compare(b.ID, a.ID) }) {
		name := cmp.Or(r.Context, r.Name)
		newer, hasNewer := results[name]
		isWorse := slices.Index(order, r.result()) > slices.Index(order, newer)
		if !hasNewer || areRuns && isWorse && r.Conclusion != "cancelled" {
			results[name] = r.result()
		}
	}
}

func (results ciResults) read(ctx context.Context, client Client, commit string) (err error) {
	path := "/commits/" + url.PathEscape(commit)
	var statuses []ciReport
	switch c := client.(type) {
	case *gitlab:
		statuses, err = list[ciReport](ctx, c.transport, c.project+"/repository"+path+"/statuses", "")
	case *gitea:
		statuses, err = list[ciReport](ctx, c.transport, c.repo+path+"/statuses", "page=1&limit=50")
	case *github:
		statuses, err = list[ciReport](ctx, c.transport, c.repo+path+"/statuses", "")
	}
	results.add(statuses, false)
	hub, hasRuns := client.(*github)
	var runs []ciReport
	for page := 0; hasRuns && err == nil && len(runs) == page*pageSize && page < maxPages; page++ {
		var body struct {
			Runs []ciReport `json:"check_runs"`
		}
		err = hub.get(ctx, hub.path("%s/check-runs?per_page=%d&page=%d", path, pageSize, page+1), &body)
		runs = append(runs, body.Runs...)
	}
	results.add(runs, true)
	return err
}

// ReadChecks returns why a commit has not passed the named checks, or the zero reason. Its message lacks a subject.
func ReadChecks(ctx context.Context, client Client, commit string, names []string) state.Reason {
	results := ciResults{}
	err := results.read(ctx, client, commit)
	reason := func(id, format string, args ...any) state.Reason {
		return state.Reason{ID: id, Message: report.CleanLine(fmt.Sprintf(format, args...))}
	}
	nameOf := map[string]string{} // by result
	for _, name := range names {
		nameOf[cmp.Or(results[name], catalog.SourceCheckMissing)] = name
	}
	missing := nameOf[catalog.SourceCheckMissing]
	switch {
	case isDenied(err) && missing != "": // a token that cannot read check runs may still read statuses
		return reason(catalog.SourceCheckUnknown, "has checks that the token cannot read (%v); give it read access to "+
			"commit statuses, and on GitHub to Checks", err)
	case err != nil && !isDenied(err):
		return reason(catalog.SourceCheckUnknown, "has checks that cannot be read: %v", err)
	case nameOf[catalog.SourceCheckFailed] != "":
		return reason(catalog.SourceCheckFailed, "is not deployed: its check %q has failed", nameOf[catalog.SourceCheckFailed])
	case missing != "":
		return reason(catalog.SourceCheckMissing, "has no check %q yet (it has: %.500s)", missing,
			cmp.Or(strings.Join(state.Keys(results), ", "), "none"))
	case nameOf[catalog.SourceCheckPending] != "":
		return reason(catalog.SourceCheckPending, "waits for its check %q", nameOf[catalog.SourceCheckPending])
	case nameOf[catalog.SourceCheckSkipped] != "":
		return reason(catalog.SourceCheckSkipped, "is not deployed: its check %q was skipped", nameOf[catalog.SourceCheckSkipped])
	}
	return state.Reason{}
}
