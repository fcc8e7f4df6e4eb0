package verdict

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file finds the concerns that only follow from another one, so that people are told each cause once.

func (c Concern) isRestatedBy(notice Concern) bool {
	return c.Kind == ConcernService && notice.Kind == ConcernFeature && notice.Reason == c.Reason &&
		notice.Subject == c.Subject && notice.Severity.AtLeast(c.Severity)
}

// service returns the name of the service that a concern is about, or "".
func (c Concern) service() string {
	_, name, _ := strings.Cut(c.Subject, "/")
	return name
}

func (c Concern) is(class catalog.Class) bool { return catalog.Lookup(c.Reason).Is(class) }

// IsWaiting reports whether a concern is about tasks that wait for a node or are starting, and have not failed.
func (c Concern) IsWaiting() bool { return c.Stack != "" && c.is(catalog.ClassWaiting) }

// MayLackDependency reports whether a concern is about tasks that fail as programs do without their database.
func (c Concern) MayLackDependency() bool {
	return c.Kind == ConcernService && c.is(catalog.ClassSymptom)
}

// takesTasksDown reports whether a concern is about a node that runs nothing, as far as the cluster knows.
func (c Concern) takesTasksDown() bool { return c.Kind == ConcernNode && c.is(catalog.ClassNodeDown) }

// isUnreachableNode reports whether a concern is about a node that is either off or cut off.
func (c Concern) isUnreachableNode() bool {
	return c.Kind == ConcernNode && (c.Reason == catalog.NodeGone || c.Reason == catalog.NodeHeld)
}

func (c Concern) isRepository() bool { return c.Repository != "" && c.Stack == "" }

// canCause reports whether other concerns can follow from this one.
func (c Concern) canCause() bool {
	isOfStack := c.Kind == ConcernService || c.Kind == ConcernDeployment
	return c.takesTasksDown() || c.isExpiry() || c.isRepository() || c.Severity.AtLeast(SeverityWarning) && isOfStack
}

// traceCauses records what each concern directly follows from.
func traceCauses(all []Concern, statuses map[string]*status.StackStatus) {
	var lostNodes []string
	isCutOff := map[string]bool{}
	ofStack := map[string][]*Concern{} // those that can be causes
	for i := range all {
		if c := &all[i]; c.takesTasksDown() {
			lostNodes = append(lostNodes, c.Node)
			isCutOff[c.Node] = c.isUnreachableNode()
		} else if c.canCause() {
			ofStack[c.Stack] = append(ofStack[c.Stack], c)
		}
	}
	for i := range all {
		c, s := &all[i], statuses[all[i].Stack]
		if s == nil || c.isSharedCause {
			continue
		}
		if outage := findAwaitedOutage(c, statuses, ofStack); outage != nil {
			c.follows = outage.Subject
			outage.Hint = joinAdvice(outage.Hint, "the update of "+c.Stack+" is stalled until this site works")
		} else if node := lostNodeOf(c, s, lostNodes); node != "" && c.Kind != ConcernFeature {
			c.follows = "node " + node
			if isCutOff[node] && c.Title == c.Subject+" is down" { // it may still serve there
				c.Title = c.Subject + " is unreachable"
			}
		} else {
			c.follows = cmp.Or(c.follows, dependencyOf(c, s, ofStack), failedProxyOf(c, s, ofStack))
		}
	}
}

// lostNodeOf returns the lost node that a concern waits for, or "".
func lostNodeOf(c *Concern, s *status.StackStatus, lost []string) string {
	if len(lost) == 0 || !c.IsWaiting() {
		return ""
	}
	awaitsOwnNode := c.Reason == catalog.StackNodeAbsent || s.AbsentNode == s.Node
	if awaitsOwnNode && slices.Contains(lost, s.AbsentNode) {
		return s.AbsentNode
	}
	for _, svc := range s.Services {
		for _, t := range svc.Tasks {
			isSubject := c.Subject == s.Name || c.Subject == state.ServiceKey(s.Name, svc.Name)
			if isSubject && !t.Earlier && slices.Contains(lost, t.NodeName) {
				return t.NodeName
			}
		}
	}
	if len(lost) == 1 && (c.Reason == catalog.TaskNodeAwaited || c.Reason == catalog.TaskNodeGone) { // no task is left
		return lost[0]
	}
	return ""
}

// failedProxyOf returns the proxy through which the site of a concern fails, if that service is down itself, or else "".
func failedProxyOf(c *Concern, s *status.StackStatus, ofStack map[string][]*Concern) string {
	if c.site == "" || c.isOwnStall(s) {
		return ""
	}
	for i := range s.Sites {
		site := &s.Sites[i]
		stack, _, _ := strings.Cut(site.Proxy, "/")
		isDown := func(o *Concern) bool {
			return o.Subject == site.Proxy && o.Severity == SeverityCritical && o.site == ""
		}
		if site.URL == c.site && site.Grade == state.SiteFailing && slices.ContainsFunc(ofStack[stack], isDown) {
			return site.Proxy
		}
	}
	return ""
}

// isOwnStall reports whether the deployment of a stack has stalled for a concern.
func (c *Concern) isOwnStall(s *status.StackStatus) bool {
	if c.outage != nil {
		return isStalledForOutage(c.outage)
	}
	return s.Outcome.Reason.ID == c.Reason
}

// neededBySites returns the services of a stack that one depends on, or names in its settings.
func neededBySites(s *status.StackStatus, service string) []string {
	needed := slices.Clone(findService(s, service).DependsOn)
	for i := range s.Sites {
		if s.Sites[i].Service == service {
			needed = append(needed, strings.Fields(s.Sites[i].Calls)...)
		}
	}
	return needed
}

// dependencyOf returns the subject of the service or stack that a concern waits for, or "".
func dependencyOf(c *Concern, s *status.StackStatus, ofStack map[string][]*Concern) string {
	find := func(stack string, matches func(*Concern) bool) string {
		for _, o := range ofStack[stack] {
			if o != c && matches(o) {
				return o.Subject
			}
		}
		return ""
	}
	if c.Kind == ConcernFeature {
		return find(s.Name, func(o *Concern) bool {
			return c.Reason == catalog.RouteNoTasks && o.Kind == ConcernService && (o.Subject == c.Subject || c.Subject == s.Name)
		})
	}
	if c.Reason == catalog.RouteErrors && !c.isOwnStall(s) {
		needed := neededBySites(s, c.service())
		return find(s.Name, func(o *Concern) bool {
			return o.Kind == ConcernService && o.Severity == SeverityCritical && slices.Contains(needed, o.service())
		})
	}
	if !c.isDependent { // a running service fails when one that it needs is down
		needed := findService(s, c.service()).DependsOn
		return find(s.Name, func(o *Concern) bool {
			return slices.Contains(needed, o.service()) && o.Severity == SeverityCritical && c.MayLackDependency()
		})
	}
	isOwnFault := func(o *Concern) bool { return !o.isDependent && o.Severity.AtLeast(SeverityError) }
	if c.awaitsStack {
		for _, other := range s.DependsOn {
			if subject := find(other, func(o *Concern) bool { return o.Severity.AtLeast(SeverityError) }); subject != "" {
				return subject
			}
		}
		return ""
	}
	blamed := func(o *Concern) bool { return isOwnFault(o) && strings.HasPrefix(c.blamedTask, o.Subject+".") }
	waitsToo := func(o *Concern) bool { return o.awaitsStack }
	return cmp.Or(find(s.Name, blamed), find(s.Name, isOwnFault), find(s.Name, waitsToo))
}

// attributeCauses sets CausedBy and Affects among the concerns that a reader gets.
func attributeCauses(all []Concern) {
	causes := map[string]*Concern{}
	for i := range all {
		c := &all[i]
		c.CausedBy, c.Affects = "", nil
		if causes[c.Subject] == nil && c.canCause() {
			causes[c.Subject] = c
		}
	}
	for i := range all {
		c, root := &all[i], &all[i]
		for seen := []*Concern{c}; causes[root.follows] != nil; seen = append(seen, root) {
			if root = causes[root.follows]; slices.Contains(seen, root) { // a cycle has no cause
				root = c
				break
			}
		}
		if root == c {
			continue
		}
		c.CausedBy = root.Subject
		isListed := func(subject string) bool { return subject == c.Subject || strings.HasPrefix(subject, c.Subject+"/") }
		if !isListed(root.Subject) && !slices.ContainsFunc(root.Affects, isListed) {
			root.Affects = append(root.Affects, c.Subject)
		}
	}
}

// WithoutAwaitedNodes omits the lost nodes that services only wait for. For a single stack, the concerns of those
// services say more: where their data is, and how to go on without the node.
func WithoutAwaitedNodes(all []Concern) []Concern {
	return slices.DeleteFunc(slices.Clone(all), func(node Concern) bool {
		return node.Reason == catalog.NodeGone && slices.ContainsFunc(all, func(c Concern) bool {
			return c.CausedBy == node.Subject && c.Reason == catalog.TaskNodeAwaited
		})
	})
}

// Causes returns one described concern for each cause, most serious first. It omits those that follow from another
// one in the list, and raises the severity of that one to theirs.
func Causes(all []Concern) []Concern {
	var out, effects []Concern
	for _, c := range all {
		if c.Reason == catalog.VolumeDataMissing && slices.ContainsFunc(all, c.isRestatedBy) {
			continue
		}
		if c.CausedBy == "" {
			out = append(out, c.Described())
		} else {
			effects = append(effects, c)
		}
	}
	for _, effect := range effects {
		i := slices.IndexFunc(out, func(c Concern) bool {
			return c.Subject == effect.CausedBy && (c.canCause() || c.Reason == catalog.VolumeDataMissing)
		})
		if i < 0 {
			out = append(out, effect.Described())
		} else if effect.Severity.AtLeast(out[i].Severity) {
			out[i].Severity = effect.Severity
		}
	}
	for i := range out {
		if c := &out[i]; c.Kind == ConcernNode && len(c.Affects) > 0 {
			stack, _, _ := strings.Cut(c.Affects[0], "/")
			advice := "`gitopsctl status " + stack + "` has more options"
			if slices.ContainsFunc(c.Affects, func(s string) bool { return !strings.HasPrefix(s+"/", stack+"/") }) {
				advice = "the status of each stack has more options, such as `gitopsctl status " + stack + "`"
			}
			c.Next = joinAdvice(c.Next, advice)
			if c.isUnreachableNode() {
				c.Now = "its services are unreachable; if only its link is down, they may still serve"
			}
		}
	}
	sortConcerns(out)
	return out
}

// addRepositoryCauses adds one concern for each unavailable backup repository. It quotes a failed backup if there is
// one, and so takes its urgency.
func addRepositoryCauses(all []Concern) []Concern {
	quoted := map[string]Concern{}
	for i := range all {
		if c := &all[i]; c.Repository != "" {
			c.follows = "repository " + c.Repository
			if quoted[c.follows].Reason != catalog.BackupFailed {
				quoted[c.follows] = *c
			}
		}
	}
	for _, subject := range state.Keys(quoted) {
		c := quoted[subject]
		c.Subject, c.Stack, c.follows = subject, "", ""
		c.Title = "backup " + subject + " is unavailable"
		all = append(all, c)
	}
	return all
}
