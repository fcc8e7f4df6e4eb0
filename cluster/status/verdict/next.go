package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file connects a failure to the update behind it, and chooses the next step.

// StepKind is a command that can follow a failure.
type StepKind string

// The kinds of steps.
const (
	StepRetry        StepKind = "retry"
	StepAccept       StepKind = "accept" // check --accept
	StepRollback     StepKind = "rollback"
	StepRollbackData StepKind = "rollback-with-data"

	// Clients get no button for these.
	stepAbort           StepKind = "abort"
	stepRollbackPartial StepKind = "rollback-partial"
)

// Step is a command that a concern advises.
type Step struct {
	Kind     StepKind `json:"kind"`
	Stack    string   `json:"stack"`
	Service  string   `json:"service,omitempty"`
	Revision string   `json:"revision,omitempty"`
	// ThenRetry is set if the stack was rolled back for the answer that the step accepts.
	ThenRetry bool `json:"thenRetry,omitempty"`
	// Deployment makes the operation fail once the stack has a newer one.
	Deployment string `json:"deployment"`
}

// DeploymentID identifies an attempt to deploy a release.
func DeploymentID(o *state.Outcome) string {
	return manifest.Hash([]any{o.Revision, o.Release, o.Kind})[:12]
}

func (s Step) command() string {
	target := strings.TrimSuffix(s.Stack+"/"+s.Service, "/") + strings.TrimSuffix(fmt.Sprintf(" %.8s", s.Revision), " ")
	switch s.Kind {
	case StepAccept:
		return "`gitopsctl check " + target + " --accept`"
	case StepRollbackData:
		return "`gitopsctl rollback " + target + " --with-data`"
	case stepRollbackPartial:
		return "`gitopsctl rollback " + target + " --with-data --partial`"
	}
	return "`gitopsctl " + string(s.Kind) + " " + target + "`"
}

// failure is a failed update, as the rules see it.
type failure struct {
	status.Update
	stack *status.StackStatus
}

// loggedService returns the service whose log shows the failure, which may be a joined one.
func (f failure) loggedService() string {
	return cmp.Or(findService(f.stack, f.Service).Reason.Cause.Container, f.Service)
}

// stepRules choose the next step after a failed update. The first that applies decides. If none does, the failure's
// reason has the step.
var stepRules = []struct {
	name    string
	applies func(failure) bool
	advise  func(failure) string
}{
	{"its data is being worked on", failure.isHeld, func(f failure) string {
		return "wait for the operation that has stopped it; see `gitopsctl volume operations " + f.stack.Name + "`"
	}},
	{"a new value has failed", func(f failure) bool { return f.stack.Outcome.Trigger.IsValue() && !f.isKeptForData() }, nil},
	{"tasks lack a value", func(f failure) bool { return f.stack.ValuesRollback != "" }, failure.adviseOnValues},
	{"only the image's check fails", failure.servesUnchecked, func(failure) string {
		return "if the program works, set `healthcheck: {disable: true}`; otherwise wait, or push a fix"
	}},
	{"still migrating", func(f failure) bool { return f.Phase == status.UpdateMigrating }, func(f failure) string {
		return fmt.Sprintf("wait, because it may still be migrating; if `gitopsctl logs %s/%s` shows that it fails, %s",
			f.stack.Name, f.loggedService(), f.wayBack())
	}},
	{"it may yet go back by itself", func(f failure) bool { return f.stack.Outcome.Kind == "" }, nil},
	{"crashed after its deployment", func(f failure) bool { return f.Phase == status.UpdateCrashed }, func(f failure) string {
		return "if it keeps crashing, push a fix, or " + f.wayBack() // it may have been a single kill
	}},
	{"a job has failed", func(f failure) bool { return f.needsData() && f.failedJob() != "" }, func(f failure) string {
		return fmt.Sprintf("see `gitopsctl job logs %s/%s`, and push a fix, or %s", f.stack.Name, f.failedJob(), f.wayBack())
	}},
	{"data has a copy", failure.needsData, func(f failure) string { return "push a fix, or " + f.wayBack() }},
	{"data has no copy", failure.isKeptForData, func(f failure) string {
		_, own := SplitReason(f.stack.Outcome.Reason)
		return joinAdvice(fmt.Sprintf("see `gitopsctl logs %s/%s`, and push a fix, or run %s to roll back anyway",
			f.stack.Name, f.loggedService(), f.losslessCommand()), own)
	}},
}

// adviseOnValues returns the rollback that gives tasks the current value of a secret. Their former one may be revoked,
// which no restore repairs.
func (f failure) adviseOnValues() string {
	step := Step{Kind: StepRollback, Stack: f.stack.Name, Revision: f.stack.ValuesRollback}
	return "run " + step.command() + ", which gives its tasks the current secrets, and keeps all writes"
}

// failedJob returns the job for which the stack has stalled, or "".
func (f failure) failedJob() string {
	if cause := findService(f.stack, f.stack.Outcome.Reason.Cause.Service); IsJob(cause) {
		return cause.Name
	}
	return ""
}

// needsData reports whether a failure lasts, and a copy has the data of the last version that worked.
func (f failure) needsData() bool {
	svc := findService(f.stack, f.Service)
	isStalled := f.stack.Outcome.Kind == state.Stalled && !plan.AwaitsData(f.stack.Outcome.Reason)
	isFailing := svc.Step == state.StepPaused || f.isForSite() && !svc.IsUndoneEarlier
	return isStalled && isFailing && f.adviseRestore() != ""
}

// isKeptForData reports whether the new version was not rolled back, because it may have migrated data.
func (f failure) isKeptForData() bool {
	svc := findService(f.stack, f.Service)
	hasMigrated := svc.NeedsDecision || f.stack.Outcome.Reason.Cause.Code == migration.CauseMigrated
	return f.Phase == status.UpdateMigrating || f.Phase == status.UpdateOpen && svc.Step == state.StepPaused && hasMigrated
}

// isHeld reports whether an operation on its volumes, such as a rollback with data, has stopped the service.
func (f failure) isHeld() bool {
	return findService(f.stack, f.Service).Reason.ID == catalog.VolumeHeld
}

func (f failure) servesUnchecked() bool {
	svc := findService(f.stack, f.Service)
	return servesUnchecked(svc) && svc.Step == state.StepPaused && svc.Reason.Cause.Site == ""
}

func (f failure) isForSite() bool { return f.stack.Outcome.Reason.ID == catalog.RouteErrors }

// next returns the advice of the first rule that applies, or "".
func (f failure) next() string {
	for _, rule := range stepRules {
		switch {
		case !rule.applies(f):
		case rule.advise == nil:
			return ""
		case f.isForSite() && f.stack.Outcome.Kind == state.Stalled:
			return rule.advise(f) + "; if that answer is intended, run " + Step{Kind: StepAccept, Stack: f.stack.Name}.command()
		default:
			return rule.advise(f)
		}
	}
	return ""
}

// commit returns the commit that has caused the failure, or "" if a value outside Git has.
func (f failure) commit() string {
	isOfValue := f.stack.Outcome.Trigger.IsValue() && f.Revision == f.stack.Outcome.Revision
	if isOfValue && f.Phase != status.UpdateCrashed {
		return ""
	}
	return f.Revision.Commit
}

func (f failure) String() string {
	f.Service = cmp.Or(f.Joined, f.Service)
	if f.FromDigest != f.ToDigest {
		return f.Service + ", to the new image " + FamiliarName(f.To+"@"+f.ToDigest)
	}
	if f.From == f.To {
		return f.Service + ", with the same image " + FamiliarName(f.To)
	}
	return f.Service + ", from " + FamiliarName(f.From) + " to " + FamiliarName(f.To)
}

// FamiliarName leaves out what Docker does, and shortens a digest.
func FamiliarName(image string) string {
	name, digest, hasDigest := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(image, "docker.io/"), "library/"), "@")
	if hasDigest {
		return fmt.Sprintf("%s@%.19s", name, digest)
	}
	return name
}

// findFailure returns the update of a service. If the stack has failed as a whole, another one of its deployment counts
// too, preferably with data.
func findFailure(s *status.StackStatus, service string) (f failure, found bool) {
	hasFailed := s.Outcome.Kind == state.Stalled || s.Outcome.To.Commit != ""
	isCause := service == "" || service == s.Outcome.Reason.Cause.Service || s.Outcome.Reason.Cause.Site != ""
	for _, u := range s.Updates {
		if u.Service == service {
			return failure{u, s}, true
		}
		isOfDeployment := hasFailed && isCause && u.Phase != status.UpdateCrashed && !findService(s, u.Service).IsUndoneEarlier
		if isOfDeployment && (!found || f.adviseRestore() == "" && failure{u, s}.adviseRestore() != "") {
			f, found = failure{u, s}, true
		}
	}
	return f, found
}

// addFailure names the update behind a concern of a stack, says what clients get now, and sets the next step.
func (c *Concern) addFailure(s *status.StackStatus, all []status.StackStatus) {
	if s == nil || c.Severity == SeverityInfo || c.isSharedCause {
		return
	}
	own := s
	if culprit := c.findCulprit(all); culprit != nil {
		s = culprit
		c.Hint = "it began to fail when stack " + s.Name + " got " + ShortCommits(s.Outcome.Change())
		_, c.Action = SplitReason(s.Outcome.Reason)
		c.Next = c.Action
	}
	isStalled := s.Outcome.Kind == state.Stalled
	if isStalled && c.Kind == ConcernService && hasTaskFailed(c.Reason) && !c.isDependent && c.advice == "" && !c.hasOutcomeAdvice {
		c.Next = joinAdvice(c.Next, adviseOnStall(s.Name, s.Outcome))
	}
	if f, found := c.findOwnFailure(s); found {
		c.Update = f.String()
		c.Commit = f.commit()
		c.Now = describeNow(own, c.service())
		c.Task = cmp.Or(c.Task, s.Outcome.Reason.Task(s.Name))
		c.advise(f)
	}
	if c.Kind == ConcernRollback {
		why := s.Outcome.Reason
		if service := c.service(); service != "" {
			why = findService(s, service).Reason
		}
		if isEarlierAnswer := why != s.Outcome.Reason && why.Cause.Site != ""; !isEarlierAnswer { // that one is forgotten
			c.Next = joinAdvice(c.Next, why.Cause.Keep)
		}
	}
	c.addSteps(own, s)
}

// findOwnFailure returns the update that a concern is about. One that follows from another concern has none.
func (c *Concern) findOwnFailure(s *status.StackStatus) (failure, bool) {
	isStall := c.Kind == ConcernDeployment && s.Outcome.Kind == state.Stalled && c.Reason == s.Outcome.Reason.ID
	isOutage := c.Kind == ConcernService && isError(*c) && !c.isDependent && !c.isUnrelatedOutage(s)
	if c.follows != "" || !isStall && !isOutage && c.Kind != ConcernRollback {
		return failure{}, false
	}
	service := c.service()
	if service == "" || c.Stack != s.Name {
		service = s.Outcome.Reason.Cause.Service
	}
	f, found := findFailure(s, service)
	isPast := isOutage && f.Phase == status.UpdateUndone && findService(s, f.Service).Step == state.StepDone
	return f, found && (!isPast || f.needsData())
}

func (c *Concern) advise(f failure) {
	if c.Kind == ConcernRollback {
		c.Next = joinAdvice(c.Next, f.mentionCopy())
	} else if next := f.next(); next != "" {
		c.Next = next
		c.Action = next
	}
}

// findCulprit returns the stack that has stalled for a site, if that has no advice of its own stack.
func (c *Concern) findCulprit(all []status.StackStatus) (found *status.StackStatus) {
	for i := 0; i < len(all) && c.site != "" && c.Action != ""; i++ {
		o := &all[i].Outcome
		isSuspect := o.Kind == state.Stalled && o.Reason.Cause.Site == c.site && o.Reason.ID != catalog.SiteAwaited
		if isSuspect && all[i].Source == c.Source {
			found = &all[i]
		}
	}
	return found
}

// addSteps lists the commands that the next step names.
func (c *Concern) addSteps(own, culprit *status.StackStatus) {
	candidates := []Step{{Kind: StepAccept, Stack: own.Name}}
	for _, kind := range []StepKind{StepRollbackData, StepRollback, StepRetry, StepAccept} {
		candidates = append(candidates, Step{Kind: kind, Stack: culprit.Name})
	}
	for _, u := range culprit.Updates {
		f := failure{u, culprit}
		candidates = append(candidates, f.rollback(StepRollbackData), f.rollback(StepRollback))
		candidates = append(candidates, Step{Kind: StepRetry, Stack: culprit.Name, Service: u.Service})
	}
	for _, step := range candidates {
		outcome := &culprit.Outcome
		if step.Stack == own.Name {
			outcome = &own.Outcome
		}
		step.Deployment = DeploymentID(outcome)
		step.ThenRetry = step.Kind == StepAccept && outcome.Kind == state.RolledBack
		if strings.Contains(c.Next, step.command()) && !slices.Contains(c.Steps, step) {
			c.Steps = append(c.Steps, step)
		}
	}
	c.Steps = slices.Clone(c.Steps)
	slices.SortStableFunc(c.Steps, func(a, b Step) int { return strings.Index(c.Next, a.command()) - strings.Index(c.Next, b.command()) })
	if len(c.Steps) > 0 && c.Steps[0].Kind == StepRollbackData && IsUp(culprit) { // the abort before it has no button
		c.Steps = c.Steps[1:]
	}
}

// describeNow says what the clients of a service get, or those of a stack if service is empty or a job.
func describeNow(s *status.StackStatus, service string) string {
	if IsJob(findService(s, service)) {
		service = ""
	}
	for i := range s.Services {
		if svc := &s.Services[i]; (service == "" || svc.Name == service) && isDown(svc, nil) {
			if len(svc.Renewing) > 0 {
				return "down: " + state.ListSome(svc.Renewing) + "; the other containers of " + svc.Name + " keep running"
			}
			return "down: " + svc.Name + " has no ready task"
		}
	}
	graded := func(grade state.SiteGrade) []state.Site {
		return slices.DeleteFunc(slices.Clone(s.Sites), func(site state.Site) bool {
			return site.Grade != grade || service != "" && site.Service != service
		})
	}
	if failing := graded(state.SiteFailing); len(failing) > 0 {
		return "down: " + describeSites(failing[:1])
	}
	if svc := findService(s, service); svc.Reason.ID == catalog.TaskCrashLoop {
		return "running between two crashes"
	}
	if working := graded(state.SiteWorking); len(working) > 0 {
		byStatus := func(a, b state.Site) int { return cmp.Compare(a.Answer, b.Answer) } // a page says more than a proxy's 404
		return "up: " + slices.MinFunc(working, byStatus).Describe()
	}
	return "running, and no site is checked"
}
