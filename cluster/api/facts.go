package api

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// calendar tells when something was by the clocks of the machines. The log's own time stands still while nobody leads: after a night that the machine was off it is hours late. Each event
// has both times, so they say by how much. It has the places where that changed, in order.
type calendar []struct {
	log  time.Time
	late time.Duration
}

// lateness is the least change that counts: the clocks of several machines agree no better.
const lateness = 2 * time.Second

func calendarOf(v *state.View) calendar {
	var c calendar
	for key, e := range v.Events.All() {
		at, ok := state.EventTime(key)
		if !ok || e.Value.Time.IsZero() {
			continue
		}
		late := e.Value.Time.Sub(at)
		if len(c) == 0 || (late-c[len(c)-1].late).Abs() > lateness {
			c = append(c, struct {
				log  time.Time
				late time.Duration
			}{at, late})
		}
	}
	return c
}

// wall is a log time by the clocks. What was before the oldest event is taken as being as late as that, and what was a moment before an event as late as that event: the two are
// of one decision.
func (c calendar) wall(t time.Time) time.Time {
	if t.IsZero() || len(c) == 0 {
		return t
	}
	i := len(c) - 1
	for i > 0 && c[i].log.After(t.Add(lateness)) {
		i--
	}
	if c[i].late.Abs() <= lateness {
		return t
	}
	return t.Add(c[i].late)
}

// WallTime is a log time by the clocks of the machines.
func WallTime(v *state.View, at time.Time) time.Time { return calendarOf(v).wall(at) }

func (c calendar) outcome(o state.Outcome) state.Outcome {
	o.Started, o.Ended = c.wall(o.Started), c.wall(o.Ended)
	return o
}

// stack is the status of a stack with all its times by the clocks.
func (c calendar) stack(s reconcile.StackStatus) reconcile.StackStatus {
	s.Outcome = c.outcome(s.Outcome)
	for i := range s.Services {
		for j := range s.Services[i].Tasks {
			t := &s.Services[i].Tasks[j]
			t.Since, t.Made, t.Ended = c.wall(t.Since), c.wall(t.Made), c.wall(t.Ended)
		}
	}
	return s
}

// statusOf tells of one stack and its source, or with an empty name of all that the caller is for. What is true of a source is about all its stacks, so a caller that
// is for some is not told.
func statusOf(v *state.View, c Caller, stack string) (Status, error) {
	clocks := calendarOf(v)
	st := Status{Index: v.Index, At: clocks.wall(v.At), Only: c.Stacks, Sources: []SourceStatus{}, Stacks: []reconcile.StackStatus{}}
	sources := []SourceStatus{}
	if len(c.Stacks) == 0 {
		sources = sourcesOf(v)
	}
	if stack == "" {
		st.Sources = sources
		for _, one := range reconcile.Statuses(v) {
			if c.sees(one.Name) {
				st.Stacks = append(st.Stacks, clocks.stack(whole(one)))
			}
		}
		return st, nil
	}
	if err := c.reach(stack); err != nil {
		return st, err
	}
	one, ok := reconcile.StatusOf(v, stack)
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

// whole gives a stack without services an empty list of them: a program should not have to think of null.
func whole(s reconcile.StackStatus) reconcile.StackStatus {
	if s.Services == nil {
		s.Services = []reconcile.ServiceStatus{}
	}
	return s
}

func noSource(v *state.View, name string) *Error { return NotFoundf("source", name, names(v.Sources)) }

// names are the keys of a table, in order.
func names[T state.Object](t state.Table[T]) []string {
	out := make([]string, 0, t.Len())
	for k := range t.All() {
		out = append(out, k)
	}
	return out
}

func sourcesOf(v *state.View) []SourceStatus {
	stacks := map[string]int{}
	for _, s := range v.Stacks.All() {
		stacks[s.Value.Source]++
	}
	out := []SourceStatus{}
	for name, e := range v.Sources.All() {
		s := e.Value
		st := SourceStatus{Name: name, URL: s.URL, Branch: s.Branch, Tag: s.Tag, Path: s.Path, Interval: s.Interval, Verify: s.Verify, Auth: s.Auth != "",
			Seen: s.Seen, Accepted: s.Accepted, Waiting: s.Waiting, Trouble: s.Trouble, Problems: s.Problems, Stacks: stacks[name], Policy: s.Policy, PolicyHash: s.PolicyHash}
		switch {
		case s.Removing:
			st.State = SourceRemoving
		case s.Trouble != nil:
			st.State = SourceFailing
		case len(s.Waiting) > 0:
			st.State = SourceWaiting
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
	if s.Stable != nil {
		h.Stable = s.Stable.Revision
	}
	src, _ := v.Sources.Get(s.Source)
	now := journey{source: s.Source, revision: src.Value.Seen, targets: map[string]string{}}
	if s.Applied != nil {
		now.targets[stack] = s.Applied.Release
	}
	p := now.progress(v, src.Value, stack)
	switch canary := p.Reason.ID == rollout.ReasonPromote || p.Reason.ID == rollout.ReasonHalted; {
	case p.End == EndFailed, p.End == EndSuspended, p.End == EndPinned, p.End == EndBlocked && !canary:
		h.Held = &p
	case s.Applied != nil && s.Outcome.Kind == "":
		h.Outcomes[0].Reason = p.Reason
	}
	clocks := calendarOf(v)
	for i, o := range h.Outcomes {
		h.Outcomes[i] = clocks.outcome(o)
	}
	return h, nil
}

// outcomesOf lists what became of the revisions that a stack was told to be, newest first.
func outcomesOf(s state.Stack) []state.Outcome {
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
		out = append(out, VolumeInfo{Key: k, Volume: e.Value, Path: volumePath(v, e.Value), NodeName: nodeName(v, e.Value.Node), Since: clocks.wall(e.At)})
	}
	slices.SortStableFunc(out, func(a, b VolumeInfo) int { return strings.Compare(a.Stack+"\x00"+a.Name, b.Stack+"\x00"+b.Name) })
	return out
}

// nodeName is what people call a node.
func nodeName(v *state.View, id string) string {
	n, _ := v.Nodes.Get(id)
	return n.Value.Name
}

// secretsOf lists the secrets that people or revisions brought. What the cluster keeps for itself, as its own key and the credentials of sources, has a / in its
// name and no stack.
func secretsOf(v *state.View) []SecretInfo {
	out, clocks := []SecretInfo{}, calendarOf(v)
	for k, e := range v.Secrets.All() {
		if ownSecret(k) {
			continue
		}
		out = append(out, SecretInfo{Name: k, Stack: e.Value.Stack, Since: clocks.setAt(e), Nodes: len(e.Value.Keys)})
	}
	return out
}

// Registries lists the registries that all nodes log in to.
func Registries(v *state.View) []RegistryInfo {
	out, clocks := []RegistryInfo{}, calendarOf(v)
	for name, e := range v.Secrets.Below(LoginPrefix) {
		out = append(out, RegistryInfo{Name: strings.TrimPrefix(name, LoginPrefix), Since: clocks.setAt(e), Nodes: len(e.Value.Keys)})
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

// ownSecret says that a secret is the cluster's own, and none of a person's.
func ownSecret(name string) bool { return strings.HasPrefix(name, ".") }

// EventQuery says which events.
type EventQuery struct {
	Stack string    // empty = all
	Actor string    // empty = whoever did it
	Audit bool      // only what people and programs asked for; not what nodes and the leader did by themselves
	Since time.Time // zero = since ever
	Tail  int       // the last so many of those that there are; -1 = all
	Watch bool      // and those that come
	After string    // of those of a watch: only events of a greater Key; empty = all
}

// fits says whether an event is asked for.
func (q EventQuery) fits(e state.Event) bool {
	return (q.Stack == "" || e.Stack == q.Stack) && (q.Actor == "" || e.Actor == q.Actor) && (!q.Audit || byPerson(e.Actor)) && !e.Time.Before(q.Since)
}

// actorLeader is the cluster itself, in the history. Nodes are there as node/ID, no person has such a name.
const actorLeader = "leader"

func byPerson(actor string) bool {
	return actor != "" && actor != actorLeader && !strings.HasPrefix(actor, "node/")
}

// eventsAfter lists the events whose key is greater than after. Those of no stack are about the whole cluster.
func eventsAfter(v *state.View, c Caller, after string, q EventQuery) []EventInfo {
	out := []EventInfo{}
	for k, e := range v.Events.All() {
		if k > after && c.sees(e.Value.Stack) && q.fits(e.Value) {
			out = append(out, EventInfo{Key: k, Event: e.Value})
		}
	}
	return out
}

// Ending is what a stack's way to a revision came to.
type Ending string

// The endings. The first five are those of state.OutcomeKind. An empty one means that it goes on.
const (
	EndDeployed   Ending = Ending(state.Deployed)
	EndRolledBack Ending = Ending(state.RolledBack)
	EndSuperseded Ending = Ending(state.Superseded)
	EndAborted    Ending = Ending(state.Aborted)
	EndStalled    Ending = Ending(state.Stalled)
	EndBlocked    Ending = "Blocked"   // the revision, or the stack in it, may not run: policy, signature, budget, approval; or a canary waits for a person
	EndFailed     Ending = "Failed"    // it does not render
	EndSuspended  Ending = "Suspended" // the stack does not follow Git: a person's word, or that of its settings
	EndPinned     Ending = "Pinned"    // the stack was rolled back by a person
	EndRemoved    Ending = "Removed"   // the revision no longer names it, and nothing of it is left
)

// Progress is how far a stack is on its way to a revision.
type Progress struct {
	Stack    string            `json:"stack"`
	Revision manifest.Revision `json:"revision"`
	End      Ending            `json:"end,omitempty"`
	To       manifest.Revision `json:"to,omitzero"` // RolledBack: to which
	Reason   state.Reason      `json:"reason,omitzero"`
	Services int               `json:"services"`
	// Tasks: how many there should be, how many are of what the stack is told to be, and how many do their work. While it goes on, they are told of the revision.
	Desired int `json:"desired"`
	Updated int `json:"updated"`
	Ready   int `json:"ready"`
}

// journey follows the stacks of a source to one revision. What a stack was told to be when the journey began is what it waits for: a newer
// revision that comes meanwhile supersedes it.
type journey struct {
	source   string
	stack    string // empty = all of the source
	revision manifest.Revision
	caller   Caller            // who sees only stacks that it is for
	targets  map[string]string // stack -> release that it was told to be, "" = none
}

// look tells where each stack is; done says that all came to an end.
func (j *journey) look(v *state.View) (all []Progress, done bool) {
	if j.targets == nil {
		j.targets = map[string]string{}
		for name, e := range v.Stacks.All() {
			if e.Value.Source != j.source || j.stack != "" && name != j.stack || !j.caller.sees(name) {
				continue
			}
			j.targets[name] = ""
			if e.Value.Applied != nil {
				j.targets[name] = e.Value.Applied.Release
			}
			if s := &e.Value; s.Wanted.Decision == state.DecisionAccepted && s.Pinned == nil && s.Suspended == nil && s.Waits == nil && !s.Removing {
				j.targets[name] = s.Wanted.Release // what has sync windows follows a moment after it was accepted
			}
		}
	}
	src, _ := v.Sources.Get(j.source)
	done = true
	all = []Progress{}
	for _, name := range slices.Sorted(func(yield func(string) bool) {
		for k := range j.targets {
			if !yield(k) {
				return
			}
		}
	}) {
		p := j.progress(v, src.Value, name)
		done = done && p.End != ""
		all = append(all, p)
	}
	return all, done
}

func (j *journey) progress(v *state.View, src state.Source, name string) Progress {
	p := Progress{Stack: name, Revision: j.revision}
	e, ok := v.Stacks.Get(name)
	if !ok {
		p.End, p.Reason = EndRemoved, state.Reason{ID: reconcile.ReasonPruned, Message: "nothing of it is left"}
		return p
	}
	s := e.Value
	st, _ := reconcile.StatusOf(v, name)
	p.Services = len(st.Services)
	for _, svc := range st.Services {
		if svc.Reason.ID == reconcile.ReasonPruned { // what goes is none of the revision's
			continue
		}
		p.Desired, p.Updated, p.Ready = p.Desired+svc.Desired, p.Updated+svc.Updated, p.Ready+svc.Ready
	}
	if len(st.Reasons) > 0 {
		p.Reason = st.Reasons[0]
	}
	atTarget := s.Applied != nil && s.Applied.Release == s.Wanted.Release
	switch {
	case s.Removing:
		return p
	case len(src.Waiting) > 0:
		p.End, p.Reason = EndBlocked, src.Waiting[0]
	case src.Trouble != nil && src.Trouble.ID == reconcile.ReasonRender:
		p.End, p.Reason = EndFailed, *src.Trouble
	case s.Wanted.Decision == state.DecisionFailed:
		p.End = EndFailed
	case s.Wanted.Decision == state.DecisionBlocked:
		p.End = EndBlocked
	case s.Applied != nil && s.Applied.Release != j.targets[name] && (s.Pinned != nil || s.Wanted.Release != j.targets[name]):
		j.superseded(s, name, &p)
	case !atTarget && s.Pinned != nil:
		p.End, p.Reason = EndPinned, *s.Pinned
	case !atTarget && s.Suspended != nil:
		p.End, p.Reason = EndSuspended, *s.Suspended
	case !atTarget && s.Waits != nil:
		p.End, p.Reason = EndBlocked, *s.Waits
	case !atTarget && st.Suspended:
		p.End, p.Reason = EndSuspended, state.Reason{ID: reconcile.ReasonSuspended, Message: "its settings in Git say suspend: true"}
	case !atTarget: // it follows in a moment
	case s.Outcome.Kind == "":
		p.Desired, p.Updated = 0, 0
		if p.Reason.ID == reconcile.ReasonPruned { // that is a service which goes, and not the stack
			p.Reason = state.Reason{}
		}
		for _, svc := range st.Services {
			desired, updated, begun := asked(v, s, svc)
			p.Desired, p.Updated = p.Desired+desired, p.Updated+updated
			if begun && (svc.Reason.ID == rollout.ReasonPromote || svc.Reason.ID == rollout.ReasonHalted) { // else it is an older revision's rollout that waits, and this one ends it
				p.End, p.Reason = EndBlocked, svc.Reason
			}
		}
	default:
		p.End, p.To = Ending(s.Outcome.Kind), s.Outcome.To
		if s.Outcome.Reason.ID != "" {
			p.Reason = s.Outcome.Reason
		}
	}
	return p
}

// asked counts the tasks of a service that the applied release asks for, and those that are of it. A service's own counts are about its target, which is another one
// until the rollout begins, and after it failed.
func asked(v *state.View, s state.Stack, svc reconcile.ServiceStatus) (desired, updated int, begun bool) {
	rel, _ := v.Releases.Get(s.Applied.Release)
	want := rel.Value.Services[svc.Name]
	if now, ok := v.Services.Get(state.ServiceKey(s.Name, svc.Name)); ok && now.Value.Target == want {
		return svc.Desired, svc.Updated, true
	}
	spec, _ := v.Specs.Get(want)
	return reconcile.Desired(v, s.Name, &spec.Value), 0, false
}

// superseded finds what became of the release that the journey goes to, now that the stack has another.
func (j *journey) superseded(s state.Stack, name string, p *Progress) {
	for _, o := range s.History {
		if o.Release == j.targets[name] {
			p.End, p.To, p.Reason = Ending(o.Kind), o.To, o.Reason
			return
		}
	}
	p.End = EndSuperseded
	p.Reason = state.Reason{ID: reconcile.ReasonRevision, Message: s.Applied.Revision.String() + " came before it was ready"}
}
