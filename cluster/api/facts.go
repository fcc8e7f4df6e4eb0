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

// WallTime converts a log time to wall time.
func WallTime(v *state.View, at time.Time) time.Time { return status.WallTime(v, at) }

func convertOutcome(c status.Calendar, o state.Outcome) state.Outcome {
	o.Started, o.Ended = c.Wall(o.Started), c.Wall(o.Ended)
	return o
}

// convertStack converts all times in a stack's status to wall time.
func convertStack(c status.Calendar, s status.StackStatus) status.StackStatus {
	s.Outcome = convertOutcome(c, s.Outcome)
	s.DownSince = c.Wall(s.DownSince)
	s.LastErrors = c.Wall(s.LastErrors)
	for i := range s.OtherOutages {
		s.OtherOutages[i].Since = c.Wall(s.OtherOutages[i].Since)
	}
	for i := range s.Sites {
		site := &s.Sites[i]
		site.Asked = c.Wall(site.Asked)
		site.Changed = c.Wall(site.Changed)
		site.FailingSince = c.Wall(site.FailingSince)
		site.Confirmed = c.Wall(site.Confirmed)
		site.Recovered = c.Wall(site.Recovered)
		site.Certificate.MismatchedSince = c.Wall(site.Certificate.MismatchedSince)
	}
	for i := range s.Services {
		s.Services[i].DownSince = c.Wall(s.Services[i].DownSince)
		for j := range s.Services[i].Tasks {
			t := &s.Services[i].Tasks[j]
			t.Since, t.Made, t.Ended = c.TaskTime(t.Since), c.TaskTime(t.Made), c.TaskTime(t.Ended)
		}
	}
	return s
}

// statusOf returns the status of one stack and its source, or of all stacks in the caller's scope if the name is empty.
// A source's status concerns all its stacks, so it is omitted for callers that are limited to some.
func statusOf(v *state.View, c Caller, stack string) (Status, error) {
	clocks := status.CalendarOf(v)
	st := Status{Index: v.Index, At: clocks.Wall(v.At), Only: c.Stacks, Sources: []SourceStatus{}, Stacks: []status.StackStatus{}}
	sources := c.visibleSources(v)
	if stack == "" {
		st.Sources = sources
		for _, one := range status.All(v) {
			if c.sees(one.Name) {
				st.Stacks = append(st.Stacks, convertStack(clocks, whole(one)))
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
	st.Stacks = append(st.Stacks, convertStack(clocks, whole(one)))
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
	clocks := status.CalendarOf(v)
	for i, o := range h.Outcomes {
		h.Outcomes[i] = convertOutcome(clocks, o)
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
	out, clocks := []VolumeInfo{}, status.CalendarOf(v)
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
			Since: clocks.Wall(e.At), PerTask: e.Value.Kind == manifest.MountAnonymous && spec.Value.Service.Stateful,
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
	out, clocks := []SecretInfo{}, status.CalendarOf(v)
	for k, e := range v.Secrets.All() {
		if ownSecret(k) {
			continue
		}
		scope, _ := team.SecretScopes.Get(v, k)
		out = append(out, SecretInfo{
			Name: k, Stack: e.Value.Stack, Since: secretSetAt(clocks, e), Nodes: len(e.Value.Keys), Scope: scope.Value,
		})
	}
	return out
}

// Registries lists the registries that all nodes log in to.
func Registries(v *state.View) []RegistryInfo {
	out, clocks := []RegistryInfo{}, status.CalendarOf(v)
	for name, e := range v.Secrets.Below(LoginPrefix) {
		registry, scope := team.SplitKey(strings.TrimPrefix(name, LoginPrefix))
		out = append(out, RegistryInfo{Name: registry, Since: secretSetAt(clocks, e), Nodes: len(e.Value.Keys), Scope: scope})
	}
	return out
}

// secretSetAt returns when the value of a secret was set. Resealing it for a new node does not count.
func secretSetAt(c status.Calendar, e state.Entry[state.Secret]) time.Time {
	if e.Value.SetAt.IsZero() { // written before log format 5
		return c.Wall(e.At)
	}
	return c.Wall(e.Value.SetAt)
}

// ownSecret reports whether a secret is internal to the cluster.
func ownSecret(name string) bool { return strings.HasPrefix(name, ".") }
