package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Relation is how a new tip of a source stands to the commit that was accepted before.
type Relation string

// The relations.
const (
	RelationFirst    Relation = ""         // nothing was accepted before
	RelationSame     Relation = "same"     // the same commit
	RelationForward  Relation = "forward"  // the usual case
	RelationRewind   Relation = "rewind"   // the tip is an ancestor of what was accepted
	RelationDiverged Relation = "diverged" // history was rewritten
	RelationUnknown  Relation = "unknown"  // the commits that could tell are not to be had: a person looks, as at a rewind
)

// Review is what policy said of one stack of a revision: of what it would be, and of what would be done to get there. A stack that the revision no longer names has
// one when its removal was judged.
type Review struct {
	Deny     bool
	Findings []manifest.Problem
	Policy   string    // hash of the policy
	Until    time.Time // when the answer may change by itself
}

// Intake is a revision of a source with all that was found out about it.
type Intake struct {
	Source   string
	Bundle   *manifest.Bundle
	Reviews  map[string]Review // by stack
	Relation Relation
	Now      time.Time     // log time
	Unsigned *state.Reason // the signature is missing or unknown: the revision is Blocked as a whole
	// Platforms are those that the images of its services run on, by stack/service; see [state.Spec].
	Platforms map[string][]string
	// Format is the newest of the log that every node reads; 0 = that of this build. What an older node could not read must not be written.
	Format int
	// Unchanged names stacks whose rendering, problems and review equal those already accepted and
	// applied. Accept skips them.
	Unchanged map[string]bool

	approved bool // as if a person had said so
}

// Reasons that acceptance gives.
const (
	ReasonFirst     = "source.first"
	ReasonRewind    = "source.rewind"
	ReasonUnsigned  = "source.unsigned"
	ReasonBudget    = "prune.budget"
	ReasonChanges   = "change.budget"
	ReasonRenamed   = "stack.renamed"
	ReasonPolicy    = rollout.ReasonPolicy
	ReasonBadPolicy = "policy.broken"
	ReasonRender    = "render.failed"
	ReasonOwned     = "stack.owned"
	ReasonVolume    = "volume.owned"
	ReasonSuspended = "stack.suspended"
	ReasonPinned    = "stack.pinned"
	ReasonUpgrade   = "stack.upgrade"
	ReasonRevision  = "revision"
	ReasonPruned    = "prune"
)

// What a stack or source remembers of its problems is bounded, so that an entry stays small whatever its files hold.
const (
	maxProblems     = 50
	maxProblemBytes = 32 << 10 // of all together
	maxMessage      = 2000     // bytes of one
)

// shortened is a problem as it is remembered: a file may call its services anything.
func shortened(p manifest.Problem) manifest.Problem {
	for _, text := range []*string{&p.Message, &p.Service} {
		if len(*text) > maxMessage {
			*text = strings.ToValidUTF8((*text)[:maxMessage], "") + "…"
		}
	}
	return p
}

// remembered are the first problems, as far as they are remembered.
func remembered(all []manifest.Problem) []manifest.Problem {
	var out []manifest.Problem
	size := 0
	for _, p := range all[:min(len(all), maxProblems)] {
		p = shortened(p)
		if size += len(manifest.Canonical(p)); size > maxProblemBytes && len(out) > 0 {
			break
		}
		out = append(out, p)
	}
	return out
}

// Accept says what a revision changes: which stacks follow it, which are blocked, which fail, which are to be removed. A stack that the revision does not change
// costs nothing. One broken or denied stack never holds another one back.
func Accept(v *state.View, in Intake) Plan {
	src, ok := v.Sources.Get(in.Source)
	if !ok {
		return Plan{}
	}
	in.Bundle = CarryOver(v, in.Bundle, in.Format)
	in.Bundle = withUnread(v, in)
	a := accepting{v: v, in: in, src: src.Value, version: src.Version}
	a.run()
	return a.plan
}

// withUnread adds the stacks whose directory the revision has, but nobody could read: one that is a submodule now, or whose name another one has but for its case. Git
// still names them, so they fail, and are not removed.
func withUnread(v *state.View, in Intake) *manifest.Bundle {
	out := *in.Bundle
	for _, p := range in.Bundle.Problems {
		if !strings.HasPrefix(p.Rule, manifest.RuleTree) {
			continue
		}
		for name, e := range v.Stacks.All() {
			s := e.Value
			if s.Source != in.Source || s.Removing || s.Dir != p.File && !strings.HasPrefix(s.Dir, p.File+"/") ||
				slices.ContainsFunc(out.Found, func(f manifest.FoundStack) bool { return f.Name == name }) {
				continue
			}
			p.Stack, p.Severity = name, manifest.Error
			out.Found = append(slices.Clip(out.Found), manifest.FoundStack{Name: name, Dir: s.Dir})
			out.Problems = append(slices.Clip(out.Problems), p)
		}
	}
	return &out
}

type accepting struct {
	v       *state.View
	in      Intake
	src     state.Source
	version uint64
	plan    Plan
	byName  map[string]*manifest.Stack // built on first use
	missing []string                   // cached result of unlisted
	holders map[string]holder          // by volume; see [accepting.taken]
}

func (a *accepting) run() {
	rev := a.in.Bundle.Revision
	next := a.src
	next.Seen, next.Waiting, next.Trouble = rev, nil, nil
	var global []manifest.Problem
	for _, p := range a.in.Bundle.Problems {
		if p.Stack == "" {
			global = append(global, p)
		}
	}
	next.Problems = remembered(global)
	for _, f := range a.in.Bundle.Found {
		if a.in.Unchanged[f.Name] {
			continue
		}
		if why := a.owned(f.Name); why.ID != "" {
			next.Problems = append(next.Problems, manifest.Problem{Severity: manifest.Error, Rule: why.ID, Stack: f.Name, Message: why.Message})
		}
	}
	gone := a.removed()
	next.Waiting = a.holds(gone)
	switch broken := a.broken(); {
	case broken != nil && len(next.Waiting) == 0:
		next.Trouble = broken
		if a.src.Trouble == nil || *a.src.Trouble != *broken {
			a.plan.Steps = append(a.plan.Steps, Step{Action: ActFail, Cause: CauseRevision, Source: a.in.Source, Revision: rev, Reason: *broken})
		}
	case len(next.Waiting) == 0:
		next.Accepted, next.PruneVolumes = rev, a.in.Bundle.Settings.PruneVolumes
		if next.Approved != rev.Commit { // a person's word is for one time: who brings that commit back is asked again
			next.Approved = ""
		}
		a.stacks()
		a.prune(gone)
	case !slices.Equal(next.Waiting, a.src.Waiting):
		for _, why := range next.Waiting {
			a.plan.Steps = append(a.plan.Steps, Step{Action: ActWait, Cause: CauseRevision, Source: a.in.Source, Revision: rev, Reason: why})
		}
	}
	if manifest.Hash(next) != manifest.Hash(a.src) {
		a.plan.Items = append(a.plan.Items, state.Item{state.Put(a.in.Source, a.version, next)})
	}
}

// broken says that the revision as a whole does not render, as when gitops.yaml can't be read: then nothing is known of its stacks, and nothing changes. Of a policy
// source it says that its rules can't be used: those of the revision before stay in force.
func (a *accepting) broken() *state.Reason {
	for _, p := range a.in.Bundle.Problems {
		if p.Stack == "" && p.Severity == manifest.Error {
			why := &state.Reason{ID: ReasonRender, Message: shortened(p).String()}
			if a.src.Policy {
				why.ID = ReasonBadPolicy
			}
			return why
		}
	}
	return nil
}

// holds lists why the revision as a whole waits for a person. An approval is of one commit.
func (a *accepting) holds(gone []string) []state.Reason {
	if a.in.Unsigned != nil {
		return []state.Reason{*a.in.Unsigned}
	}
	rev := a.in.Bundle.Revision
	if a.yes() {
		return nil
	}
	approve := "gitopsctl approve " + a.in.Source
	if rev.Commit != "" { // files that are planned before they are committed have none
		approve += " --revision " + short(rev)
	}
	var why []state.Reason
	if a.src.Accepted.Commit == "" && !a.src.Yes {
		why = append(why, state.Reason{ID: ReasonFirst, Message: "the first revision of a new source needs approval: review `gitopsctl plan`, then run `" + approve + "`"})
	}
	switch a.in.Relation {
	case RelationRewind:
		why = append(why, state.Reason{ID: ReasonRewind, Message: fmt.Sprintf("%s is older than the deployed commit %s because %s was moved back; if this is intended, run `%s`, otherwise push the newer commit again",
			rev, short(a.src.Accepted), rev.Ref, approve)})
	case RelationUnknown:
		why = append(why, state.Reason{ID: ReasonRewind, Message: fmt.Sprintf("cannot determine whether %s is older than the deployed commit %s: the commits between them are missing; review `gitopsctl plan`, then run `%s`",
			rev, short(a.src.Accepted), approve)})
	}
	if r, yes := a.renamed(gone); yes {
		r.Message += "; if this is intended, run `" + approve + "`"
		why = append(why, r)
	}
	if r, hides := a.checkHiddenData(); hides {
		r.Message += "; if this is intended, run `" + approve + "`"
		why = append(why, r)
	}
	if r, over := a.overBudget(gone); over {
		r.Message += "; if this is intended, run `" + approve + "`"
		why = append(why, r)
	}
	if r, over := a.overChange(); over {
		r.Message += "; review `gitopsctl plan`, then run `" + approve + "`"
		why = append(why, r)
	}
	return why
}

// overChange says whether the revision changes more of the services that run than it may unasked. New services disturb nobody.
func (a *accepting) overChange() (state.Reason, bool) {
	budget := a.in.Bundle.Settings.ChangeBudget
	if budget == 0 {
		return state.Reason{}, false
	}
	changed, services := 0, 0
	for i := range a.in.Bundle.Stacks {
		spec := &a.in.Bundle.Stacks[i]
		e, _ := a.v.Stacks.Get(spec.Name)
		if e.Value.Applied == nil || e.Value.Source != a.in.Source {
			continue
		}
		runs, _ := a.v.Releases.Get(e.Value.Applied.Release)
		services += len(runs.Value.Services)
		if a.in.Unchanged[spec.Name] {
			continue
		}
		next := releaseOf(spec)
		for _, name := range runs.Value.Names() {
			if to := next.Services[name]; to != "" && to != runs.Value.Services[name] {
				changed++
			}
		}
	}
	return state.Reason{ID: ReasonChanges, Message: fmt.Sprintf("the revision changes %d of %d services, more than the changeBudget of %d%%", changed, services, budget)}, changed*100 > services*budget
}

// yes says whether a person let the revision go on, whatever it is that it waits for.
func (a *accepting) yes() bool {
	rev := a.in.Bundle.Revision
	return a.in.approved || rev.Commit != "" && a.src.Approved == rev.Commit
}

// now is log time, at the least that of the last entry.
func (a *accepting) now() time.Time {
	if a.in.Now.Before(a.v.At) {
		return a.v.At
	}
	return a.in.Now
}

// renamed says whether a stack that is gone left volumes and a new one seems to be the same by another name: the data would not follow.
func (a *accepting) renamed(gone []string) (state.Reason, bool) {
	for _, name := range gone {
		old, _ := a.v.Stacks.Get(name)
		for _, f := range a.in.Bundle.Found {
			next := a.rendered(f.Name)
			isNew := !has(a.v.Stacks, f.Name) || slices.Contains(old.Value.Successors, f.Name)
			if !isNew || (f.Dir != old.Value.Dir && !a.alike(old.Value, next)) {
				continue
			}
			for _, vol := range a.v.Volumes.All() {
				follows := vol.Value.Kind == manifest.MountVolume && next != nil && slices.ContainsFunc(next.Volumes, func(v manifest.Volume) bool { return v.Name == vol.Value.Name })
				if vol.Value.Stack == name && vol.Value.Kind != manifest.MountBind && !follows {
					stay := "stays under the old name"
					if a.withVolumes(old.Value) {
						stay = "would be deleted with the old stack"
					}
					return state.Reason{ID: ReasonRenamed, Message: fmt.Sprintf("stack %s appears to be renamed to %s; its data (including %s) %s, and %s would start empty: keep the old name with `name: %s`",
						name, f.Name, vol.Value.Name, stay, f.Name, name)}, true
				}
			}
		}
	}
	return state.Reason{}, false
}

// alike says whether a new stack may be an old one whose directory, and so its name, is another: it has the same services and volumes. One that does not render
// may be any.
func (a *accepting) alike(old state.Stack, next *manifest.Stack) bool {
	if old.Applied == nil || next == nil {
		return old.Applied != nil
	}
	rel, _ := a.v.Releases.Get(old.Applied.Release)
	return len(rel.Value.Services) == len(next.Services) && len(rel.Value.Stack.Volumes) == len(next.Volumes) &&
		!slices.ContainsFunc(next.Services, func(s manifest.Service) bool { return rel.Value.Services[s.Name] == "" }) &&
		!slices.ContainsFunc(next.Volumes, func(v manifest.Volume) bool {
			return !slices.ContainsFunc(rel.Value.Stack.Volumes, func(o manifest.Volume) bool { return o.Key == v.Key })
		})
}

func short(r manifest.Revision) string { return r.Commit[:min(8, len(r.Commit))] }

// withVolumes says whether the volumes of a stack that the revision no longer names go with it: by its own last word, or else by the revision's.
func (a *accepting) withVolumes(s state.Stack) bool {
	if s.Applied == nil {
		return false
	}
	rel, _ := a.v.Releases.Get(s.Applied.Release)
	return withVolumes(rel.Value, a.in.Bundle.Settings.PruneVolumes)
}

// gated says whether changes of a stack wait for a person, or for a time.
func (a *accepting) gated(s state.Stack) bool {
	rel, _ := a.v.Releases.Get(s.Applied.Release)
	return rel.Value.Stack.Gated()
}

func (a *accepting) pruneOff(s state.Stack) bool {
	if off := a.in.Bundle.Settings.PruneOff; off || s.Applied == nil {
		return off
	}
	r, _ := a.v.Releases.Get(s.Applied.Release)
	return r.Value.Stack.PruneOff
}

// overBudget says whether the revision removes more than it may unasked: more than the budget of the source's stacks, services or volumes, or all of one of these.
func (a *accepting) overBudget(gone []string) (state.Reason, bool) {
	if len(gone) == 0 && !a.dropsServices() {
		return state.Reason{}, false
	}
	budget := a.in.Bundle.Settings.PruneBudget
	if budget == 0 {
		budget = manifest.DefaultPruneBudget
	}
	gone = slices.DeleteFunc(slices.Clone(gone), func(name string) bool { // what never began is no loss
		s, _ := a.v.Stacks.Get(name)
		return s.Value.Applied == nil
	})
	stacks, services, lost := 0, 0, 0
	for name, s := range a.v.Stacks.All() {
		if s.Value.Source != a.in.Source || s.Value.Removing || s.Value.Applied == nil {
			continue
		}
		stacks++
		rel, _ := a.v.Releases.Get(s.Value.Applied.Release)
		services += len(rel.Value.Services)
		if slices.Contains(gone, name) {
			lost += len(rel.Value.Services)
			continue
		}
		next := a.rendered(name)
		if next == nil || next.PruneOff {
			continue
		}
		for _, svc := range rel.Value.Names() {
			if next.Service(svc) == nil {
				lost++
			}
		}
	}
	over := func(lost, of int) bool { return lost > 0 && (lost == of || lost*100 > of*budget) }
	switch {
	case over(len(gone), stacks):
		return state.Reason{ID: ReasonBudget, Message: fmt.Sprintf("the revision removes %d of %d stacks (%s); the prune budget is %d%%", len(gone), stacks, strings.Join(gone, ", "), budget)}, true
	case over(lost, services):
		return state.Reason{ID: ReasonBudget, Message: fmt.Sprintf("the revision removes %d of %d services; the prune budget is %d%%", lost, services, budget)}, true
	}
	if data, of := a.lostVolumes(gone); over(len(data), of) {
		return state.Reason{ID: ReasonBudget, Message: fmt.Sprintf("the revision deletes %d of %d volumes with their data (%s); the prune budget is %d%%", len(data), of, strings.Join(data, ", "), budget)}, true
	}
	return state.Reason{}, false
}

// stacks takes the revision's stacks one by one.
func (a *accepting) stacks() {
	problems := map[string][]manifest.Problem{}
	for _, p := range a.in.Bundle.Problems {
		if p.Stack != "" && !a.in.Unchanged[p.Stack] {
			problems[p.Stack] = append(problems[p.Stack], p)
		}
	}
	judged := map[string]bool{} // the revision may give several directories one name
	for _, f := range a.in.Bundle.Found {
		if !a.in.Unchanged[f.Name] && !judged[f.Name] {
			judged[f.Name] = true
			a.stack(f, a.rendered(f.Name), problems[f.Name])
		}
	}
}

// owned says that a stack of that name is another source's.
func (a *accepting) owned(name string) state.Reason {
	e, ok := a.v.Stacks.Get(name)
	if !ok || e.Value.Source == a.in.Source || e.Value.Removing {
		return state.Reason{}
	}
	return state.Reason{ID: ReasonOwned, Message: fmt.Sprintf("stack %s belongs to source %s: rename one of the two stacks", name, e.Value.Source)}
}

// stack says what the revision means for one stack.
func (a *accepting) stack(f manifest.FoundStack, spec *manifest.Stack, problems []manifest.Problem) {
	entry, known := a.v.Stacks.Get(f.Name)
	old := entry.Value
	rev := a.in.Bundle.Revision
	if why := a.owned(f.Name); why.ID != "" {
		a.plan.Steps = append(a.plan.Steps, Step{Action: ActBlock, Cause: CauseRevision, Source: a.in.Source, Stack: f.Name, Revision: rev, Reason: why})
		return
	}
	next := old
	next.Name, next.Source, next.Dir, next.Removing, next.WithVolumes = f.Name, a.in.Source, f.Dir, false, false
	next.Unlisted, next.Successors = false, nil
	next.Wanted = state.Wanted{Revision: rev, Problems: remembered(problems), Decision: state.DecisionAccepted}
	review := a.in.Reviews[f.Name]
	var release state.Release
	switch {
	case spec == nil:
		next.Wanted.Decision = state.DecisionFailed
		next.Wanted.Reasons = []state.Reason{{ID: ReasonRender, Message: firstError(problems)}}
	default:
		release = releaseOf(spec)
		next.Wanted.Release = manifest.Hash(release)
		a.learn(release, spec)
		review.judge(&next.Wanted)
		if why := cmp.Or(a.tooNew(spec), a.taken(spec)); why != nil && !review.Deny {
			next.Wanted.Decision, next.Wanted.Reasons = state.DecisionBlocked, []state.Reason{*why}
		}
	}
	if WentBack(old) && next.Wanted.Release != old.Wanted.Release {
		next.Pinned = nil
	}
	held := a.held(next, spec)
	gated := held == nil && spec != nil && spec.Gated() && !a.in.approved && !follows(old, next.Wanted)
	if held != nil && held.ID == ReasonSuspended && old.Suspended == nil && next.Wanted.Decision == state.DecisionAccepted {
		next.Wanted.Reasons = []state.Reason{*held} // Git says so: status has it from here
	}
	wasListed := known && !old.Removing && !old.Unlisted
	unchanged := wasListed && old.Dir == next.Dir && sameWanted(old.Wanted, next.Wanted)
	waiting := held != nil || (gated && has(a.v.Releases, next.Wanted.Release))
	if unchanged && (waiting || follows(old, next.Wanted)) {
		return
	}
	step := Step{Cause: CauseRevision, Source: a.in.Source, Stack: f.Name, Revision: rev}
	var item state.Item
	switch {
	case next.Wanted.Decision == state.DecisionFailed:
		step.Action, step.Reason = ActFail, next.Wanted.Reasons[0]
	case next.Wanted.Decision == state.DecisionBlocked:
		step.Action, step.Reason = ActBlock, next.Wanted.Reasons[0]
	case held != nil:
		step.Action, step.Reason = ActWait, *held
	case gated: // Decide says when it follows
		item = a.store(release, spec)
	case known && follows(old, next.Wanted) && old.Wanted.Revision == rev && old.Wanted.Decision == state.DecisionAccepted && !old.Removing:
		// Only what is said of it is new, as when another leader knows more of its images: nobody accepts it a second time.
	default:
		if next.Applied == nil || next.Applied.Release != next.Wanted.Release || old.Removing { // what was being removed begins anew
			item = append(a.store(release, spec), Move(a.v, &next, release, a.now())...)
			Follow(&next, state.Applied{Revision: a.in.Bundle.Revision, Release: next.Wanted.Release}, a.now())
		}
		step.Action, step.Reason = ActAccept, state.Reason{ID: ReasonRevision, Message: fmt.Sprintf("deploying %s", rev)}
	}
	item = append(item, state.Put(f.Name, entry.Version, next))
	a.plan.Items = append(a.plan.Items, item)
	if step.Action != "" {
		a.plan.Steps = append(a.plan.Steps, step)
	}
}

// tooNew says that a stack asks for what a node of the cluster does not know yet.
func (a *accepting) tooNew(spec *manifest.Stack) *state.Reason {
	if a.in.Format == 0 {
		return nil
	}
	who, key := newKey(spec, a.in.Format)
	if key == "" {
		return nil
	}
	return &state.Reason{ID: ReasonUpgrade, Message: fmt.Sprintf("%s uses %s, which an older gitopsd in the cluster does not support: upgrade all nodes, then run `gitopsctl sync %s`", who, key, spec.Name)}
}

// newKey finds a key that nodes would leave out which read the log up to a format only, and who has it.
func newKey(spec *manifest.Stack, format int) (who, key string) {
	type use struct {
		key  string
		used bool
	}
	first := func(since int, all ...use) string {
		if i := slices.IndexFunc(all, func(u use) bool { return u.used }); since > format && i >= 0 {
			return all[i].key
		}
		return ""
	}
	if key = first(3, use{"x-gitops: approval", spec.Approval}, use{"x-gitops: windows", len(spec.Windows) > 0}, use{"x-gitops: hooks", spec.Hooks != nil}); key != "" {
		return spec.Name, key
	}
	for i := range spec.Services {
		s := &spec.Services[i]
		some := func(has func(manifest.Container) bool) bool { return slices.ContainsFunc(s.Containers, has) }
		key = cmp.Or(
			first(3, use{"x-gitops: rollout", len(s.Canary) > 0 || s.BlueGreen != nil || s.RolloutDeadline > 0}, use{"x-gitops: stateful", s.Stateful},
				use{"x-gitops: schedule", s.Schedule != nil}, use{"x-gitops: job", s.JobLimit != manifest.JobLimit{}}, use{"x-gitops: autoscale", s.Autoscale != nil},
				use{"x-gitops: disruption", s.Disruption != manifest.Disruption{}}, use{"x-gitops: drain", len(s.Drain.Command) > 0},
				use{"x-gitops: readiness", some(func(c manifest.Container) bool { return c.Readiness != nil })},
				use{"x-gitops: init", some(func(c manifest.Container) bool { return c.InitContainer })}),
			first(4, use{"x-gitops: stateful: partition", s.Partition > 0}, use{"x-gitops: autoscale: requests", s.Autoscale != nil && slices.ContainsFunc(s.Autoscale.Metrics, func(m manifest.ScaleMetric) bool { return m.Resource == manifest.ResourceRequests })},
				use{"depends_on between containers of one task", some(func(c manifest.Container) bool { return len(c.DependsOn) > 0 })}),
			first(5, use{"x-gitops: shareData", s.ShareData}, use{"x-gitops: restartUnhealthy", s.KeepUnhealthy}))
		if key != "" {
			return s.Name, key
		}
	}
	return "", ""
}

// judge writes the review into what is wanted of the stack.
func (r Review) judge(w *state.Wanted) {
	w.Verdict = state.Verdict{Policy: r.Policy, Deny: r.Deny, Until: r.Until}
	w.Problems = append(slices.Clone(w.Problems), remembered(r.Findings)...)
	if !r.Deny {
		return
	}
	w.Decision = state.DecisionBlocked
	errs := slices.DeleteFunc(slices.Clone(r.Findings), func(p manifest.Problem) bool { return p.Severity != manifest.Error })
	for _, p := range remembered(errs) { // also where many notices come before them
		w.Reasons = append(w.Reasons, state.Reason{ID: ReasonPolicy, Message: p.String()})
	}
}

// held says why a stack does not follow Git although its revision is fine.
func (a *accepting) held(old state.Stack, spec *manifest.Stack) *state.Reason {
	switch {
	case old.Pinned != nil:
		return old.Pinned
	case old.Suspended != nil:
		return old.Suspended
	case spec != nil && spec.Suspended:
		return &state.Reason{ID: ReasonSuspended, Message: "suspended in Git (suspend: true)"}
	}
	return nil
}

// WentBack says whether a stack as a whole went back to its stable release, and stays there until Git asks for something else.
func WentBack(s state.Stack) bool { return s.Pinned != nil && s.Pinned.ID == ReasonRolledBack }

func sameWanted(a, b state.Wanted) bool {
	a.Revision, b.Revision = manifest.Revision{}, manifest.Revision{}
	return manifest.Hash(a) == manifest.Hash(b)
}

// follows says whether what is applied is what is wanted, or may not be.
func follows(s state.Stack, w state.Wanted) bool {
	return w.Decision != state.DecisionAccepted || s.Applied != nil && s.Applied.Release == w.Release
}

func firstError(ps []manifest.Problem) string {
	for _, p := range ps {
		if p.Severity == manifest.Error {
			return shortened(p).String()
		}
	}
	return "the stack failed to render"
}

// stalledLater says whether the applied release was Deployed, and stalled since for want of a node: that is no failure of its rollout.
func stalledLater(s *state.Stack) bool {
	return stalledStable(s) && (rollout.Awaits(s.Outcome.Reason) || noPlace(s.Outcome.Reason))
}

// stalledStable says whether the applied release is what was Deployed last, and stalled: now, or when a person went back to it.
func stalledStable(s *state.Stack) bool {
	return s.Outcome.Kind == state.Stalled && s.Applied != nil && s.Stable != nil && *s.Applied == *s.Stable
}

// Follow makes a release the one that a stack should be. The outcome of what was applied before goes into the history: superseded, if it had not ended; Deployed, if it
// stalled only later.
func Follow(s *state.Stack, to state.Applied, now time.Time) {
	if s.Applied != nil && s.Applied.Revision != to.Revision { // the same one again, with a new secret, is no new line of history
		last := s.Outcome
		back := slices.ContainsFunc(s.History, func(o state.Outcome) bool { return o.Revision == last.Revision })
		switch {
		case stalledLater(s), stalledStable(s) && !back: // as after a job that a person ran
			last.Kind, last.Reason = state.Deployed, state.Reason{}
		case last.Kind == "":
			last.Kind, last.Ended = state.Superseded, now
			last.Reason = state.Reason{ID: ReasonRevision, Message: fmt.Sprintf("superseded by %s before it was ready", to.Revision)}
		}
		s.History = append([]state.Outcome{last}, s.History...)
		if oldest := state.KeepHistory; len(s.History) > oldest {
			if s.History[oldest].Release == to.Release { // what became of that says whether its jobs were done: see didBefore
				oldest--
			}
			s.History = slices.Delete(s.History, oldest, oldest+1)
		}
	}
	s.Applied, s.Back, s.Banned = &to, nil, nil
	s.Outcome = state.Outcome{Revision: to.Revision, Release: to.Release, Started: now}
}

// releaseOf splits a rendered stack into itself and the hashes of its services.
func releaseOf(spec *manifest.Stack) state.Release {
	r := state.Release{Stack: *spec, Services: make(map[string]string, len(spec.Services))}
	r.Stack.Services = nil
	for i := range spec.Services {
		r.Services[spec.Services[i].Name] = manifest.Hash(&spec.Services[i])
	}
	return r
}

// Rendered puts a release and its specs together again; ok is false when a part of it is not kept any more.
func Rendered(v *state.View, release string) (manifest.Stack, bool) {
	r, ok := v.Releases.Get(release)
	if !ok {
		return manifest.Stack{}, false
	}
	out := r.Value.Stack
	for _, name := range r.Value.Names() {
		s, ok := v.Specs.Get(r.Value.Services[name])
		if !ok {
			return manifest.Stack{}, false
		}
		out.Services = append(out.Services, s.Value.Service)
	}
	return out, true
}

// Earlier is all that a failed rollout of the stack could go back to, gathered in one stack for policy to judge: the services of the stable release, and those that
// were stable on their own. ok is false where there is nothing to go back to.
func Earlier(v *state.View, stack string) (manifest.Stack, bool) {
	e, ok := v.Stacks.Get(stack)
	if !ok || e.Value.Applied == nil {
		return manifest.Stack{}, false
	}
	applied, _ := v.Releases.Get(e.Value.Applied.Release)
	stable := applied
	if e.Value.Stable != nil {
		stable, _ = v.Releases.Get(e.Value.Stable.Release)
	}
	out := stable.Value.Stack
	seen := map[string]bool{}
	for _, name := range applied.Value.Names() { // judged with its revision
		seen[applied.Value.Services[name]] = true
	}
	add := func(hash string) {
		if s, ok := v.Specs.Get(hash); ok && !seen[hash] {
			seen[hash] = true
			out.Services = append(out.Services, s.Value.Service)
		}
	}
	for _, name := range stable.Value.Names() {
		add(stable.Value.Services[name])
	}
	for _, svc := range v.Services.Below(stack + "/") {
		add(svc.Value.Stable)
		if k := svc.Value.Kept; k != nil {
			add(k.Spec)
		}
	}
	return out, len(out.Services) > 0
}

// store returns the change that puts a release into the log, for the item that names it. Those of its specs that are new come before it, in items of their own: those of a large
// stack fill several entries.
func (a *accepting) store(r state.Release, spec *manifest.Stack) state.Item {
	for i := range spec.Services {
		h := manifest.Hash(&spec.Services[i])
		if !has(a.v.Specs, h) {
			a.plan.Items = append(a.plan.Items, state.Item{state.Set(h, state.Spec{Service: spec.Services[i], Platforms: a.in.Platforms[state.ServiceKey(spec.Name, spec.Services[i].Name)]})})
		}
	}
	if h := manifest.Hash(r); !has(a.v.Releases, h) {
		return state.Item{state.Set(h, r)}
	}
	return nil
}

// learn records the platforms of images that were found out after their specs came into the log.
func (a *accepting) learn(r state.Release, spec *manifest.Stack) {
	for i := range spec.Services {
		name := spec.Services[i].Name
		platforms := a.in.Platforms[state.ServiceKey(spec.Name, name)]
		if len(platforms) == 0 {
			continue
		}
		if e, ok := a.v.Specs.Get(r.Services[name]); ok && len(e.Value.Platforms) == 0 {
			e.Value.Platforms = platforms
			a.plan.Items = append(a.plan.Items, state.Item{state.Set(r.Services[name], e.Value)})
		}
	}
}

func has[T state.Object](t state.Table[T], key string) bool { return t.Ref(key) != nil }

// rendered returns a stack of the revision, or nil if it does not render.
func (a *accepting) rendered(name string) *manifest.Stack {
	if a.byName == nil {
		a.byName = make(map[string]*manifest.Stack, len(a.in.Bundle.Stacks))
		for i := range a.in.Bundle.Stacks {
			a.byName[a.in.Bundle.Stacks[i].Name] = &a.in.Bundle.Stacks[i]
		}
	}
	return a.byName[name]
}

// dropsServices reports whether the revision removes a service from a stack that it keeps.
func (a *accepting) dropsServices() bool {
	for i := range a.in.Bundle.Stacks {
		next := &a.in.Bundle.Stacks[i]
		if a.in.Unchanged[next.Name] {
			continue
		}
		if e := a.v.Stacks.Ref(next.Name); e != nil && e.Value.Applied != nil {
			rel, _ := a.v.Releases.Get(e.Value.Applied.Release)
			if slices.ContainsFunc(rel.Value.Names(), func(name string) bool { return next.Service(name) == nil }) {
				return true
			}
		}
	}
	return false
}
