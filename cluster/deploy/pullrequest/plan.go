package pullrequest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planLabel allows the current commit of an untrusted pull request to be planned.
const planLabel = "gitopsd-plan"

// obsoleteNote follows a plan whose changes have reached the base.
const obsoleteNote = "\nThis plan is from before the base branch got these changes.\n"

// SignatureChecker is an optional interface of [Repositories].
type SignatureChecker interface {
	CheckMergeSignature(ctx context.Context, source, head string) ([]manifest.Problem, error)
}

func (r *reviewer) reviewOpen(ctx context.Context, v *state.View, p *pull) error {
	if err := r.updateTrust(ctx, p); err != nil {
		return err
	}
	planErr := r.updatePlan(ctx, v, p)
	preview, previewErr := r.updatePreview(ctx, p)
	return cmp.Or(r.publish(ctx, p, p.Head, preview), planErr, previewErr)
}

// updateTrust decides whether the head may be planned. A branch in the repository itself may, because pushing it
// needed write access. Forges do not record which commit a label was added to, so the label of a fork counts only
// if it was added after this cluster saw the commit.
func (r *reviewer) updateTrust(ctx context.Context, p *pull) (err error) {
	isNew, isTrusted := p.Head != p.remote.Head, !p.remote.Fork
	if !isNew && (p.Trusted || p.labelChecked) {
		return nil
	}
	var label forge.LabelEvent
	if !isTrusted && slices.Contains(p.remote.Labels, planLabel) {
		label, err = r.client.LastLabeled(ctx, p.Number, planLabel)
	}
	if err == nil && !isNew && label.ID > p.LabelEvent {
		isTrusted, err = r.client.CanWrite(ctx, label.Actor)
	}
	if err != nil {
		return err
	}
	p.Head, p.Trusted, p.LabelEvent, p.labelChecked = p.remote.Head, isTrusted, max(p.LabelEvent, label.ID), true
	if isNew {
		p.Check, p.Summary, p.planKey = forge.Pending, "Planning.", ""
		p.hasNewHead = true
	}
	return r.save(ctx, p)
}

func (r *reviewer) updatePlan(ctx context.Context, v *state.View, p *pull) error {
	if !p.Trusted {
		p.withoutPlan(forge.Pending, "Waiting for a maintainer's label.", "To plan this commit, review it and "+
			"add the label "+planLabel+". If the label is there already, remove and add it.")
		return nil
	}
	hasSameInputs := p.planKey == r.inputsOf(v, p.dependsOn)
	if hasSameInputs && (p.expires.IsZero() || time.Now().Before(p.expires)) {
		return nil
	}
	base := r.base(v).Commit
	plan, stacks, err := r.planMerge(ctx, v, base, p)
	if checker, ok := r.repos.(SignatureChecker); ok && err == nil {
		var problems []manifest.Problem
		problems, err = checker.CheckMergeSignature(ctx, r.source, p.Head)
		plan.Problems = append(problems, plan.Problems...)
	}
	if why, ok := errors.AsType[CommitError](err); ok {
		p.withoutPlan(forge.Failure, "The commit cannot be planned.", string(why))
		p.planKey = r.inputsOf(v, p.dependsOn)
		p.expires = time.Time{}
		return nil
	} else if err != nil {
		if !hasSameInputs { // a failed renewal leaves the check as it is
			p.withoutPlan(forge.Pending, "Planning failed and will be retried.", "Run gitopsctl status for the cause.")
		}
		return err
	}
	// The dry runs read the live state, which may contain this merge by now. The next pass plans on the new base.
	if p.planned == p.Head && r.base(r.leader.View()).Commit != base {
		return nil
	}
	defer func() { p.planKey = r.inputsOf(v, p.dependsOn) }() // for the stacks of the new plan
	p.expires = time.Now().Add(policy.RenewEvery)
	hasSettings := slices.ContainsFunc(plan.Steps, isAboutSettings)
	hasLostChanges := len(stacks) == 0 && !hasSettings && (len(p.Stacks) > 0 || p.hasSettings)
	if hasLostChanges && p.planned == p.Head && p.plannedBase != base {
		// The base may have moved because of this very merge, in any style. The reviewed plan must stay.
		p.plan = strings.TrimSuffix(p.plan, obsoleteNote) + obsoleteNote
		return nil
	}
	var text strings.Builder
	report.Markdown(&text, plan)
	stored := storedValues(v, r.source)
	p.plan, p.planned, p.plannedBase = stored.Redact(text.String()), p.Head, base
	p.Stacks, p.Check, p.Summary = stacks, forge.Success, stored.Redact(report.Headline(plan))
	p.hasSettings = hasSettings
	p.dryRun = plan
	p.Unknown = ""
	if unknown := plan.Unknowns(); len(unknown) > 0 {
		p.Unknown = fmt.Sprintf("%.500s", unknown[0].Message)
		p.expires = time.Now().Add(renewUnknown)
	}
	if strings.HasSuffix(p.Summary, report.AwaitedImageNote) && time.Since(p.remote.Updated) < awaitImageFor {
		p.expires = time.Now().Add(renewAwaited)
	}
	if plan.Denied() {
		p.Check = forge.Failure
		p.expires = time.Now().Add(renewDenial)
	}
	return nil
}

func (r *reviewer) merge(ctx context.Context, v *state.View, base, head string) (*manifest.Bundle, []string, error) {
	values, err := r.host.Secrets.Values(v, r.source)
	if err != nil {
		return nil, nil, err
	}
	return r.repos.Merge(ctx, r.source, base, head, values)
}

// dependsOn reports whether the plan may change when a rollout of a stack succeeds. A step that waits may wait for any.
func (p *pull) dependsOn(stack string) bool {
	isWaiting := slices.ContainsFunc(p.dryRun.Steps, func(s plan.Step) bool { return !s.Changes() })
	return isWaiting || slices.Contains(p.Stacks, stack)
}

func (p *pull) withoutPlan(check, summary, detail string) {
	p.Check, p.Summary, p.planned = check, summary, ""
	p.plan = fmt.Sprintf("### %s Plan of %s %s\n\n**%s** %s",
		checkSigns[check], report.Escape(p.Source), shortCommit(p.Head), summary, report.Escape(detail))
}

// affectedStacks returns the stacks that a merge renders differently or whose steps it changes, as a new setting for
// pruning does. A merge that releases a held revision also causes the changes of that revision.
func affectedStacks(base, merge api.Preview, changed []string) []string {
	releases := isHeld(base) && !isHeld(merge)
	before, after := stepsByStack(base), stepsByStack(merge)
	stacks := slices.Clone(changed)
	for stack, steps := range after {
		isReleased := releases && slices.ContainsFunc(steps, plan.Step.Changes)
		if isReleased || manifest.Hash(steps) != manifest.Hash(before[stack]) {
			stacks = append(stacks, stack)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(stacks)))
}

// isHeld reports whether a revision as a whole waits or fails.
func isHeld(preview api.Preview) bool {
	isFatal := func(p manifest.Problem) bool { return p.Stack == "" && p.Severity == manifest.Error }
	return slices.ContainsFunc(preview.Problems, isFatal) ||
		slices.ContainsFunc(preview.Steps, func(s plan.Step) bool { return s.Stack == "" && !s.Changes() })
}

// isAboutSettings reports whether a step changes the settings of a source, or the policy.
func isAboutSettings(s plan.Step) bool { return s.Stack == "" && s.Action == plan.ActUpdate }

// stepsByStack groups the steps without what differs between two dry runs of the same change.
func stepsByStack(preview api.Preview) map[string][]plan.Step {
	out := map[string][]plan.Step{}
	for _, s := range preview.Steps {
		s.Places, s.Fields, s.Warnings = nil, nil, nil
		s.Images = nil
		s.LastDown = 0
		s.Revision = manifest.Revision{}
		if !s.Changes() {
			s.Reason = s.Reason.Restate("")
		}
		if s.Stack != "" {
			out[s.Stack] = append(out[s.Stack], s)
		}
	}
	return out
}

// minHiddenValue is the length from which a stored value is hidden. A shorter one, such as true or a port, would also hide
// what a reviewer needs to see.
const minHiddenValue = 8

// storedValues hides the plain variables of a source. They are kept out of Git, so its readers may not know them.
func storedValues(v *state.View, source string) (r manifest.Redactor) {
	for _, e := range state.VariableListings.All(v) {
		for _, variable := range e.Value.Variables {
			if e.Value.Source == source && len(variable.Value) >= minHiddenValue {
				r.Add(variable.Value)
				r.Add(report.Escape(variable.Value))
			}
		}
	}
	return r
}

// revisionFlag matches the end of an approval that names a commit.
var revisionFlag = regexp.MustCompile(" --revision [0-9a-f]+`")

// publicPlan limits a plan to the stacks that a pull request affects, so that a stack that is broken in the base does
// not fail every check. It also omits what is the same in the base: data that is left behind, unset variables, unused
// files, the default restrictions of services that exist, and for an image update all findings and notices.
func publicPlan(base, preview api.Preview, stacks []string) api.Preview {
	isOther := func(stack string) bool { return stack != "" && !slices.Contains(stacks, stack) }
	isOtherProblem := func(p manifest.Problem) bool { return isOther(p.Stack) }
	preview.Steps = slices.DeleteFunc(slices.Clone(preview.Steps), func(s plan.Step) bool {
		isSame := func(b plan.Step) bool { return isAboutSettings(b) && slices.Equal(b.Fields, s.Fields) }
		return isOther(s.Stack) || isAboutSettings(s) && slices.ContainsFunc(base.Steps, isSame)
	})
	preview.Problems = slices.DeleteFunc(slices.Clone(preview.Problems), func(p manifest.Problem) bool {
		isSame := func(b manifest.Problem) bool { b.Line = p.Line; return b == p }
		isSaidOnce := p.Rule == api.RuleVariableUnset || p.Rule == api.RuleUnused
		isStanding := isSaidOnce && p.Severity != manifest.Error && slices.ContainsFunc(base.Problems, isSame)
		return isOther(p.Stack) || isStanding
	})
	preview.Known = slices.DeleteFunc(slices.Clone(preview.Known), func(p manifest.Problem) bool {
		return p.Rule == api.RuleUnused
	})
	preview.Findings = slices.DeleteFunc(slices.Clone(preview.Findings), isOtherProblem)
	preview.Data = slices.DeleteFunc(slices.Clone(preview.Data), func(d api.DataNote) bool {
		return isOther(d.Stack) || !d.StartsEmpty() && slices.Contains(base.Data, d)
	})
	preview.Hardening = slices.DeleteFunc(slices.Clone(preview.Hardening), func(h api.Hardening) bool {
		return isOther(h.Stack) || !slices.ContainsFunc(preview.Steps, func(s plan.Step) bool {
			return s.Action == plan.ActCreate && s.Stack == h.Stack && s.Service == h.Service
		})
	})
	preview.Compose = slices.DeleteFunc(slices.Clone(preview.Compose), isOther)
	preview.Charts = slices.DeleteFunc(slices.Clone(preview.Charts), func(c api.ChartChange) bool { return isOther(c.Stack) })
	preview.Checkpoints = slices.DeleteFunc(slices.Clone(preview.Checkpoints), func(note string) bool {
		return slices.Contains(base.Checkpoints, note)
	})
	preview.MaskSecrets()
	preview.Summary = api.Summarize(preview.Steps)
	if report.IsImageUpdate(preview) {
		isRepeated := func(p manifest.Problem) bool {
			isNotice := p.Severity == manifest.Notice && p.Rule != manifest.RuleStoreUnread // that is an unknown
			return isNotice && slices.Contains(base.Problems, p) || slices.Contains(base.Findings, p)
		}
		preview.Problems = slices.DeleteFunc(preview.Problems, isRepeated)
		preview.Findings = slices.DeleteFunc(preview.Findings, isRepeated)
	}
	for i, step := range preview.Steps {
		// These may repeat why an earlier revision failed.
		isStanding := step.Action == plan.ActWait || step.Reason.Is(catalog.ClassStanding)
		if isStanding && step.Stack != "" && !step.Reason.Is(catalog.ClassHold) {
			preview.Steps[i].Reason = step.Reason.Restate("%s", publicReason(step.Reason))
		}
		why := &preview.Steps[i].Reason // the merge will have another commit
		why.Message = revisionFlag.ReplaceAllString(why.Message, "`")
		why.Next = revisionFlag.ReplaceAllString(why.Next, "`")
	}
	return preview
}
