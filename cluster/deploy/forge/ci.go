package forge

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file evaluates what CI has reported for a commit. A result is the reason of a [state.CheckWait], or [Success].

// StatusPrefix begins the names of the agent's own commit statuses.
const StatusPrefix = "gitopsd/"

// ciReport is a commit status of any forge, or a check run or a job of GitHub.
type ciReport struct {
	ID                                                    int64
	Name, Context, State, Status, Conclusion, Description string

	Ref          string             // the branch or tag, if the forge names it
	AllowFailure bool               `json:"allow_failure"`
	Suite        struct{ ID int64 } `json:"check_suite"` // the attempts of a run share it
	isRun        bool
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

// ciJob has the reports of one name, newest first.
type ciJob []ciReport

// groupJobs groups reports by name. Those of the followed ref hide those of other refs.
func groupJobs(reports []ciReport, ref string) map[string]ciJob {
	jobs := map[string]ciJob{}
	for _, r := range slices.SortedFunc(slices.Values(reports), func(a, b ciReport) int { return cmp.Compare(b.ID, a.ID) }) {
		if name := cmp.Or(r.Context, r.Name); !strings.HasPrefix(name, StatusPrefix) {
			jobs[name] = append(jobs[name], r)
		}
	}
	for name, job := range jobs {
		if slices.ContainsFunc(job, func(r ciReport) bool { return r.Ref == ref }) {
			jobs[name] = slices.DeleteFunc(job, func(r ciReport) bool { return r.Ref != ref && r.Ref != "" })
		}
	}
	return jobs
}

// result is that of the newest status. The last attempts of all runs count, because each event or workflow adds one.
func (job ciJob) result() (worst string) {
	order := []string{catalog.SourceCheckSkipped, Success, catalog.SourceCheckPending, catalog.SourceCheckFailed}
	for i, r := range job {
		isReplaced := slices.ContainsFunc(job[:i], func(newer ciReport) bool {
			isLaterAttempt := r.Suite.ID != 0 && newer.Suite == r.Suite
			return isLaterAttempt || r.Conclusion == "cancelled" || !r.isRun && !newer.isRun
		})
		if !isReplaced && slices.Index(order, r.result()) > slices.Index(order, worst) {
			worst = r.result()
		}
	}
	return cmp.Or(worst, catalog.SourceCheckMissing)
}

// hasFailedOnce reports whether an attempt has failed in a way that makes the forge skip the jobs after it.
func (job ciJob) hasFailedOnce() bool {
	return slices.ContainsFunc(job, func(r ciReport) bool { return r.result() == catalog.SourceCheckFailed && !r.AllowFailure })
}

// ReadChecks returns why a revision has not passed the named checks, or the zero reason. Its message lacks a subject.
func ReadChecks(ctx context.Context, client Client, rev manifest.Revision, names []string) state.Reason {
	reports, err := readReports(ctx, client, rev.Commit)
	jobs := groupJobs(reports, rev.Ref)
	reason := func(id, format string, args ...any) state.Reason {
		return state.Reason{ID: id, Message: report.CleanLine(fmt.Sprintf(format, args...))}
	}
	nameOf, causeOf := map[string]string{}, map[string]string{} // by result: an awaited check, and any job with a failure
	for _, name := range names {
		nameOf[jobs[name].result()] = name
	}
	for _, name := range slices.Backward(state.Keys(jobs)) {
		if jobs[name].hasFailedOnce() {
			causeOf[jobs[name].result()] = name
		}
	}
	missing, skipped := nameOf[catalog.SourceCheckMissing], nameOf[catalog.SourceCheckSkipped]
	switch {
	case isDenied(err) && missing+skipped != "": // a token that cannot read check runs may still read statuses
		return reason(catalog.SourceCheckUnknown, "has checks that the token cannot read (%v); give it read access to "+
			"commit statuses, and on GitHub to Actions or Checks", err)
	case err != nil && !isDenied(err):
		return reason(catalog.SourceCheckUnknown, "has checks that cannot be read: %v", err)
	case nameOf[catalog.SourceCheckFailed] != "":
		return reason(catalog.SourceCheckFailed, "is not deployed: its check %q has failed", nameOf[catalog.SourceCheckFailed])
	case skipped != "" && causeOf[catalog.SourceCheckFailed] != "":
		return reason(catalog.SourceCheckFailed, "is not deployed: its check %.200q has failed, and %q was skipped",
			causeOf[catalog.SourceCheckFailed], skipped)
	case missing != "":
		return reason(catalog.SourceCheckMissing, "has no check %q yet (it has: %.500s)", missing,
			cmp.Or(strings.Join(state.Keys(jobs), ", "), "none"))
	case nameOf[catalog.SourceCheckPending] != "":
		return reason(catalog.SourceCheckPending, "waits for its check %q", nameOf[catalog.SourceCheckPending])
	case skipped != "" && causeOf[catalog.SourceCheckPending] != "":
		return reason(catalog.SourceCheckPending, "waits for the rerun of its check %.200q", causeOf[catalog.SourceCheckPending])
	case skipped != "":
		return reason(catalog.SourceCheckSkipped, "is not deployed: its check %q was skipped", skipped)
	}
	return state.Reason{}
}
