package admission

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports on the policy that is in force.

// policyFiles holds [policy.Engine.Files] of the active policy under the empty name.
const policyFiles state.Records[string] = "policy-files"

func init() { state.Declare(policyFiles) }

// exemptionWarning is how long before its end an exemption is announced.
const exemptionWarning = 14 * 24 * time.Hour

// maxAnnounced limits the loosened settings that one event names.
const maxAnnounced = 8

// publishTime is how long an edited policy directory may take to come into force.
const publishTime = 15 * time.Second

// PolicyVersion returns a text that changes with the policy.
func PolicyVersion(v *state.View) string {
	source, _ := PolicySource(v)
	files, _ := policyFiles.Get(v, "")
	return source.PolicyHash + files.Value
}

// publishPolicyFiles keeps [policyFiles] equal to the active policy, and adds each change to the audit trail. A change
// that loosens something gets a second event, which destinations receive.
func (p *Pipeline) publishPolicyFiles(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil || engine == p.filesOf {
		return nil
	}
	stored, _ := policyFiles.Get(v, "")
	if stored.Value == engine.Files() {
		p.filesOf = engine
		return nil
	}
	source, hasSource := PolicySource(v)
	event := state.Event{
		Time: p.cfg.Now().UTC(), Kind: state.EventPolicy, Actor: "policy", Source: source.Name, Revision: source.Accepted,
		Reason: state.Reason{ID: ReasonNewPolicy, Message: "the policy directory of " + v.NodeName(p.cfg.ID) + " is in force"},
	}
	switch {
	case hasSource:
		event.Reason.Message = fmt.Sprintf("%s of source %s is in force", source.Accepted, source.Name)
	case engine.Files() == "":
		event.Reason.Message = "the default policy is in force"
	}
	item := state.Item{policyFiles.Set("", engine.Files()), state.Set(state.EventKey(p.Now().Log, 0), event)}
	if lifted := p.liftedSince(ctx, stored.Value, engine); len(lifted) > 0 {
		if more := len(lifted) - maxAnnounced; more > 0 {
			lifted = append(lifted[:maxAnnounced], fmt.Sprintf("And %d more", more))
		}
		message := event.Reason.Message + ". " + strings.Join(lifted, ". ") + "."
		event.Reason = state.Reason{ID: api.ReasonPolicyLoosened, Message: fmt.Sprintf("%.2000s", message)}
		item = append(item, state.Set(state.EventKey(p.Now().Log, 1), event))
	}
	if err := control.ProposeAll(ctx, p.Leader, "leader", []state.Item{item}); err != nil {
		return err
	}
	p.filesOf = engine
	return nil
}

// liftedSince describes what a policy loosens of the one with the given [policy.Engine.Files].
func (p *Pipeline) liftedSince(ctx context.Context, files string, next *policy.Engine) []string {
	earlier := p.filesOf
	if earlier == nil && files == "" {
		earlier, _ = next.With(ctx, policy.Source{}) // nil if the term has ended
	}
	if earlier == nil {
		return []string{"It may allow more than the earlier policy, which this leader never had"}
	}
	return earlier.LiftedBy(next, stackSources(p.View()))
}

// Describe returns the policy that is in force on this node.
func (rv *Reviewer) Describe() (api.PolicyInfo, error) {
	engine, err := rv.activePolicy()
	if err != nil {
		return api.PolicyInfo{}, api.Conflictf("%v", err)
	}
	source, _ := PolicySource(rv.View())
	return api.PolicyInfo{Overview: engine.Overview(), Source: source.Name, Revision: source.Accepted}, nil
}

// Notices announces the exemptions that end soon. It reports rollbacks to denied versions, missing images of scheduled
// jobs, and a policy directory that is not the one in force.
func (rv *Reviewer) Notices(v *state.View) []api.Notice {
	notices := append(rollbackNotices(v), jobImageNotices(v)...)
	now := rv.cfg.Now()
	for name, e := range v.Stacks.All() {
		until := e.Value.Wanted.Verdict.Until
		if !until.After(now) || until.After(now.Add(exemptionWarning)) || api.IsPreviewSource(e.Value.Source) {
			continue
		}
		lastDay := until.Add(-time.Second).UTC().Format(time.DateOnly)
		message := fmt.Sprintf("the exemption of %s from %s ends after %s; the stack then keeps running, but can start nothing new",
			name, exemptedRule(&e.Value.Wanted), lastDay)
		notices = append(notices, api.Notice{
			Stack: name, Reason: state.Reason{ID: catalog.PolicyExemptionEnds, Message: message},
			Action: "change the stack, or extend until in " + policy.ExemptionsFile,
		})
	}
	inForce, isPublished := policyFiles.Get(v, "")
	isSettled := now.Sub(time.Unix(rv.localSince.Load(), 0)) > publishTime
	if local := rv.LocalPolicy(); isPublished && isSettled && local != nil && local.Files() != inForce.Value && rv.needsOwnFiles(v) {
		node := v.NodeName(rv.cfg.ID)
		notices = append(notices, api.Notice{
			Node: node, Action: "give every server the same files, or use `gitopsctl source add --policy`",
			Reason: state.Reason{
				ID: catalog.PolicyDiffers, Message: "the policy directory of " + node + " differs from the leader's, which is in force",
			},
		})
	}
	return notices
}

// needsOwnFiles reports whether the policy directory of this node is meant to be in force, or would be if it led.
func (rv *Reviewer) needsOwnFiles(v *state.View) bool {
	hasFiles := rv.LocalPolicy().Files() != ""
	if _, hasSource := PolicySource(v); hasSource {
		return hasFiles && rv.cfg.OwnPolicy
	}
	node, _ := v.Nodes.Get(rv.cfg.ID)
	return hasFiles || node.Value.Role == state.RoleServer
}

// exemptedRule names the rule whose exemption ends with a stack's verdict. It reads the stored findings, because only
// the leader has the policy source.
func exemptedRule(wanted *state.Wanted) string {
	var rules []string
	for _, p := range wanted.Problems {
		isExempted := p.Severity == manifest.Notice && strings.Contains(p.Rule, "/") // the rules of policy are SET/NAME
		if isExempted && !slices.Contains(rules, p.Rule) {
			rules = append(rules, p.Rule)
		}
	}
	switch len(rules) {
	case 0: // the stored findings are limited
		return "a rule"
	case 1:
		return rules[0]
	}
	return "one of " + state.ListSome(rules)
}

// Metrics reports when the first exemption of each stack ends.
func (rv *Reviewer) Metrics(emit api.Emit) {
	for name, e := range rv.View().Stacks.All() {
		if until := e.Value.Wanted.Verdict.Until; !until.IsZero() {
			emit(api.MetricExemptionExpiry, float64(until.Unix()), name)
		}
	}
}
