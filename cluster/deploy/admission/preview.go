package admission

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PlanBundle previews a bundle that the caller rendered.
func (rv *Reviewer) PlanBundle(ctx context.Context, b *manifest.Bundle) (api.Preview, error) {
	if e := rv.View().Sources.Ref(b.Source); b.Policy != nil || e != nil && e.Value.Policy && len(b.Found) == 0 {
		return rv.planPolicy(ctx, b)
	}
	if b.Source == "" { // default to the only source
		if names := stackSources(rv.View()); len(names) == 1 {
			b.Source = names[0]
		}
	}
	// Before the first source is added, the bundle is planned as that source.
	isFirst := len(stackSources(rv.View())) == 0 && b.Source != "" && rv.View().Sources.Ref(b.Source) == nil
	if !isFirst && !slices.Contains(stackSources(rv.View()), b.Source) {
		return api.Preview{}, api.NotFoundf("source", b.Source, stackSources(rv.View()))
	}
	if b.Revision.Commit == "" {
		if err := rv.completeSecrets(ctx, b); err != nil {
			return api.Preview{}, err
		}
	}
	loaded := &Loaded{Bundle: b}
	p, err := rv.preview(ctx, loaded)
	if err == nil {
		p.Steps = append(p.Steps, uncomparedSteps(rv.View(), loaded.Bundle, p.Steps)...)
		p = withoutUnadopted(rv.View(), p)
	}
	return p, err
}

// PlanRevision fetches, renders and previews a ref of a source.
func (rv *Reviewer) PlanRevision(ctx context.Context, source, ref string) (api.Preview, error) {
	e, ok := rv.View().Sources.Get(source)
	if !ok {
		return api.Preview{}, api.NotFoundf("source", source, stackSources(rv.View()))
	}
	src, err := rv.OpenSource(e.Value)
	if err != nil {
		return api.Preview{}, err
	}
	src.DefaultTag = PlannedTag(ctx, rv.cfg.Sources, src, e.Value.Accepted)
	loaded, err := rv.load(runtime.Unreviewed(ctx), src, manifest.Revision{Ref: ref})
	if err != nil {
		return api.Preview{}, api.Invalidf("%v", err)
	}
	if e.Value.Policy && loaded.Unsigned != nil {
		return api.Preview{}, api.Deniedf(loaded.Unsigned.ID, "%s", loaded.Unsigned.Message)
	}
	if e.Value.Policy {
		return rv.planPolicy(ctx, loaded.Bundle)
	}
	return rv.preview(ctx, loaded)
}

// TestSource checks access to a source step by step.
func (rv *Reviewer) TestSource(ctx context.Context, s api.SourceSpec) (api.SourceReport, error) {
	src := SourceOf(s)
	if s.URL == "" { // an existing source
		e, ok := rv.View().Sources.Get(s.Name)
		if !ok {
			return api.SourceReport{}, api.NotFoundf("source", s.Name, rv.View().Sources.Keys())
		}
		var err error
		if src, err = rv.OpenSource(e.Value); err != nil {
			return api.SourceReport{}, err
		}
	}
	report, err := rv.cfg.Sources.Test(ctx, src)
	if err == nil && report.OK() && src.Policy {
		report.Steps = append(report.Steps, rv.testPolicy(ctx, src))
	}
	return report, err
}

func (rv *Reviewer) preview(ctx context.Context, loaded *Loaded) (api.Preview, error) {
	member := roundMemberOf(ctx)
	if pacer, isPaced := rv.cfg.Sources.(Pacer); isPaced && !member.isRenewal {
		pacer.Expect(loaded.Bundle.Source)
	}
	rv.askNodes(ctx, loaded.Bundle.Source)
	ctx = runtime.Unreviewed(ctx)
	rv.failRefused(loaded)
	in, err := rv.reviewInRound(ctx, loaded, member.round)
	if err != nil {
		return api.Preview{}, err
	}
	v, err := withSource(rv.View(), in.loaded.Bundle.Source)
	if err != nil {
		return api.Preview{}, err
	}
	b, err := rv.cfg.Secrets.PreviewBundle(ctx, v, in.loaded.Bundle)
	if err != nil {
		return api.Preview{}, err
	}
	b = accept.CarryOver(v, b)
	input := accept.Intake{
		Source:    b.Source,
		Bundle:    b,
		Reviews:   in.reviews,
		Relation:  accept.RelationForward,
		Unsigned:  in.loaded.Unsigned,
		Now:       rv.Now().Log,
		Platforms: in.platforms,
		Format:    rv.View().Readable(rv.cfg.ID),

		MountedFiles: rv.blobOpener(in.loaded).Texts(),
		ChangedFiles: rv.blobOpener(in.loaded).ChangedFiles,
		Mounts:       rv.lookAtDisks(ctx, in),
		CarriedOver:  true,
	}
	if input.Reviews, err = rv.reviewPlan(ctx, v, input, in.images); err != nil {
		return api.Preview{}, err
	}
	input.Reviews = rv.reviewTeam(v, input, in)
	if rv.cfg.LookAtHosts != nil {
		input.LookAtHosts = rv.cfg.LookAtHosts(ctx)
	}
	plan, err := decide.Forecast(v, input, rv.Now())
	if err != nil {
		return api.Preview{}, fmt.Errorf("plan %s: %w", b.Revision, err)
	}
	plan.Steps = append(plan.Steps, keptSteps(v, b, plan.Steps)...)
	hideRefs(plan.Steps)
	rv.addFileDiffs(v, plan.Steps, in.loaded, b)
	rv.addImageWarnings(ctx, v, in, plan.Steps)
	rv.addImageChanges(ctx, v, b, plan.Steps)
	out := api.PreviewOf(v, b, plan.Steps)
	out.Unchecked = discovery.Unchecked(input.Bundle, input.MountedFiles, plan.Steps)
	if rv.cfg.UndoNotes != nil {
		out.Checkpoints = rv.cfg.UndoNotes(ctx, b, plan.Steps)
	}
	if rv.cfg.BackupWarnings != nil {
		out.Problems = slices.Concat(out.Problems, rv.cfg.BackupWarnings(v, b, plan.Steps))
	}
	for i := range b.Stacks {
		st := &b.Stacks[i]
		out.Problems = slices.Concat(out.Problems, unsetSecretWarnings(v, st))
		out.Charts = append(out.Charts, chartChanges(v, b.Source, st)...)
		out.Findings = append(out.Findings, input.Reviews[st.Name].Findings...)
		if e, known := v.Stacks.Get(st.Name); known && !changesStack(plan, st.Name) {
			warnings := outOfSyncWarnings(v, st.Name, b.Source)
			if len(warnings) == 0 { // spares the hash of the release
				continue
			}
			if release, _, _ := operate.StoreRelease(v, st, nil); release == e.Value.Wanted.Release { // a revert differs
				out.Problems = append(out.Problems, warnings...)
			}
			continue
		}
		out.Problems = append(out.Problems, standbyWarnings(v, st)...)
		for _, a := range in.stacks[st.Name].applied {
			out.Hardening = append(out.Hardening, api.Hardening{Stack: st.Name, Applied: a})
		}
	}
	out = withoutUnadopted(v, out)
	out.Known = knownProblems(v, out)
	return out, nil
}

// keptSteps returns a step for each stack and service that a revision drops and that keeps running.
func keptSteps(v *state.View, b *manifest.Bundle, steps []plan.Step) (out []plan.Step) {
	add := func(stack, service string) {
		hasStep := slices.ContainsFunc(steps, func(s plan.Step) bool {
			return s.Stack == stack && s.Service == service && (service != "" || s.Cause == plan.CausePrune)
		})
		if !hasStep && !api.IsSettled(steps, stack) {
			out = append(out, plan.Step{
				Action: plan.ActUpdate, Cause: plan.CausePrune, Source: b.Source, Stack: stack, Service: service,
				Revision: b.Revision, Reason: state.Reason{
					ID: catalog.ReasonPrune, Message: "no longer in Git, but keeps running because pruning is off",
				},
			})
		}
	}
	isFatal := func(p manifest.Problem) bool { return p.Stack == "" && p.Severity == manifest.Error }
	if slices.ContainsFunc(b.Problems, isFatal) {
		return nil // the revision may not list all its stacks
	}
	for name, e := range v.Stacks.All() {
		s := &e.Value
		if s.Source != b.Source || s.Applied == nil || s.Removing || s.Unlisted {
			continue
		}
		applied, _ := v.Releases.Get(s.Applied.Release)
		isFound := slices.ContainsFunc(b.Found, func(f manifest.FoundStack) bool { return f.Name == name })
		if !isFound && (b.Settings.PruneOff || applied.Value.Stack.PruneOff) {
			add(name, "")
		}
		if at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == name }); at >= 0 {
			for _, service := range applied.Value.Names() {
				if next := &b.Stacks[at]; next.PruneOff && next.Service(service) == nil {
					add(name, service)
				}
			}
		}
	}
	return out
}

// withSource returns a view in which a source exists.
func withSource(v *state.View, name string) (*state.View, error) {
	if v.Sources.Ref(name) != nil {
		return v, nil
	}
	fork := state.Fork(v)
	_, err := fork.Try(v.At, []state.Item{{state.Set(name, state.Source{Name: name, Yes: true})}})
	return fork.View(), err
}

// blobOpener opens the files of a revision, and those that this node has stored.
func (rv *Reviewer) blobOpener(loaded *Loaded) filediff.Opener {
	return func(digest string) (io.ReadCloser, error) {
		switch ref, isNew := loaded.Bundle.Blobs[digest]; {
		case ref.Data != nil:
			return io.NopCloser(bytes.NewReader(ref.Data)), nil
		case isNew && loaded.Open != nil:
			return loaded.Open(ref)
		}
		return rv.cfg.Blobs.Open(digest)
	}
}

// addFileDiffs adds the text of changed files to the steps, as far as this node or the revision has it.
// planned is the loaded bundle as it would be deployed.
func (rv *Reviewer) addFileDiffs(v *state.View, steps []plan.Step, loaded *Loaded, planned *manifest.Bundle) {
	open := rv.blobOpener(loaded)
	addWrittenWarnings(v, steps, planned, open)
	for _, s := range steps {
		if len(s.Fields) == 0 {
			continue
		}
		for i := range loaded.Bundle.Stacks {
			if st := &loaded.Bundle.Stacks[i]; st.Name == s.Stack && st.Service(s.Service) != nil {
				filediff.Annotate(s.Fields, st.Service(s.Service), open)
			}
		}
	}
}

// IsShownInPlans reports whether an outcome may appear in a plan that does not change its stack.
func IsShownInPlans(kind state.OutcomeKind) bool {
	return slices.Contains([]state.OutcomeKind{state.RolledBack, state.Aborted, state.Stalled}, kind)
}

// outOfSyncWarnings warns about a stack that has no step because its rollout of the same version failed. The
// cause is left out, because it may quote a container's output.
func outOfSyncWarnings(v *state.View, stack, source string) []manifest.Problem {
	outcomes := deployment.All(v.Stacks.Ref(stack).Value)
	if len(outcomes) > 0 && !IsShownInPlans(outcomes[0].Kind) { // spares the status
		return nil
	}
	st, _ := status.OfStack(v, stack)
	if st.Source != source || st.Sync != status.OutOfSync || !IsShownInPlans(st.Outcome.Kind) {
		return nil
	}
	return []manifest.Problem{{
		Severity: manifest.Warn, Rule: "plan.out-of-sync", Stack: stack,
		Message: fmt.Sprintf("the rollout of this version ended as %s; see `gitopsctl diff %s`", st.Outcome.Kind, stack),
	}}
}

// stackSources returns the names of all sources except previews and the policy source.
func stackSources(v *state.View) []string {
	return slices.DeleteFunc(v.Sources.Keys(), func(name string) bool {
		e, _ := v.Sources.Get(name)
		return e.Value.Policy || api.IsPreviewSource(name)
	})
}

// unsetSecretWarnings warns about external secrets that have no value.
func unsetSecretWarnings(v *state.View, st *manifest.Stack) []manifest.Problem {
	var out []manifest.Problem
	for _, sec := range st.Secrets {
		if _, ok := v.Secrets.Get(sec.Name); sec.External && !ok {
			out = append(out, manifest.Problem{Severity: manifest.Warn, Rule: "secret-unset", Stack: st.Name,
				Message: fmt.Sprintf(
					"external secret %s is not set; run `gitopsctl secret set %s` first, or an update that needs it fails",
					sec.Name, sec.Name)})
		}
	}
	return out
}

// standbyWarnings says what the standbys of a stack could not do in this cluster.
func standbyWarnings(v *state.View, st *manifest.Stack) (out []manifest.Problem) {
	for i := range st.Services {
		if st.Services[i].Standby == nil {
			continue
		}
		if why := volumes.CheckStandbyServers(v, state.ServiceKey(st.Name, st.Services[i].Name)); why.ID != "" {
			out = append(out, manifest.Problem{Severity: manifest.Warn, Rule: why.ID, Stack: st.Name, Message: why.Message})
		}
	}
	return out
}

func changesStack(p plan.Plan, stack string) bool {
	for _, s := range p.Steps {
		if s.Stack == stack {
			return true
		}
	}
	return false
}
