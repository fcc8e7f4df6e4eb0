package pullrequest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// outcomeTimeout is how long the outcome of a merge is followed.
const outcomeTimeout = 14 * 24 * time.Hour

// result is the publishable outcome of one stack.
type result struct {
	stack, check, label, why string
	isFinal                  bool
}

// The labels of merges that did not fail, but did not take effect either.
const (
	labelSuperseded = string(api.EndSuperseded)
	labelKept       = "Kept"
)

// labelDown marks a stack whose clients get no answers, during its rollout or soon after it.
const labelDown = "Down"

// sign returns the symbol of a result and its rank, worst first.
func (r result) sign() (sign string, rank int) {
	if r.label == labelSuperseded || r.label == labelKept {
		return "⚠️", 2
	}
	return checkSigns[r.check], map[string]int{forge.Failure: 0, forge.Pending: 1, forge.Success: 3}[r.check]
}

func finalResult(stack, label, why string) result {
	return result{stack: stack, check: forge.Success, label: label, why: why, isFinal: true}
}

// publicReason describes a reason without its free text, which may quote the output of a container.
func publicReason(why state.Reason) string {
	if why.Is(catalog.ClassPublic) {
		return api.ShortCommits(why.Message)
	}
	entry, ok := explain.Of(why.ID)
	if !ok {
		return ""
	}
	if cause := why.Summary(); cause != "" {
		entry.Title += ": " + cause
		if why.ID == catalog.TaskExited || why.ID == catalog.TaskOOM { // the title only repeats it
			entry.Title = cause
		}
	}
	return entry.Title + " [" + why.ID + "]"
}

func resultOf(p api.Progress) result {
	out := result{stack: p.Stack, check: forge.Pending, label: string(p.End), why: publicReason(p.Reason)}
	if p.Label == verdict.LabelAwaitingImage {
		return result{stack: p.Stack, check: forge.Pending, label: p.Label, why: "CI has not pushed it yet."}
	}
	switch p.End {
	case "":
		out.label, out.why = "Deploying", ""
	case api.EndDeployed, api.EndRemoved, api.EndSuperseded:
		out.check, out.why, out.isFinal = forge.Success, "", true
	case api.EndRolledBack:
		out.check, out.label = forge.Failure, "Rolled back"
	case api.EndSuspended, api.EndPinned:
	default:
		switch traits := catalog.Lookup(p.Reason.ID); {
		case traits.EndedBy == catalog.ByApproval:
			out.label = "Awaiting approval"
			if !strings.Contains(out.why, p.Reason.Next) { // it has only names and the commit
				out.why += "; " + p.Reason.Next
			}
		case p.End == api.EndBlocked && traits.Fault == catalog.NoFault:
			out.label = "Waiting"
		default:
			out.check = forge.Failure
		}
	}
	out.label = cmp.Or(p.Label, out.label)
	return out
}

// currentResult returns the outcome of the newest revision in a stack.
func currentResult(v *state.View, verdict api.Verdict) result {
	out := resultOf(verdict.Progress)
	if out.check != forge.Failure {
		if verdict.End == api.EndDeployed {
			out.why = describeSites(v, verdict.Stack)
		}
		return unlessDown(verdict, out)
	}
	if service := verdict.Reason.Cause.Service; service != "" && (verdict.End == api.EndRolledBack || verdict.End == api.EndStalled) {
		out.why = state.ServiceKey(verdict.Stack, service) + ": " + publicReason(verdict.Reason)
	}
	if keep := verdict.Reason.Cause.Keep; keep != "" && verdict.End == api.EndRolledBack {
		out.why += "; " + keep
	}
	if verdict.StillNew != "" {
		out.why += ". Still on the new version: " + verdict.StillNew + " (" + verdict.Versions + ")"
	}
	return out
}

// describeSites lists the last answers of a stack's sites.
func describeSites(v *state.View, stack string) string {
	status, _ := status.OfStack(v, stack)
	var answers []string
	for i, site := range status.Sites {
		isAlsoProxied := i+1 < len(status.Sites) && status.Sites[i+1].URL == site.URL
		if site.Grade != "" && site.Answer != state.AnswerErrors && !isAlsoProxied {
			answers = append(answers, site.Describe())
		}
	}
	return strings.Join(answers, "; ")
}

// formatResults sorts the results, worst first, and returns them as a table.
//
//inplace:ok its callers rely on the new order
func formatResults(results []result) string {
	slices.SortStableFunc(results, func(a, b result) int {
		_, rankA := a.sign()
		_, rankB := b.sign()
		return rankA - rankB
	})
	if len(results) == 1 && results[0].stack == "" { // the heading has its label
		return report.Escape(results[0].why)
	}
	var out strings.Builder
	out.WriteString("| Stack | Outcome | Why |\n|---|---|---|\n")
	for _, r := range results {
		sign, _ := r.sign()
		fmt.Fprintf(&out, "| %s | %s %s | %s |\n", report.Code(r.stack), sign, r.label, report.Escape(r.why))
	}
	return out.String()
}

// formatOutcome sorts the results of a merge, worst first, and returns its section of the comment.
//
//inplace:ok its callers rely on the new order
func formatOutcome(source, commit string, results []result) string {
	table := formatResults(results)
	sign, _ := results[0].sign()
	return fmt.Sprintf("### %s %s: %s %s\n\n%s", sign, results[0].label, report.Escape(source), shortCommit(commit), table)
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
		outcome := formatOutcome(r.source, p.MergeCommit, results)
		p.Check, p.Summary = results[0].check, results[0].label
		err = r.publish(ctx, p, p.MergeCommit, outcome)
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
	src := e.Value
	if p.Accepted == "" {
		if isSeen, err := r.containsMerge(ctx, p, src.Seen.Commit); !isSeen && r.followsTags {
			return []result{{check: forge.Success, label: "Not released yet", why: "The first tag that has this merge deploys it."}}, err
		} else if !isSeen {
			return []result{resultOf(api.Progress{})}, err
		}
		if isAccepted, err := r.containsMerge(ctx, p, src.Accepted.Commit); !isAccepted {
			return []result{heldResult(src)}, err
		}
		if err := r.addMergedStacks(ctx, v, p); err != nil {
			return nil, err
		}
		p.Accepted = src.Accepted.Commit
	}
	for _, stack := range p.Stacks {
		one, err := r.stackResult(ctx, v, p, stack)
		if err != nil {
			return nil, err
		}
		results = append(results, one)
	}
	switch {
	case len(results) > 0:
		return results, nil
	case src.Policy:
		return []result{finalResult("", "In force", "")}, nil
	case p.Settings:
		return []result{finalResult("", "Settings applied", "The merge changes gitops.yaml, but no stack's files.")}, nil
	}
	return []result{finalResult("", "Nothing to deploy", "")}, nil
}

// addMergedStacks records what a merge changes, because its last push may not have been planned. The parent of the
// merge commit is not enough: a rebase adds several commits.
func (r *reviewer) addMergedStacks(ctx context.Context, v *state.View, p *pull) error {
	remote, err := r.client.Get(ctx, p.Number)
	if err != nil && !forge.HasStatus(err, http.StatusNotFound) {
		return err
	}
	_, changed, err := r.merge(ctx, v, "", p.MergeCommit)
	if remote.BaseCommit != "" && !isTransient(err) {
		var before, after *manifest.Bundle
		var proposed []string
		if after, proposed, err = r.merge(ctx, v, remote.BaseCommit, remote.Head); err == nil {
			before, _, err = r.merge(ctx, v, remote.BaseCommit, remote.BaseCommit)
		}
		changed, p.Settings = append(changed, proposed...), err == nil && before.Settings != after.Settings
	}
	if isTransient(err) {
		return err
	}
	if r.followsTags { // the new tag alone changes the stacks that use GITOPS_TAG
		changed = append(changed, releasedStacks(v, r.source)...)
	}
	p.Stacks = slices.Compact(slices.Sorted(slices.Values(append(changed, p.Stacks...))))
	return nil
}

// releasedStacks returns the stacks that the accepted revision of a source deploys, or has yet to deploy.
func releasedStacks(v *state.View, source string) (names []string) {
	src, _ := v.Sources.Get(source)
	for name, e := range v.Stacks.All() {
		s := &e.Value
		if s.Source == source && (s.Outcome.Revision == src.Value.Accepted || s.Wanted.Release != s.Outcome.Release) {
			names = append(names, name)
		}
	}
	return names
}

func isTransient(err error) bool { return err != nil && !errors.As(err, new(CommitError)) }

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
	return resultOf(api.Progress{Stack: stack, End: api.EndBlocked, Reason: state.Reason{ID: catalog.StackOwned}})
}

// stackResult returns the outcome of the first rollout that included the merge and was not superseded. Without one,
// it returns what the stack waits for, or why the merge will never run.
func (r *reviewer) stackResult(ctx context.Context, v *state.View, p *pull, stack string) (result, error) {
	e, exists := v.Stacks.Get(stack)
	if exists && e.Value.Source != r.source {
		return ownedResult(stack), nil
	}
	verdict := api.VerdictIn(v, r.host.Backend, stack)
	all := api.DeploymentsOf(e.Value)
	for i, o := range slices.Backward(all) {
		isDeployed := o.Progress.End == api.EndDeployed
		isRetried := slices.ContainsFunc(all[:i], func(later api.Deployment) bool { return later.Release == o.Release })
		// A failure can still change while it is the newest result, or the stack is about to try the release again.
		isOpen := i == 0 || isRetried || o.Release == e.Value.Wanted.Release
		if o.Progress.End == api.EndSuperseded || !isDeployed && isOpen {
			continue
		}
		found, err := r.containsMerge(ctx, p, o.Revision.Commit)
		if !found && err == nil {
			continue
		}
		out := resultOf(o.Progress)
		out.isFinal = true
		if !isDeployed || err != nil {
			return out, err
		}
		out.why = withLeftOut(keptServices(v, o.Release, stack), verdict, i == 0)
		isWatched := i == 0 && r.leader.Now().Log.Before(o.Ended.Add(answers.AnswerWatch))
		if isWatched { // its first requests may still fail
			out = unlessDown(verdict, out)
			out.isFinal = false
		}
		return r.unlessSuperseded(ctx, v, p, o.Revision.Commit, out)
	}
	out := currentResult(v, verdict)
	switch {
	case e.Value.Unlisted && !e.Value.Removing && e.Value.Wanted.Release != "":
		out = finalResult(stack, labelKept, "It is no longer in Git, but keeps running because pruning is off.")
	case verdict.End == api.EndDeployed:
		out = finalResult(stack, "Already running", "The stack ran this version before the merge.")
	case !out.isFinal:
		return out, nil
	}
	src, _ := v.Sources.Get(r.source)
	return r.unlessSuperseded(ctx, v, p, src.Value.Accepted.Commit, out)
}

func withLeftOut(why string, verdict api.Verdict, isLatest bool) string {
	if !isLatest || verdict.LeftOut == "" {
		return why
	}
	return strings.TrimSpace(why + " Left out: " + verdict.LeftOut + ".")
}

// unlessDown turns a result into a failure while clients cannot reach its stack.
func unlessDown(verdict api.Verdict, out result) result {
	if c := verdict.Failure; c != nil {
		out.check = forge.Failure
		out.label = labelDown
		out.why = c.Subject + ": " + publicReason(c.AsReason())
	}
	return out
}

// unlessSuperseded returns the result of a commit that contains the merge, if the stack is the same in both.
func (r *reviewer) unlessSuperseded(
	ctx context.Context, v *state.View, p *pull, commit string, out result,
) (result, error) {
	changed, known := p.differing[commit]
	if !known && commit != p.MergeCommit {
		var err error
		if _, changed, err = r.merge(ctx, v, p.MergeCommit, commit); isTransient(err) {
			return out, err
		}
		if p.differing == nil {
			p.differing = map[string][]string{}
		}
		p.differing[commit] = changed
	}
	if slices.Contains(changed, out.stack) {
		why := fmt.Sprintf("Commit %.8s changed the stack again before this version was deployed.", commit)
		return finalResult(out.stack, labelSuperseded, why), nil
	}
	return out, nil
}

// keptServices names the services that a release no longer has, but does not prune.
func keptServices(v *state.View, release, stack string) string {
	rel, _ := v.Releases.Get(release)
	var kept []string
	for key := range v.Services.Below(stack + "/") {
		if name := key[len(stack)+1:]; rel.Value.Stack.PruneOff && rel.Value.Services[name] == "" {
			kept = append(kept, name)
		}
	}
	if len(kept) == 0 {
		return ""
	}
	return "Kept, because pruning is off: " + strings.Join(kept, ", ") + "."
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
