package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the concerns of a stack as a whole.

// stackReport collects the concerns of one stack.
type stackReport struct {
	*status.StackStatus
	out      []Concern
	stated   []state.Reason // those that have a concern
	ofSource []state.Reason
}

// reasonRules turn each reason of a stack that is not ready into a concern. The first rule that applies decides.
var reasonRules = []struct {
	name    string
	applies func(*stackReport, state.Reason) bool
	report  func(*stackReport, state.Reason)
}{
	{"rejected revision", (*stackReport).rejects, (*stackReport).addError},
	{"absent node", hasID(catalog.StackNodeAbsent), (*stackReport).addAbsentNode},
	{"rollback in progress", hasID(catalog.RolloutRollingBack), (*stackReport).addRollback},
	{"stall", (*stackReport).isStall, (*stackReport).addStall},
	{"rollback", (*stackReport).isRollback, (*stackReport).addRollback},
	{"earlier rollback", (*stackReport).isUndoneEarlier, (*stackReport).addEarlierRollback},
	{"unapplied network settings", hasID(catalog.NetworkKept), (*stackReport).addDifference},
	{"anything else", (*stackReport).isUnstated, (*stackReport).addNote},
}

// rulesOfConcerns are the warnings of a stack that also concern those who did not read its plan.
var rulesOfConcerns = []string{
	manifest.RuleExposed, manifest.RuleClosed, manifest.RuleSecretPending, manifest.RuleDataUnseen,
	catalog.SiteInvalidRule,
}

func stackConcerns(s *status.StackStatus, sources []Source) []Concern {
	r := stackReport{StackStatus: s}
	for _, svc := range s.Services {
		svc.Stack = s.Name // evidence that a program has assembled may lack it
		if c, ok := serviceConcern(s, &svc); ok {
			r.out = append(r.out, c)
			r.stated = append(r.stated, svc.Reason)
		} else if svc.HasJustFailed && s.Outcome.Kind == "" {
			r.addServiceRollback(&svc)
		}
	}
	r.out = append(r.out, siteConcerns(s)...)
	for _, p := range s.Problems {
		if slices.Contains(rulesOfConcerns, p.Rule) {
			if p.Rule == catalog.SiteInvalidRule { // the others name their service
				p.Message = Location(p) + ": " + p.Message
			}
			r.out = append(r.out, newStackConcern(ConcernFeature, s.Name, SeverityWarning, state.Reason{ID: p.Rule, Message: p.Message}))
		}
	}
	if s.Ready {
		isKept := func(why state.Reason) bool { return why.ID == catalog.ReasonPrune }
		if i := slices.IndexFunc(s.Reasons, isKept); i >= 0 { // Git no longer has it, or one of its services
			r.out = append(r.out, newStackConcern(ConcernDeployment, s.Name, SeverityInfo, s.Reasons[i]))
		}
		return r.out
	}
	if i := slices.IndexFunc(sources, func(o Source) bool { return o.Name == s.Source }); i >= 0 {
		r.ofSource = slices.Clip(sources[i].revisionWaits())
		if sources[i].Trouble != nil {
			r.ofSource = append(r.ofSource, *sources[i].Trouble)
		}
	}
	r.addReasons()
	addHints(r.out, s.Problems)
	if r.isRejected() {
		return mergeFindings(r.out)
	}
	return r.out
}

func (r *stackReport) addReasons() {
	for _, why := range r.Reasons {
		for _, rule := range reasonRules {
			if rule.applies(r, why) {
				rule.report(r, why)
				break
			}
		}
	}
	switch { // these states fail `status` even if no reason explains them
	case slices.ContainsFunc(r.out, isError):
	case r.Outcome.Kind == state.Stalled:
		r.addError(cmp.Or(r.Outcome.Reason, state.Reason{ID: catalog.RolloutPaused, Message: "the rollout is stalled"}))
	case r.isRejected(), r.Health == status.Missing:
		r.addError(state.Reason{ID: catalog.StackMissing, Message: "it is not deployed"})
	}
}

func hasID(id string) func(*stackReport, state.Reason) bool {
	return func(_ *stackReport, why state.Reason) bool { return why.ID == id }
}

func (r *stackReport) isRejected() bool {
	return r.Sync == status.Blocked || r.Sync == status.Failed
}

func (r *stackReport) rejects(why state.Reason) bool {
	return r.isRejected() && (why.ID == r.Reasons[0].ID || why.Is(catalog.ClassHold) || slices.Contains(r.ofSource, why))
}

func (r *stackReport) isStall(why state.Reason) bool {
	return r.Outcome.Kind == state.Stalled && why == r.Outcome.Reason
}

func (r *stackReport) isRollback(why state.Reason) bool {
	isUndone := r.Outcome.Kind == state.RolledBack || r.Outcome.Kind == state.Aborted
	return isUndone && r.Outcome.Reason.ID != "" && why.Repeats(r.Outcome.Reason) || why.ID == catalog.RolloutRolledback
}

func (r *stackReport) isUndoneEarlier(why state.Reason) bool {
	svc := findService(r.StackStatus, why.Cause.Service)
	return svc.IsUndoneEarlier && svc.Bad.Commit != "" && svc.Health == status.Healthy
}

func (r *stackReport) isUnstated(why state.Reason) bool {
	return !slices.ContainsFunc(r.stated, func(o state.Reason) bool { return o.ID == why.ID && (why.Repeats(o) || o.Repeats(why)) })
}

func (r *stackReport) add(kind ConcernKind, severity Severity, title string, why state.Reason) *Concern {
	c := newStackConcern(kind, r.Name, severity, why)
	c.Title = title
	c.Inherited = slices.Contains(r.ofSource, why)
	c.Task = why.Task(r.Name)
	c.awaitsStack = converge.OfStack(why)
	c.isDependent = c.awaitsStack
	if why.ID == catalog.PolicyDenied {
		c.Action = adviseOnDenial(why, r.Problems)
	}
	if kind == ConcernRollback || why == r.Outcome.Reason {
		c.Since = r.Outcome.Ended
	}
	r.out = append(r.out, c)
	r.stated = append(r.stated, why)
	return &r.out[len(r.out)-1]
}

func (r *stackReport) addNote(why state.Reason) { r.add(ConcernDeployment, SeverityInfo, "", why) }

func (r *stackReport) addDifference(why state.Reason) { r.add(ConcernDrift, SeverityWarning, "", why) }

func (r *stackReport) addError(why state.Reason) {
	headline := "is not deployed"
	if r.isRejected() {
		headline = endings[Ending(r.Sync)].headline
	} else if r.Outcome.Kind == state.Stalled {
		headline = endings[EndStalled].headline
	}
	r.add(ConcernDeployment, SeverityError, r.Name+" "+headline, why)
}

func (r *stackReport) addAbsentNode(why state.Reason) {
	if r.addError(why); r.Health != status.Missing { // it keeps its release
		r.out[len(r.out)-1].Severity = SeverityWarning
	}
}

// addStall leaves the current cause to a failing service, but only the outcome may say how to continue.
func (r *stackReport) addStall(why state.Reason) {
	isStated := slices.ContainsFunc(r.stated, func(o state.Reason) bool { return o.ID == why.ID })
	at := indexOfOutage(r.out, state.ServiceKey(r.Name, why.Cause.Service))
	if at < 0 || plan.AwaitsData(why) && !isStated {
		r.addError(why)
	} else if !isStated || r.out[at].Reason != why.ID || why.Cause.Code == migration.CauseMigrated {
		_, r.out[at].Next = SplitReason(why)
		r.out[at].hasOutcomeAdvice = r.out[at].Next != ""
	}
}

func (r *stackReport) addRollback(why state.Reason) {
	if slices.ContainsFunc(r.out, func(c Concern) bool { return c.Kind == ConcernRollback && c.Subject == r.Name }) {
		return
	}
	c := r.add(ConcernRollback, SeverityWarning, r.Name+" "+endings[EndRolledBack].headline, why)
	c.Hint = describeStillNew(r.Name, state.ListSome(r.StillNew), VersionsOf(r.StackStatus))
	if LabelOf(r.StackStatus) == LabelPartlyRolledBack {
		c.Title = r.Name + " " + headlinePartlyRolledBack
	}
	if r.Outcome.Kind == "" {
		c.Title = r.Name + " is being rolled back"
	}
	if why.ID == catalog.RolloutRollingBack || r.Outcome.Trigger.IsValue() { // no commit corrects a stored value
		c.Severity = SeverityError
	}
}

// addServiceRollback reports a failed service before its deployment ends. The outcome is sent instead, unless a canary
// delays that.
func (r *stackReport) addServiceRollback(svc *status.ServiceStatus) {
	key := state.ServiceKey(r.Name, svc.Name)
	c := newStackConcern(ConcernRollback, key, SeverityWarning, svc.Reason)
	isWaiting := func(other status.ServiceStatus) bool {
		return other.Canary.ID != "" || other.Reason.Is(catalog.ClassStep)
	}
	hasFailedItself := svc.Reason.ID != catalog.RolloutAborted
	if hasFailedItself && svc.Step == state.StepDone && slices.ContainsFunc(r.Services, isWaiting) {
		c.Kind = ConcernDeployment
		c.Reason = catalog.ServiceRolledBack
		c.Severity = SeverityError
	}
	c.Title = key + " " + endings[EndRolledBack].headline
	c.Task = svc.Reason.Task(r.Name)
	c.Action = "push a fix, or run `gitopsctl rollback " + r.Name + "` to return the whole stack"
	r.out = append(r.out, c)
	r.stated = append(r.stated, svc.Reason)
}

func (r *stackReport) addEarlierRollback(why state.Reason) {
	key := state.ServiceKey(r.Name, why.Cause.Service)
	c := newStackConcern(ConcernRollback, key, SeverityWarning, findService(r.StackStatus, why.Cause.Service).Reason)
	c.Title = key + " is still rolled back"
	c.Task = why.Task(r.Name)
	c.Action = "push a fix, or run `gitopsctl retry " + key + "` if the commit is right"
	r.out = append(r.out, c)
}

// findService returns an empty status if the stack has no such service.
func findService(s *status.StackStatus, name string) *status.ServiceStatus {
	if i := slices.IndexFunc(s.Services, func(svc status.ServiceStatus) bool { return svc.Name == name }); i >= 0 {
		return &s.Services[i]
	}
	return &status.ServiceStatus{}
}

// adviseOnDenial names the rule of the finding behind a policy denial.
func adviseOnDenial(why state.Reason, findings []manifest.Problem) string {
	rule := why.ID
	isCause := func(p manifest.Problem) bool { return why.Repeats(state.Reason{ID: why.ID, Message: p.String()}) }
	if at := slices.IndexFunc(findings, isCause); at >= 0 {
		rule = findings[at].Rule
	}
	return "run `gitopsctl explain " + rule + "` for the fix or an exemption"
}

// mergeFindings replaces the concerns that keep a stack's revision from being deployed with one that lists them.
func mergeFindings(all []Concern) (out []Concern) {
	at := -1
	for _, c := range all {
		isFinding := c.Kind == ConcernDeployment && c.Severity == SeverityError && !c.Inherited
		if !isFinding || at < 0 {
			if isFinding {
				at = len(out)
			}
			out = append(out, c)
			continue
		}
		first := &out[at]
		if first.Findings == nil {
			described := first.Described()
			first.Findings = []string{described.Cause}
			first.Next = described.Next
		}
		c = c.Described()
		first.Findings = append(first.Findings, clip.Marked(c.Cause, maxMessage))
		first.Cause = state.Count(len(first.Findings), "finding")
		first.Next = joinAdvice(first.Next, c.Next)
		first.Message += "; " + strings.TrimPrefix(c.Message, c.Subject+": ")
	}
	return out
}

// indexOfOutage finds the error of a service, or else the first one of any. It returns -1 if there is none.
func indexOfOutage(all []Concern, service string) int {
	if i := slices.IndexFunc(all, func(c Concern) bool { return c.Subject == service && isError(c) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(all, isError)
}

// addHints points from the failures of a stack's tasks to its unset variables, which programs rarely name.
func addHints(concerns []Concern, problems []manifest.Problem) {
	at := slices.IndexFunc(problems, func(p manifest.Problem) bool { return p.Rule == RuleVariableUnset })
	for i := range concerns {
		if c := &concerns[i]; at >= 0 && (c.IsCrash() || c.Task != "" && !c.IsWaiting() && !c.isDependent) {
			what, _ := SplitAdvice(problems[at].Message)
			c.Hint = what + " (" + Location(problems[at]) + ")"
		}
	}
}

// Location returns the file and line of a problem, or else its stack.
func Location(p manifest.Problem) string {
	if p.File != "" && p.Line > 0 {
		return fmt.Sprintf("%s:%d", p.File, p.Line)
	}
	return cmp.Or(p.File, p.Stack)
}
