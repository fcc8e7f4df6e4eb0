package admission

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// teamChecker returns the checker of a source under the active policy.
func (rv *Reviewer) teamChecker(v *state.View, source string, found []manifest.FoundStack) *team.Checker {
	var settings team.Settings
	var candidates []team.Node
	if engine := rv.engine.Load(); engine != nil && len(engine.Teams().Sources) > 0 {
		settings, candidates = engine.Teams(), nodes.TeamNodes(v)
	}
	return team.NewChecker(v, settings, source, candidates, found)
}

// narrowPorts applies [team.Limits.NarrowPorts] to the ports as they were rendered, and returns its notices by stack.
func (in *revision) narrowPorts(engine *policy.Engine) map[string][]manifest.Problem {
	limits, notices := engine.Teams().Of(in.loaded.Bundle.Source), map[string][]manifest.Problem{}
	for i, current := range in.loaded.Bundle.Stacks {
		if current.Format == "" {
			continue
		}
		spec := current
		spec.Services = slices.Clone(spec.Services)
		for s, ports := range in.stacks[spec.Name].ports {
			spec.Services[s].Ports = ports
		}
		spec, notices[spec.Name] = limits.NarrowPorts(spec)
		hasSamePorts := func(a, b manifest.Service) bool { return slices.Equal(a.Ports, b.Ports) }
		if !slices.EqualFunc(spec.Services, current.Services, hasSamePorts) {
			in.replaceStack(i, spec)
		}
	}
	return notices
}

// reviewTeam adds to the reviews what the source may not use. The result depends on the other stacks, so it is
// never cached.
func (rv *Reviewer) reviewTeam(v *state.View, input accept.Intake, in *revision) map[string]accept.Review {
	checker := rv.teamChecker(v, input.Source, input.Bundle.Found)
	input.Reviews = maps.Clone(input.Reviews)
	deny := func(stack string, problems []manifest.Problem) {
		r := input.Reviews[stack]
		r.Deny, r.Findings = true, slices.Concat(r.Findings, problems)
		input.Reviews[stack] = r
	}
	var candidates []*manifest.Stack
	for i := range input.Bundle.Stacks {
		st := &input.Bundle.Stacks[i]
		if problems := append(checker.CheckNames(st), in.privateImageProblems(v, st)...); len(problems) > 0 {
			deny(st.Name, problems)
		}
		if !input.Reviews[st.Name].Deny {
			candidates = append(candidates, st)
		}
	}
	over := checker.CheckQuota(candidates, nil)
	if len(over) > 0 { // the same revision may shrink or remove other stacks
		freed := map[string]bool{}
		for _, step := range accept.Revision(v, input).Steps {
			if step.Service == "" && (step.Action == plan.ActAccept || step.Action == plan.ActRemove) {
				freed[step.Stack] = true
			}
		}
		over = checker.CheckQuota(candidates, freed)
	}
	for stack, problems := range over {
		deny(stack, problems)
	}
	return input.Reviews
}

// publishTeams keeps [team.Published] equal to the active policy.
func (p *Pipeline) publishTeams(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil || engine == p.teamsOf {
		return nil
	}
	var items []state.Item
	switch stored, _ := team.Published.Get(v, ""); {
	case manifest.Hash(stored.Value) == manifest.Hash(engine.Teams()):
		p.teamsOf = engine
	case engine.Teams().IsZero():
		items = []state.Item{{team.Published.Delete("", stored.Version)}}
	default:
		items = []state.Item{{team.Published.Set("", engine.Teams())}}
	}
	return control.ProposeAll(ctx, p.Leader, "leader", items)
}

// retryTeamBlocks checks blocked stacks again once other stacks or the nodes have changed, as when a closed preview
// frees its share of a quota.
func (p *Pipeline) retryTeamBlocks(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil || len(engine.Teams().Sources) == 0 {
		return nil
	}
	stacks, complete := v.Since(p.teamsIndex, "stacks")
	if nodes, _ := v.Since(p.teamsIndex, "nodes"); complete && len(stacks)+len(nodes) == 0 {
		p.teamsIndex = v.Index
		return nil
	}
	blocked := map[string]bool{}
	for _, e := range v.Stacks.All() {
		if slices.ContainsFunc(e.Value.Wanted.Problems, func(p manifest.Problem) bool { return team.IsRule(p.Rule) }) {
			blocked[e.Value.Source] = true
		}
	}
	for _, source := range state.Keys(blocked) {
		// Another relation would need Git, and a source with an error keeps it until its next sync.
		e, _ := v.Sources.Get(source)
		in := p.revisions[source]
		if in == nil || e.Value.Trouble != nil || e.Value.Accepted != in.loaded.Bundle.Revision {
			continue
		}
		if err := p.accept(ctx, source, accept.RelationSame, true); err != nil {
			return err
		}
	}
	p.teamsIndex = v.Index
	return nil
}

// privateImage is an image that a stack names, and that another source's login may have pulled onto the nodes.
type privateImage struct{ stack, container, ref, platform string }

// privateImages returns the images for which a stack must prove its own access. Nodes use an image that they have
// without asking its registry. Images that the stack already runs are exempt, so an outage blocks no other change.
func privateImages(v *state.View, source string, st *manifest.Stack) (out []privateImage) {
	isGuarded := sealedvalues.GuardedImages(v, team.Scope{Source: source, Stack: st.Name})
	if isGuarded == nil {
		return nil
	}
	e, _ := v.Stacks.Get(st.Name)
	applied := AppliedSpec(v, e.Value)
	running := pulledImages(&applied)
	for _, image := range pulledImages(st) {
		isRunning := slices.ContainsFunc(running, func(r privateImage) bool { return r.ref == image.ref })
		if !isRunning && isGuarded(image.ref) {
			out = append(out, image)
		}
	}
	return out
}

func pulledImages(st *manifest.Stack) (out []privateImage) {
	for i := range st.Services {
		for k := range st.Services[i].Containers {
			c := &st.Services[i].Containers[k]
			if !c.IsBuilt() {
				out = append(out, privateImage{st.Name, c.Name, c.Image, c.Platform})
			}
			for b := range c.Builds {
				for _, ref := range c.Builds[b].BaseImages {
					out = append(out, privateImage{st.Name, c.Name, ref, c.Platform})
				}
			}
		}
	}
	return out
}

// unprovenImages returns the private images of a revision that no registry has granted yet.
func (in *revision) unprovenImages(v *state.View) map[privateImage]bool {
	out := map[privateImage]bool{}
	for i := range in.loaded.Bundle.Stacks {
		for _, image := range privateImages(v, in.loaded.Bundle.Source, &in.loaded.Bundle.Stacks[i]) {
			if err, asked := in.access[image]; !asked || err != nil {
				out[image] = true
			}
		}
	}
	return out
}

// proveImageAccess asks registries for the private images with each stack's own login. It must not run in the
// decision loop.
func (rv *Reviewer) proveImageAccess(ctx context.Context, in *revision) {
	unproven := in.unprovenImages(rv.View())
	access := make(map[privateImage]error, len(in.access))
	maps.Copy(access, in.access)
	in.access, in.hasRefusedImages = access, false
	var mu sync.Mutex
	forEachLookup(ctx, unproven, func(ctx context.Context, image privateImage, _ bool) {
		local, err := rv.cfg.Images.Local(ctx, image.ref, image.platform)
		if err != nil || !local.Imported { // an admin imports an image for all sources
			_, err = rv.cfg.Images.Describe(in.pullAs(ctx, image.stack), image.ref, image.platform)
		}
		mu.Lock()
		defer mu.Unlock()
		access[image], in.hasRefusedImages = err, in.hasRefusedImages || err != nil
	})
}

// pullAs returns a context in which registries get the login of one of the revision's stacks.
func (in *revision) pullAs(ctx context.Context, stack string) context.Context {
	return runtime.PullAs(ctx, team.Scope{Source: in.loaded.Bundle.Source, Stack: stack})
}

func (in *revision) privateImageProblems(v *state.View, st *manifest.Stack) (out []manifest.Problem) {
	source := in.loaded.Bundle.Source
	for _, image := range privateImages(v, source, st) {
		why := "image " + image.ref + " was not checked yet; run `gitopsctl sync`"
		if err, asked := in.access[image]; asked && err == nil {
			continue
		} else if errors.Is(err, runtime.ErrImageDenied) {
			why = describeDenial(v, team.Scope{Source: source, Stack: st.Name}, image.ref)
		} else if asked {
			why = err.Error()
		}
		pos := st.Origin(image.container + ".image")
		out = append(out, manifest.Problem{
			Severity: manifest.Error, Rule: team.RuleImage, Stack: st.Name, Service: image.container,
			File: pos.File, Line: pos.Line,
			Message: why + " (a copy on a node is not used, because another login may have pulled it)",
		})
	}
	return out
}

// describeDenial replaces the runtime's text, which names accounts and may advise a login that all sources could use.
func describeDenial(v *state.View, user team.Scope, image string) string {
	registry := sealedvalues.RegistryOf(image)
	if _, scope, ok := sealedvalues.FindLogin(v, registry, user); ok {
		return fmt.Sprintf("image %s does not exist, or its registry rejected the login for %s; renew that with "+
			"`gitopsctl registry login %s --username USER%s`, or add one with --source %s",
			image, scope, registry, scope.Flags(), team.Of(user.Source))
	}
	return fmt.Sprintf("image %s does not exist or needs a login, as from `gitopsctl registry login %s --username USER --source %s`",
		image, registry, team.Of(user.Source))
}
