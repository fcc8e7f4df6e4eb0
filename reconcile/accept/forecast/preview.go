package forecast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Preview returns what a revision would change, by running Accept and Decide on a fork of the
// state. A revision that needs approval is shown as if approved, together with what it waits for.
func Preview(v *state.View, in accept.Intake, now plan.Now, simulate Simulator) (plan.Plan, error) {
	src, ok := v.Sources.Get(in.Source)
	if !ok {
		return plan.Plan{}, fmt.Errorf("plan: source %s not found", in.Source)
	}
	if !in.CarriedOver {
		in.Bundle = accept.CarryOver(v, in.Bundle)
		in.CarriedOver = true
	}
	fork := state.Fork(v)
	out := plan.Plan{Steps: accept.WaitsOf(v, in, src.Value)}
	if in.Unsigned != nil { // it cannot be approved and was not rendered
		return out, nil
	}
	first := accept.AsApproved(fork.View(), in)
	if err := plan.ApplyToFork(fork, now, first.Items...); err != nil {
		return out, err
	}
	resumed := resumeTiedStacks(v, fork.View(), &first, now)
	if err := plan.ApplyToFork(fork, now, resumed.Items...); err != nil {
		return out, err
	}
	after := fork.View()
	for _, s := range slices.Concat(first.Steps, resumed.Steps) {
		switch s.Action {
		case plan.ActAccept:
			out.Steps = append(out.Steps, withNetworkChanges(after, s, withLeftOut(after, s, serviceSteps(v, after, s)))...)
		case plan.ActRemove:
			out.Steps = append(out.Steps, s)
			out.Steps = append(out.Steps, serviceRemovalSteps(v, s)...)
			out.Steps = appendVolumeRemovals(out.Steps, after, s)
		default:
			out.Steps = append(out.Steps, s)
		}
	}
	out.Steps = append(out.Steps, standingRefusals(after, in, first)...)
	out.Steps = append(out.Steps, nodeWaits(after, in)...)
	after, err := afterNetworkChanges(after, now)
	if err != nil {
		return out, err
	}
	after, err = withFindings(after, in.LookAtHosts, now, simulate)
	if err != nil {
		return out, err
	}
	out.Steps = addPlacements(out.Steps, v, after, now, simulate)
	for i := range out.Steps {
		if s := &out.Steps[i]; s.Node != "" {
			s.NodeName = v.NodeName(s.Node)
		}
	}
	return out, nil
}

// resumeTiedStacks plans the stacks that another one had stopped, and that continue with an accepted revision.
func resumeTiedStacks(before, after *state.View, accepted *plan.Plan, now plan.Now) (p plan.Plan) {
	planned := accepted.Stacks()
	current := ties.Checker{View: before}
	next := ties.Checker{View: after}
	for name, e := range before.Stacks.All() {
		s := e.Value
		_, isPlanned := slices.BinarySearch(planned, name)
		if isPlanned || s.Wanted.Removal() || current.Culprit(&s) == "" || !next.MayResume(&s) {
			continue
		}
		if deployment.WentBack(s) {
			s.Pinned = nil
			deployment.Follow(&s, state.Applied{Revision: s.Wanted.Revision, Release: s.Wanted.Release}, now.Log)
			p.Items = append(p.Items, state.Item{state.Set(name, s)})
		}
		p.Steps = append(p.Steps, plan.Step{
			Action: plan.ActAccept, Cause: plan.CauseRevision, Source: s.Source, Stack: name, Revision: s.Wanted.Revision,
		})
	}
	return p
}

// Back previews a manual rollback of a stack to a stored release.
func Back(v *state.View, stack string, to state.Applied, now plan.Now) ([]plan.Step, error) {
	return previewRelease(v, stack, to, &state.Reason{ID: catalog.StackPinned}, now)
}

// Forward previews the deployment of a stored release from Git, once nothing holds it back.
func Forward(v *state.View, stack string, to state.Applied, now plan.Now) ([]plan.Step, error) {
	return previewRelease(v, stack, to, nil, now)
}

func previewRelease(v *state.View, stack string, to state.Applied, pin *state.Reason, now plan.Now) ([]plan.Step, error) {
	fork := state.Fork(v)
	e, _ := v.Stacks.Get(stack)
	deployment.Follow(&e.Value, to, now.Log)
	e.Value.Pinned = pin
	if err := plan.ApplyToFork(fork, now, state.Item{state.Set(stack, e.Value)}); err != nil {
		return nil, err
	}
	step := plan.Step{Cause: plan.CausePerson, Source: e.Value.Source, Stack: stack, Revision: to.Revision}
	return withNetworkChanges(fork.View(), step, serviceSteps(v, fork.View(), step)), nil
}

// standingRefusals returns steps for the stacks that were already Blocked or Failed. Accept reports
// only changes.
func standingRefusals(v *state.View, in accept.Intake, told plan.Plan) []plan.Step {
	var out []plan.Step
	news := told.Stacks()
	for name, e := range v.Stacks.All() {
		if w := e.Value.Wanted; e.Value.Source == in.Source && change.AwaitsSuccessor(w) && !e.Value.Removing &&
			!slices.Contains(news, name) {
			of := plan.Step{Source: in.Source, Stack: name, Revision: w.Revision}
			out = append(out, stepLike(of, plan.ActWait, plan.CausePrune, w.Reasons[0]))
		}
	}
	for _, f := range in.Bundle.Found {
		e, ok := v.Stacks.Get(f.Name)
		w := e.Value.Wanted
		if _, is := slices.BinarySearch(news, f.Name); is || !ok || e.Value.Source != in.Source || len(w.Reasons) == 0 {
			continue
		}
		of := plan.Step{Source: in.Source, Stack: f.Name, Revision: in.Bundle.Revision}
		switch w.Decision {
		case state.DecisionFailed:
			out = append(out, stepLike(of, plan.ActFail, plan.CauseRevision, w.Reasons[0]))
		case state.DecisionBlocked:
			out = append(out, stepLike(of, plan.ActBlock, plan.CauseRevision, w.Reasons[0]))
		}
	}
	return out
}

// nodeWaits returns a step for each stack whose change waits for its node.
func nodeWaits(v *state.View, in accept.Intake) (out []plan.Step) {
	for i := range in.Bundle.Stacks {
		next := &in.Bundle.Stacks[i]
		e, _ := v.Stacks.Get(next.Name)
		isPending := e.Value.Source == in.Source && !deployment.IsUpToDate(e.Value, e.Value.Wanted)
		if why := deployment.AwaitedNode(v, next); why != nil && isPending {
			of := plan.Step{Source: in.Source, Stack: next.Name, Revision: in.Bundle.Revision}
			out = append(out, stepLike(of, plan.ActWait, plan.CauseRevision, *why))
		}
	}
	return out
}

// serviceSteps describes the change to each service of an accepted stack.
func serviceSteps(before, after *state.View, s plan.Step) []plan.Step {
	st, _ := after.Stacks.Get(s.Stack)
	if st.Value.Applied == nil {
		return nil
	}
	rel, _ := after.Releases.Get(st.Value.Applied.Release)
	old, had := before.Stacks.Get(s.Stack)
	var out []plan.Step
	if !had || old.Value.Applied == nil {
		out = append(out, stepLike(s, plan.ActCreate, plan.CauseRevision, plan.Reasonf(catalog.ReasonRevision, "new stack")))
	}
	follows := restartedDependents(before, after, s.Stack, rel.Value)
	for _, name := range rel.Value.Names() {
		spec, _ := after.Specs.Get(rel.Value.Services[name])
		step := plan.Step{Cause: s.Cause, Source: s.Source, Stack: s.Stack, Service: name, Revision: s.Revision}
		svc, _ := before.Services.Get(state.ServiceKey(s.Stack, name))
		was, ok := before.Specs.Get(svc.Value.Target)
		if !ok || change.StartsAnew(before, state.ServiceKey(s.Stack, name)) && !spec.Value.Service.Job() {
			step.Action = plan.ActCreate
			step.Reason = plan.Reasonf(catalog.ReasonRevision, "%s of %s",
				describeReplicas(&spec.Value.Service, spec.Value.Service.Replicas), spec.Value.Service.Main().Image)
			step.Reason.Message += describeRoutes(&spec.Value.Service)
			out = append(out, step)
			continue
		}
		_, fields := manifest.Compare(was.Value.Service.AsInGit(), spec.Value.Service.AsInGit())
		effect := images.EffectOf(after, s.Stack, svc.Value.Target, &spec.Value.Service)
		step.Fields = fields
		step.Action = plan.ActReplace
		step.Reason.ID = catalog.ReasonRevision
		svc.Value.Scale = deployment.InitialScale(svc.Value, &was.Value.Service, &spec.Value.Service)
		switch dep, freed := follows[name], countReleasedByPartition(before, svc.Value, &spec.Value.Service, s.Stack); {
		case dep != "" && effect != manifest.Replace:
			step.Reason = plan.Reasonf(catalog.TaskRestart,
				"restarts after its dependency %s is replaced (depends_on with restart: true)", dep)
		case effect == manifest.Same:
			relocated := ""
			if old.Value.Applied != nil && !spec.Value.Service.Job() {
				relocated = data.Relocated(&before.ReleaseOf(&old.Value, name, svc.Value.Target).Stack, &rel.Value.Stack,
					&spec.Value.Service)
			}
			if relocated == "" {
				continue
			}
			step.Reason.Message = relocated + " has a new location; existing data is not copied"
		case deployment.MayRepairJob(&was.Value.Service, &spec.Value.Service) && hasFailedTask(before, state.ServiceKey(s.Stack, name)):
			step.Reason.Message = "the failed Job runs again"
		case effect == manifest.InPlace && freed > 0:
			step.Reason.Message = state.Count(freed, "task") + " that the partition kept at an older version"
		case effect == manifest.InPlace:
			step.Action, step.Reason = plan.ActUpdate, plan.InPlaceReason
		default:
			next := &spec.Value.Service
			if st.Value.IsRollback() {
				next = withoutSteps(next)
			}
			update := describeSafeUpdate(before, &rel.Value.Stack, next, svc.Value.Replicas(next))
			if next.Kind == "Job" && next.Replicas > 0 {
				update = "the Job runs again"
			} else if next.Kind == "CronJob" {
				update = "from its next run"
			}
			step.Reason.Message = update + describeDigests(before, s.Stack, next)
			earlier := images.EarlierDigests(after, s.Stack, svc.Value.Target, rel.Value.Services[name])
			if len(earlier) > 0 && s.Cause == plan.CauseRevision {
				note := images.ExplainEarlier(s.Stack, earlier)
				step.Reason.Message += "; " + note.Message
				step.Reason.Next = note.Next
			}
		}
		out = append(out, step)
	}
	for key := range before.Services.Below(s.Stack + "/") {
		name := key[len(s.Stack)+1:]
		if change.DepartureOf(&st.Value, &rel.Value, name).AwaitsPruning() {
			step := stepLike(s, plan.ActRemove, plan.CausePrune, plan.Reasonf(catalog.ReasonPrune, "no longer in Git"))
			step.Service = name
			out = appendVolumeRemovals(append(out, step), after, step)
		}
	}
	for i := range out {
		if h := rel.Value.Stack.Hooks; h != nil && h.OnFailure != "" && out[i].Service == h.OnFailure && out[i].Action != plan.ActRemove {
			out[i].Reason.Message += "; it runs only if the revision fails"
		}
	}
	if had {
		out = append(out, stackSettingSteps(before, after, s, len(out) > 0)...)
	}
	return out
}

// withoutSteps returns a service as a rollback deploys it: no canary runs, and no switch waits for a promotion.
func withoutSteps(s *manifest.Service) *manifest.Service {
	direct := *s
	direct.Canary = nil
	if s.BlueGreen != nil {
		direct.BlueGreen = new(*s.BlueGreen)
		direct.BlueGreen.Promote = false
	}
	return &direct
}

func hasFailedTask(v *state.View, key string) bool {
	return slices.ContainsFunc(deployment.TasksOf(v, key), func(t rollout.Task) bool { return t.Report.Phase == state.PhaseFailed })
}

// countReleasedByPartition counts the tasks that a lowered partition releases for update.
func countReleasedByPartition(v *state.View, svc state.Service, next *manifest.Service, stack string) int {
	if svc.Kept == nil {
		return 0
	}
	n := 0
	for _, t := range v.TasksOf(state.ServiceKey(stack, next.Name)) {
		was, ok := v.Specs.Get(t.Value.Spec)
		notReleased := t.Value.Slot <= next.Partition || t.Value.Slot > svc.Replicas(next)
		if !ok || t.Value.Desired == state.DesiredStop || notReleased {
			continue
		}
		if effect, _ := manifest.Compare(&was.Value.Service, next); effect == manifest.Replace {
			n++
		}
	}
	return n
}

// restartedDependents maps each service that depends_on will restart to the dependency that causes
// it.
func restartedDependents(before, after *state.View, stack string, rel state.Release) map[string]string {
	out := map[string]string{}
	replaced := func(name string) bool {
		was := lookup.Service(before, state.ServiceKey(stack, name)).Target
		effect := images.EffectOf(after, stack, was, after.ServiceSpec(rel.Services[name]))
		return out[name] != "" || before.Specs.Has(was) && effect == manifest.Replace
	}
	for more := true; more; {
		more = false
		for _, name := range rel.Names() {
			for _, dep := range after.ServiceSpec(rel.Services[name]).DependsOn {
				if dep.Restart && out[name] == "" && before.Services.Has(state.ServiceKey(stack, name)) &&
					replaced(dep.Service) {
					out[name], more = dep.Service, true
				}
			}
		}
	}
	return out
}

func serviceRemovalSteps(v *state.View, s plan.Step) []plan.Step {
	var out []plan.Step
	for key := range v.Services.Below(s.Stack + "/") {
		step := stepLike(s, plan.ActRemove, plan.CausePrune, s.Reason)
		step.Service = key[len(s.Stack)+1:]
		out = append(out, step)
	}
	return out
}

// describeStrategy describes how a service's tasks are replaced.
func describeStrategy(s *manifest.Service, replicas int) string {
	order := "stop-first"
	if s.Update.StartFirst {
		order = "start-first"
	}
	batch, p := "all at once", s.Update.Parallelism
	if s.Job() {
		order, p = "stop-first", s.JobLimit.Parallelism
	}
	if p > 0 && (p < replicas || s.IsGlobal()) {
		batch = fmt.Sprintf("%d at a time", p)
	}
	way := batch + ", " + order
	const untilPromoted = "which waits until you promote it"
	switch {
	case s.BlueGreen != nil && s.BlueGreen.Promote:
		way = "all alongside the current tasks (blueGreen), " + untilPromoted
	case s.BlueGreen != nil:
		way = "all alongside the current tasks (blueGreen)"
	case slices.ContainsFunc(s.Canary, func(step manifest.CanaryStep) bool { return step.Promote }):
		way = fmt.Sprintf("canary with %s, %s, then %s", state.Count(len(s.Canary), "step"), untilPromoted, way)
	case len(s.Canary) > 0:
		way = fmt.Sprintf("canary with %s, then %s", state.Count(len(s.Canary), "step"), way)
	}
	if n := min(s.Partition, replicas); n > 0 {
		return fmt.Sprintf("%s, %s; the first %d are not updated (partition)", state.Count(replicas-n, "task"), way, n)
	}
	return describeReplicas(s, replicas) + ", " + way
}

func describeReplicas(s *manifest.Service, replicas int) string {
	if s.IsGlobal() {
		return "a task on each eligible node"
	}
	if a := s.Autoscale; a != nil {
		least, most := a.Bounds()
		return fmt.Sprintf("%s (autoscale %d–%d)", state.Count(replicas, "task"), least, most)
	}
	return state.Count(replicas, "task")
}

// describeSafeUpdate describes the replacement of a service's tasks, including any change of
// strategy that exclusive data forces.
func describeSafeUpdate(v *state.View, stack *manifest.Stack, spec *manifest.Service, replicas int) string {
	tasks := deployment.TasksOf(v, state.ServiceKey(stack.Name, spec.Name))
	e := data.ExclusionOf(v, stack, spec, []rollout.Slot{{Tasks: tasks}})
	requested := describeStrategy(spec, replicas)
	if e.Mount.Target == "" {
		return requested
	}
	safe := *spec
	safe.Update.StartFirst, safe.BlueGreen = false, nil
	budget := ""
	if e.Scope == rollout.ExcludeService && spec.Disruption != (manifest.Disruption{}) {
		budget = ", exceeding the disruption budget"
	}
	if e.Scope == rollout.ExcludeService && (replicas > 1 || spec.IsGlobal()) {
		safe.Update.Parallelism, safe.Canary = 0, nil
	}
	if forced := describeStrategy(&safe, replicas) + budget; forced != requested {
		return fmt.Sprintf("%s, because %s; set x-gitops.shareData if old and new tasks can share it",
			forced, e.Cause())
	}
	return requested
}

// describeDigests tells a plan's reader which unchanged tags may lead to another image.
func describeDigests(v *state.View, stack string, spec *manifest.Service) string {
	var out strings.Builder
	for i := range spec.Containers {
		c := &spec.Containers[i]
		if digest := images.CurrentDigest(v, stack, spec.Name, c); digest != "" && images.FollowsTag(c) {
			fmt.Fprintf(&out, "; image %s may change from %s (pull_policy: always)", c.Image, deployment.ShortDigest(digest))
		} else if c.IsBuilt() && builds.Of(v, stack, c).Digest == "" {
			fmt.Fprintf(&out, "; if %s is built to the same image, that alone replaces nothing", c.Name)
		}
	}
	return out.String()
}

// describeRoutes lists the routes of a new service in a plan.
func describeRoutes(s *manifest.Service) string {
	var urls []string
	for i := range s.Routes {
		urls = append(urls, s.Routes[i].URL(s.Name))
	}
	return describeList(", at ", urls, "more route")
}

// appendVolumeRemovals appends a step for each volume that the pruning step would delete.
func appendVolumeRemovals(out []plan.Step, v *state.View, step plan.Step) []plan.Step {
	st, _ := v.Stacks.Get(step.Stack)
	if st.Value.Applied == nil {
		return out
	}
	rel, _ := v.Releases.Get(st.Value.Applied.Release)
	src, _ := v.Sources.Get(st.Value.Source)
	goes := st.Value.WithVolumes
	if !st.Value.Removing {
		goes = volumes.ArePruned(rel.Value, src.Value.PruneVolumes)
	}
	for _, key := range volumes.LeftBy(v, step.Stack, step.Service) {
		e, _ := v.Volumes.Get(key)
		// listed for another service
		told := slices.ContainsFunc(out, func(s plan.Step) bool {
			return s.Volume == e.Value.Name && s.Node == e.Value.Node
		})
		if !goes || told || volumes.IsClaimed(v, e.Value) || !volumes.IsPrunable(v, rel.Value, e.Value) ||
			isUsedAfterRollout(v, rel.Value, e.Value) {
			continue
		}
		one := step
		one.Volume, one.Node = e.Value.Name, e.Value.Node
		one.Reason.Message = "with its data: " + step.Reason.Message
		out = append(out, one)
	}
	return out
}

// isUsedAfterRollout reports whether a service still uses a volume once its stack has deployed a release. Pruning
// waits for that, so the versions that the release replaces do not protect the volume.
func isUsedAfterRollout(v *state.View, rel state.Release, vol state.Volume) bool {
	return slices.ContainsFunc(data.ServicesUsing(v, vol), func(user string) bool {
		name, isOwn := strings.CutPrefix(user, vol.Stack+"/")
		next := v.Specs.Ref(rel.Services[name])
		return !isOwn || next == nil || next.Value.Service.Partition > 0 ||
			data.UsesVolume(vol.Stack, &next.Value.Service, vol)
	})
}

// stepLike returns a step with the source, stack and revision of s.
func stepLike(s plan.Step, action plan.Action, cause plan.Cause, why state.Reason) plan.Step {
	return plan.Step{Action: action, Cause: cause, Source: s.Source, Stack: s.Stack, Revision: s.Revision, Reason: why}
}
