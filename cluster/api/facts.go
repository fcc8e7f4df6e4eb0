package api

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// calendar converts log time to wall time. Log time stops while there is no leader, so it lags by hours after a machine
// was off overnight. Each event has both times, which gives the lag. The calendar lists the points at which the lag
// changed, in order.
type calendar []period

// period is a span of log time that is behind the clocks by the same amount.
type period struct {
	first time.Time // log time of its first event
	from  time.Time // a moment earlier, to include what that event reports
	late  time.Duration
}

// lateness is the smallest change of the lag that counts. The clocks of different machines differ by about that much.
const lateness = 2 * time.Second

func calendarOf(v *state.View) calendar {
	var c calendar
	var previous time.Time
	for key, e := range v.Events.All() {
		at, ok := state.EventTime(key)
		if !ok || e.Value.Time.IsZero() {
			continue
		}
		late := e.Value.Time.Sub(at)
		if len(c) == 0 || (late-c[len(c)-1].late).Abs() > lateness {
			p := period{first: at, from: at.Add(-lateness), late: late}
			// Log time resumes where it stopped, so the moment before may belong to the period before an outage.
			if e.Value.Kind == "standstill" || !previous.Before(p.from) {
				p.from = at
			}
			c = append(c, p)
		}
		previous = at
	}
	return c
}

// wall converts a log time to wall time. A time before the oldest event is as late as that event, and so is a time a
// moment before any event, because both come from one decision.
func (c calendar) wall(t time.Time) time.Time {
	return c.convert(t, func(p period) time.Time { return p.from })
}

// taskTime is wall for the times of a task. It ignores later events: a run completes without an event, so the next one
// may follow an outage.
func (c calendar) taskTime(t time.Time) time.Time {
	return c.convert(t, func(p period) time.Time { return p.first })
}

func (c calendar) convert(t time.Time, startOf func(period) time.Time) time.Time {
	if t.IsZero() || len(c) == 0 {
		return t
	}
	i := len(c) - 1
	for i > 0 && startOf(c[i]).After(t) {
		i--
	}
	if c[i].late.Abs() <= lateness {
		return t
	}
	return t.Add(c[i].late)
}

// WallTime converts a log time to wall time.
func WallTime(v *state.View, at time.Time) time.Time { return calendarOf(v).wall(at) }

func (c calendar) outcome(o state.Outcome) state.Outcome {
	o.Started, o.Ended = c.wall(o.Started), c.wall(o.Ended)
	return o
}

// stack converts all times in a stack's status to wall time.
func (c calendar) stack(s status.StackStatus) status.StackStatus {
	s.Outcome = c.outcome(s.Outcome)
	s.DownSince = c.wall(s.DownSince)
	s.LastErrors = c.wall(s.LastErrors)
	for i := range s.OtherOutages {
		s.OtherOutages[i].Since = c.wall(s.OtherOutages[i].Since)
	}
	for i := range s.Sites {
		site := &s.Sites[i]
		site.Asked = c.wall(site.Asked)
		site.Changed = c.wall(site.Changed)
		site.FailingSince = c.wall(site.FailingSince)
		site.Confirmed = c.wall(site.Confirmed)
		site.Recovered = c.wall(site.Recovered)
		site.Certificate.MismatchedSince = c.wall(site.Certificate.MismatchedSince)
	}
	for i := range s.Services {
		s.Services[i].DownSince = c.wall(s.Services[i].DownSince)
		for j := range s.Services[i].Tasks {
			t := &s.Services[i].Tasks[j]
			t.Since, t.Made, t.Ended = c.taskTime(t.Since), c.taskTime(t.Made), c.taskTime(t.Ended)
		}
	}
	return s
}

// statusOf returns the status of one stack and its source, or of all stacks in the caller's scope if the name is empty.
// A source's status concerns all its stacks, so it is omitted for callers that are limited to some.
func statusOf(v *state.View, c Caller, stack string) (Status, error) {
	clocks := calendarOf(v)
	st := Status{Index: v.Index, At: clocks.wall(v.At), Only: c.Stacks, Sources: []SourceStatus{}, Stacks: []status.StackStatus{}}
	sources := c.visibleSources(v)
	if stack == "" {
		st.Sources = sources
		for _, one := range status.All(v) {
			if c.sees(one.Name) {
				st.Stacks = append(st.Stacks, clocks.stack(whole(one)))
			}
		}
		return st, nil
	}
	if err := c.reach(stack); err != nil {
		return st, err
	}
	one, ok := status.OfStack(v, stack)
	if !ok {
		return st, c.noStack(v, stack)
	}
	st.Stacks = append(st.Stacks, clocks.stack(whole(one)))
	for _, s := range sources {
		if s.Name == one.Source {
			st.Sources = append(st.Sources, s)
		}
	}
	return st, nil
}

// whole replaces a nil list of services with an empty one, so that clients never get null.
func whole(s status.StackStatus) status.StackStatus {
	if s.Services == nil {
		s.Services = []status.ServiceStatus{}
	}
	return s
}

func noSource(v *state.View, name string) *Error { return NotFoundf("source", name, v.Sources.Keys()) }

func sourcesOf(v *state.View) []SourceStatus {
	stacks := map[string]int{}
	holds := map[string][]state.Reason{}
	for _, s := range v.Stacks.All() {
		stacks[s.Value.Source]++
		if s.Value.Wanted.IsHeld() {
			holds[s.Value.Source] = append(holds[s.Value.Source], s.Value.Wanted.Reasons...)
		}
	}
	out := []SourceStatus{}
	for name, e := range v.Sources.All() {
		s := e.Value
		if len(s.Waiting) == 0 {
			s.Waiting = holds[name]
		}
		st := SourceStatus{Name: name, URL: manifest.MaskText(s.URL), Branch: s.Branch, Tag: s.Tag, Path: s.Path,
			Interval: s.Interval, Verify: s.Verify, Auth: s.Auth != "", TagRange: s.TagRange, WaitFor: s.WaitFor, Checks: s.Checks,
			Seen: s.Seen, Accepted: s.Accepted, Waiting: s.Waiting, Trouble: s.Trouble, Problems: s.Problems, Stacks: stacks[name], Policy: s.Policy, PolicyHash: s.PolicyHash}
		switch {
		case s.Removing:
			st.State = SourceRemoving
		case s.Trouble != nil:
			st.State = SourceFailing
		case len(s.Waiting) > 0:
			st.State = SourceWaiting
		case s.Checks.Reason.ID != "":
			st.State = SourceChecking
		case s.Seen.Commit == "":
			st.State = SourceNew
		default:
			st.State = SourceFollowing
		}
		out = append(out, st)
	}
	return out
}

func historyOf(v *state.View, c Caller, stack string) (StackHistory, error) {
	if err := c.reach(stack); err != nil {
		return StackHistory{}, err
	}
	e, ok := v.Stacks.Get(stack)
	if !ok {
		return StackHistory{}, c.noStack(v, stack)
	}
	s := e.Value
	h := StackHistory{Stack: stack, Pinned: s.Pinned, Outcomes: outcomesOf(s)}
	h.Labels = labelsOf(v, stack, h.Outcomes)
	if s.Stable != nil {
		h.Stable = s.Stable.Revision
	}
	switch p := ProgressOf(v, stack); {
	case p.IsHeld():
		h.Held = &p
	case s.Applied != nil && h.Outcomes[0].Kind == "":
		h.Outcomes[0].Reason = p.Reason
	}
	if src, _ := v.Sources.Get(s.Source); h.Held == nil && src.Value.Checks.Reason.ID != "" {
		wait := src.Value.Checks
		h.Held = &Progress{Stack: stack, Revision: wait.Revision, End: EndBlocked, Reason: wait.Reason}
	}
	clocks := calendarOf(v)
	for i, o := range h.Outcomes {
		h.Outcomes[i] = clocks.outcome(o)
	}
	return h, nil
}

// outcomesOf lists the outcomes of a stack's applied revisions, newest first.
func outcomesOf(s state.Stack) []state.Outcome {
	if all := deployment.All(s); len(all) > 0 && all[0].Kind != state.RolledBack {
		return slices.Clone(all) // a rollback has its own entry only once it has ended
	}
	out := []state.Outcome{}
	if s.Applied != nil {
		out = append(out, s.Outcome)
	}
	return append(out, s.History...)
}

func volumesOf(v *state.View, c Caller) []VolumeInfo {
	out, clocks := []VolumeInfo{}, calendarOf(v)
	for k, e := range v.Volumes.All() {
		if !c.sees(e.Value.Stack) {
			continue
		}
		svc, _ := v.Services.Get(state.ServiceKey(e.Value.Stack, e.Value.Service))
		spec, _ := v.Specs.Get(svc.Value.Target)
		// The stored flag changes only when a service is pruned or a task is created.
		e.Value.Orphan = !volumes.IsUsed(v, e.Value)
		out = append(out, VolumeInfo{
			Key: k, Copy: data.RoleOf(v, e.Value), Volume: e.Value, Path: volumePath(v, e.Value), NodeName: nodeName(v, e.Value.Node),
			Since: clocks.wall(e.At), PerTask: e.Value.Kind == manifest.MountAnonymous && spec.Value.Service.Stateful,
			Edited: strings.Join(editedFiles(v, e.Value), ", "),
		})
	}
	slices.SortStableFunc(out, func(a, b VolumeInfo) int { return strings.Compare(a.Stack+"\x00"+a.Name, b.Stack+"\x00"+b.Name) })
	return out
}

// nodeName returns a node's display name.
func nodeName(v *state.View, id string) string {
	n, _ := v.Nodes.Get(id)
	return n.Value.Name
}

// secretsOf lists the secrets that users or revisions have set. It omits the cluster's internal secrets, such as its
// own key and the credentials of sources.
func secretsOf(v *state.View) []SecretInfo {
	out, clocks := []SecretInfo{}, calendarOf(v)
	for k, e := range v.Secrets.All() {
		if ownSecret(k) {
			continue
		}
		scope, _ := team.SecretScopes.Get(v, k)
		out = append(out, SecretInfo{
			Name: k, Stack: e.Value.Stack, Since: clocks.setAt(e), Nodes: len(e.Value.Keys), Scope: scope.Value,
		})
	}
	return out
}

// Registries lists the registries that all nodes log in to.
func Registries(v *state.View) []RegistryInfo {
	out, clocks := []RegistryInfo{}, calendarOf(v)
	for name, e := range v.Secrets.Below(LoginPrefix) {
		registry, scope := team.SplitKey(strings.TrimPrefix(name, LoginPrefix))
		out = append(out, RegistryInfo{Name: registry, Since: clocks.setAt(e), Nodes: len(e.Value.Keys), Scope: scope})
	}
	return out
}

// setAt returns when the value of a secret was set. Resealing it for a new node does not count.
func (c calendar) setAt(e state.Entry[state.Secret]) time.Time {
	if e.Value.SetAt.IsZero() { // written before log format 5
		return c.wall(e.At)
	}
	return c.wall(e.Value.SetAt)
}

// ownSecret reports whether a secret is internal to the cluster.
func ownSecret(name string) bool { return strings.HasPrefix(name, ".") }
