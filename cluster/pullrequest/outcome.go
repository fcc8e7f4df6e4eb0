package pullrequest

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/explain"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/forge"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// outcomeTimeout is how long the outcome of a merge is followed.
const outcomeTimeout = 14 * 24 * time.Hour

// result is the publishable outcome of one stack.
type result struct {
	stack, check, label, why string
	isFinal                  bool
}

// safeReasons have messages that are derived from the repository and the policy alone.
var safeReasons = []string{
	reconcile.ReasonPolicy, reconcile.ReasonRender, reconcile.ReasonApproval, reconcile.ReasonWindow,
	reconcile.ReasonFirst, reconcile.ReasonBudget, reconcile.ReasonChanges, reconcile.ReasonRevision,
}

var approvalReasons = []string{
	reconcile.ReasonApproval, reconcile.ReasonFirst, reconcile.ReasonRewind, reconcile.ReasonBudget,
	reconcile.ReasonChanges, reconcile.ReasonRenamed, reconcile.ReasonDataHidden, rollout.ReasonPromote,
}

// knownCause matches the fixed phrases in the message of a failed rollout.
var knownCause = regexp.MustCompile(`exit(ed with)? code \d{1,3}\b|out of memory|health ?check|unhealthy|` +
	`did not become healthy|no such image or tag|denied access|\d{1,4} of \d{1,4} measurements failed`)

// publicReason describes a reason without its free text, which may quote the output of a container.
func publicReason(why state.Reason) string {
	if slices.Contains(safeReasons, why.ID) {
		return why.Message
	}
	entry, ok := explain.Of(why.ID)
	if !ok {
		return ""
	}
	if cause := knownCause.FindString(why.Message); cause != "" {
		entry.Title += ": " + cause
	}
	return entry.Title + " [" + why.ID + "]"
}

func resultOf(p api.Progress) result {
	out := result{stack: p.Stack, check: forge.Pending, label: string(p.End), why: publicReason(p.Reason)}
	switch p.End {
	case "":
		out.label, out.why = "Deploying", ""
	case api.EndDeployed, api.EndRemoved, api.EndSuperseded:
		out.check, out.why, out.isFinal = forge.Success, "", true
	case api.EndRolledBack:
		out.check, out.label = forge.Failure, "Rolled back"
	case api.EndSuspended, api.EndPinned:
	default:
		switch {
		case slices.Contains(approvalReasons, p.Reason.ID):
			out.label = "Awaiting approval"
		case p.Reason.ID == reconcile.ReasonWindow, p.Reason.ID == rollout.ReasonHalted:
			out.label = "Waiting"
		default:
			out.check = forge.Failure
		}
	}
	return out
}

// currentResult returns the outcome of the newest revision in a stack.
func currentResult(v *state.View, stack string) result {
	out := resultOf(api.ProgressOf(v, stack))
	if out.check != forge.Failure {
		return out
	}
	for key, e := range v.Services.Below(stack + "/") {
		if svc := e.Value; out.label == "Rolled back" && svc.BadReason.ID != "" && !svc.Along {
			out.why = key + ": " + publicReason(svc.BadReason)
		}
	}
	return out
}

// formatResults sorts the results, worst first, and returns them as a table.
func formatResults(results []result) string {
	order := []string{forge.Failure, forge.Pending, forge.Success}
	slices.SortStableFunc(results, func(a, b result) int {
		return slices.Index(order, a.check) - slices.Index(order, b.check)
	})
	var out strings.Builder
	out.WriteString("| Stack | Outcome | Why |\n|---|---|---|\n")
	for _, r := range results {
		fmt.Fprintf(&out, "| %s | %s %s | %s |\n",
			report.Code(r.stack), checkSigns[r.check], r.label, report.Escape(r.why))
	}
	return out.String()
}

func (r *reviewer) reviewMerged(ctx context.Context, v *state.View, p *pull) error {
	if err := r.removePreview(ctx, p); err != nil {
		return err
	}
	if time.Since(p.MergedAt) < outcomeTimeout {
		results, err := r.mergeResults(ctx, v, p)
		if err != nil {
			return err
		}
		table := formatResults(results)
		p.Check, p.Summary = results[0].check, results[0].label
		err = r.publish(ctx, p, p.MergeCommit, fmt.Sprintf("### %s %s: %s %s\n\n%s",
			checkSigns[p.Check], p.Summary, report.Escape(r.source), shortCommit(p.MergeCommit), table))
		if err != nil || slices.ContainsFunc(results, func(r result) bool { return !r.isFinal }) {
			return err
		}
	}
	p.Final = true
	if err := r.save(ctx, p); err != nil {
		return err
	}
	delete(r.pulls, p.Number)
	return r.trimMerged(ctx)
}

// mergeResults returns at least one result.
func (r *reviewer) mergeResults(ctx context.Context, v *state.View, p *pull) (results []result, err error) {
	e, _ := v.Sources.Get(r.source)
	if src := e.Value; p.Accepted == "" {
		if isSeen, err := r.containsMerge(ctx, p, src.Seen.Commit); !isSeen {
			return []result{resultOf(api.Progress{})}, err
		}
		if isAccepted, err := r.containsMerge(ctx, p, src.Accepted.Commit); !isAccepted {
			return []result{heldResult(src)}, err
		}
		// The last push may not have been planned.
		_, changed, err := r.merge(ctx, v, "", p.MergeCommit)
		if err != nil && !errors.As(err, new(CommitError)) {
			return nil, err
		}
		p.Stacks = slices.Compact(slices.Sorted(slices.Values(append(changed, p.Stacks...))))
		p.Accepted = src.Accepted.Commit
	}
	for _, stack := range p.Stacks {
		one, err := r.stackResult(ctx, v, p, stack)
		if err != nil {
			return nil, err
		}
		results = append(results, one)
	}
	if len(results) == 0 {
		results = []result{{check: forge.Success, label: "Nothing to deploy", isFinal: true}}
	}
	return results, nil
}

// heldResult explains why a source has not accepted its newest revision.
func heldResult(src state.Source) result {
	switch {
	case len(src.Waiting) > 0:
		return resultOf(api.Progress{End: api.EndBlocked, Reason: src.Waiting[0]})
	case src.Trouble != nil:
		return resultOf(api.Progress{End: api.EndFailed, Reason: *src.Trouble})
	}
	return resultOf(api.Progress{})
}

func ownedResult(stack string) result {
	return resultOf(api.Progress{Stack: stack, End: api.EndBlocked, Reason: state.Reason{ID: reconcile.ReasonOwned}})
}

// stackResult returns the outcome of the first rollout that included the merge and was not superseded.
func (r *reviewer) stackResult(ctx context.Context, v *state.View, p *pull, stack string) (result, error) {
	e, exists := v.Stacks.Get(stack)
	if exists && e.Value.Source != r.source {
		return ownedResult(stack), nil
	}
	for _, o := range slices.Backward(e.Value.History) {
		if o.Kind == state.Superseded {
			continue
		}
		if found, err := r.containsMerge(ctx, p, o.Revision.Commit); found || err != nil {
			out := resultOf(api.Progress{Stack: stack, End: api.Ending(o.Kind), Reason: o.Reason})
			out.isFinal = true
			return out, err
		}
	}
	return currentResult(v, stack), nil
}

func (r *reviewer) containsMerge(ctx context.Context, p *pull, commit string) (bool, error) {
	found, known := p.contained[commit]
	if known || commit == "" {
		return found, nil
	}
	if commit == p.MergeCommit || commit == p.Accepted {
		return true, nil
	}
	found, err := r.repos.Contains(ctx, r.source, commit, p.MergeCommit)
	if err != nil {
		return false, err
	}
	if p.contained == nil {
		p.contained = map[string]bool{}
	}
	p.contained[commit] = found
	return found, nil
}
