package pullrequest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/forge"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planLabel allows the current commit of an untrusted pull request to be planned.
const planLabel = "gitopsd-plan"

func (r *reviewer) reviewOpen(ctx context.Context, v *state.View, p *pull) error {
	if err := r.updateTrust(ctx, p); err != nil {
		return err
	}
	planErr := r.updatePlan(ctx, v, p)
	preview, previewErr := r.updatePreview(ctx, p)
	return cmp.Or(r.publish(ctx, p, p.Head, preview), planErr, previewErr)
}

// updateTrust decides whether the head may be planned. Forges do not record which commit a label was
// added to, so a label counts only if it was added after this cluster saw the commit.
func (r *reviewer) updateTrust(ctx context.Context, p *pull) (err error) {
	isNew, isTrusted := p.Head != p.remote.Head, false
	if !isNew && (p.Trusted || p.labelChecked) {
		return nil
	}
	if isNew && !p.remote.Fork {
		if isTrusted = p.Author == r.self; !isTrusted {
			isTrusted, err = r.client.CanWrite(ctx, p.remote.Author)
		}
	}
	var label forge.LabelEvent
	if err == nil && !isTrusted && slices.Contains(p.remote.Labels, planLabel) {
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
	}
	return r.save(ctx, p)
}

func (r *reviewer) updatePlan(ctx context.Context, v *state.View, p *pull) error {
	if !p.Trusted {
		p.withoutPlan(forge.Pending, "Waiting for a maintainer's label.", "To plan this commit, review it and "+
			"add the label "+planLabel+". If the label is there already, remove and add it.")
		return nil
	}
	if p.planKey == r.baseKey(v) {
		return nil
	}
	src, _ := v.Sources.Get(r.source)
	bundle, changed, err := r.merge(ctx, v, src.Value.Seen.Commit, p.Head)
	if why, ok := errors.AsType[CommitError](err); ok {
		p.withoutPlan(forge.Failure, "The commit cannot be planned.", string(why))
		p.planKey = r.baseKey(v)
		return nil
	}
	if err == nil && len(changed) == 0 && p.isPlanned {
		// The base may have moved because of this very merge. Its plan must stay in the comment.
		if isMerged, _ := r.repos.Contains(ctx, r.source, src.Value.Seen.Commit, p.Head); isMerged {
			p.planKey = r.baseKey(v)
			return nil
		}
	}
	var plan api.Preview
	if err == nil {
		plan, err = r.host.Planner.PlanBundle(ctx, bundle)
	}
	if err != nil {
		p.withoutPlan(forge.Pending, "Planning failed and will be retried.", "Run gitopsctl status for the cause.")
		return err
	}
	plan = publicPlan(plan, changed)
	var text strings.Builder
	report.Markdown(&text, plan)
	p.plan, p.planKey, p.isPlanned = text.String(), r.baseKey(v), true
	p.Stacks, p.Check, p.Summary = changed, forge.Success, report.Verdict(plan)
	if plan.Denied() {
		p.Check = forge.Failure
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

func (p *pull) withoutPlan(check, summary, detail string) {
	p.Check, p.Summary, p.isPlanned = check, summary, false
	p.plan = fmt.Sprintf("### %s Plan of %s %s\n\n**%s** %s",
		checkSigns[check], report.Escape(p.Source), shortCommit(p.Head), summary, report.Escape(detail))
}

// publicPlan limits a plan to the stacks that a pull request changes, so that a stack that is broken
// in the base does not fail every check.
func publicPlan(plan api.Preview, changed []string) api.Preview {
	isOther := func(stack string) bool { return stack != "" && !slices.Contains(changed, stack) }
	isOtherProblem := func(p manifest.Problem) bool { return isOther(p.Stack) }
	plan.Steps = slices.DeleteFunc(plan.Steps, func(s reconcile.Step) bool { return isOther(s.Stack) })
	plan.Problems = slices.DeleteFunc(plan.Problems, isOtherProblem)
	plan.Findings = slices.DeleteFunc(plan.Findings, isOtherProblem)
	plan.Data = slices.DeleteFunc(plan.Data, func(d api.DataNote) bool { return isOther(d.Stack) })
	plan.Hardening = slices.DeleteFunc(plan.Hardening, func(h api.Hardening) bool { return isOther(h.Stack) })
	plan.MaskSecrets()
	plan.Summary = api.Summarize(plan.Steps)
	for i, step := range plan.Steps {
		// These may repeat why an earlier revision failed.
		isStanding := step.Action == reconcile.ActWait || strings.HasPrefix(step.Reason.ID, "build.")
		if isStanding && step.Stack != "" {
			plan.Steps[i].Reason.Message = publicReason(step.Reason)
		}
	}
	return plan
}
