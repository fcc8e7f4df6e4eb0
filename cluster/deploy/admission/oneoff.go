package admission

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file admits what `gitopsctl run` and `exec` start. A service behind a profile is in no release, so that it can
// never hold up its stack. It is rendered and evaluated when it is run.

// LatestStack returns a stack as the newest commit of its source renders it, or nil.
func (rv *Reviewer) LatestStack(s *state.Stack) *manifest.Stack {
	if in := rv.latestOf(s.Source); in != nil && in.stacks[s.Name] != nil {
		return &in.stacks[s.Name].spec
	}
	return nil
}

// CheckOneOff returns an error of kind Denied if policy does not allow a stored version of a service to start. It gives
// the version the digest that it has evaluated.
func (rv *Reviewer) CheckOneOff(ctx context.Context, s *state.Stack, version *decide.OneOffVersion) error {
	v := rv.View()
	service := *v.ServiceSpec(version.Spec)
	spec, _ := v.Rendered(version.Release)
	setService(&spec, &service)
	version.Digest = cmp.Or(version.Digest, version.DigestIn(v, s.Name), rv.digestOf(ctx, &spec, service.Name, rv.knownImages(s.Name)))
	service.Containers = slices.Clone(service.Containers)
	service.Main().NextDigest = version.Digest
	setService(&spec, &service)
	review, err := rv.reviewStart(ctx, spec, service.Name, rv.knownImages(s.Name))
	if err != nil {
		return err
	}
	isOfOther := func(p manifest.Problem) bool { return p.Service != "" && p.Service != service.Name }
	return denialOf(review.Findings, slices.DeleteFunc(rv.teamChecker(v, s.Source, nil).CheckNames(&spec), isOfOther))
}

// digestOf returns the digest that policy evaluates for the main container of a service, or "".
func (rv *Reviewer) digestOf(ctx context.Context, spec *manifest.Stack, service string, lookups map[string]imageInfo) string {
	engine := rv.engine.Load()
	if engine == nil {
		return ""
	}
	return rv.findImages(ctx, rv.View(), engine, spec, lookups).digests[spec.Service(service).Main()]
}

func denialOf(findings ...[]manifest.Problem) error {
	review := accept.Review{Findings: slices.Concat(findings...)}
	if !manifest.HasErrors(review.Findings) {
		return nil
	}
	return api.Deniedf(catalog.PolicyDenied, "denied by policy: %s", firstError(review))
}

// RenderWithService renders a stack at a commit with one more service enabled, evaluates policy for starting that
// service, and replicates its files.
func (rv *Reviewer) RenderWithService(
	ctx context.Context, stack *state.Stack, rev manifest.Revision, service string,
) (*EarlierStack, error) {
	ctx, cancel := context.WithTimeout(ctx, earlierTimeout)
	defer cancel()
	loaded, err := rv.loadWithService(ctx, stack, rev, service)
	if err != nil {
		return nil, err
	}
	in, err := rv.review(ctx, loaded, nil)
	if err != nil {
		return nil, err
	}
	v := rv.View()
	spec := &loaded.Bundle.Stacks[0]
	start, err := rv.reviewStart(ctx, *spec, service, in.images[stack.Name])
	if err != nil {
		return nil, err
	}
	err = denialOf(in.reviews[stack.Name].Findings, start.Findings,
		rv.teamChecker(v, stack.Source, nil).CheckNames(spec), in.privateImageProblems(v, spec))
	if err != nil {
		return nil, err
	}
	b, err := rv.cfg.Secrets.PreviewBundle(ctx, v, loaded.Bundle)
	if err != nil {
		return nil, err
	}
	b = accept.CarryOver(v, b)
	if err := rv.storeBlobs(loaded); err != nil {
		return nil, err
	}
	rendered := &EarlierStack{Revision: rev, Stack: &b.Stacks[0], Platforms: in.platforms}
	rendered.Digest = rv.digestOf(ctx, rendered.Stack, service, in.images[stack.Name])
	return rendered, rv.cfg.Files.Replicate(ctx, slices.Collect(maps.Keys(loaded.Bundle.Blobs)))
}

// loadWithService returns a bundle with only that stack, which has the service.
func (rv *Reviewer) loadWithService(
	ctx context.Context, stack *state.Stack, rev manifest.Revision, service string,
) (*Loaded, error) {
	source, _ := rv.View().Sources.Get(stack.Source)
	src, err := rv.OpenSource(source.Value.Omitted.Restore(source.Value))
	if err != nil {
		return nil, err
	}
	src.EnabledService = state.ServiceKey(stack.Name, service)
	target := rev
	if rev != source.Value.Accepted {
		target = manifest.Revision{Ref: rev.Commit}
		src.DefaultTag = rev.Version()
	}
	loaded, err := rv.load(ctx, src, target)
	if err != nil {
		return nil, api.Conflictf("%v", err)
	}
	failUnread(loaded, nil)
	if err := checkEarlier(loaded, stack.Name, rev); err != nil {
		return nil, err
	}
	b := loaded.Bundle
	b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(s manifest.Stack) bool { return s.Name != stack.Name })
	var known []string
	for i := range b.Stacks[0].Services {
		host := &b.Stacks[0].Services[i]
		if host.Name == service {
			return loaded, nil
		}
		if host.Container(service) != nil {
			return nil, api.Conflictf("%s has no network without %s; remove its network_mode", src.EnabledService, host.Name)
		}
		known = append(known, state.ServiceKey(stack.Name, host.Name))
	}
	return nil, api.NotFoundf("service", src.EnabledService, known)
}

func (rv *Reviewer) reviewStart(
	ctx context.Context, spec manifest.Stack, service string, images map[string]imageInfo,
) (accept.Review, error) {
	engine, err := rv.activePolicy()
	if err != nil {
		return accept.Review{}, api.Deniedf(catalog.PolicyMissing, "%v", err)
	}
	stack, _ := rv.View().Stacks.Get(spec.Name)
	start := policy.Item{Action: policy.ActionStart, Stack: spec.Name, Service: service, Cause: policy.CausePerson}
	return rv.evaluate(ctx, engine, policy.Input{
		Gate: policy.PlanGate, Stack: spec, Items: []policy.Item{start}, Sets: enforcedSets(stack.Value.Source),
	}, images)
}

// ruleLiteralSecrets is about values in Git, where those of a command line are not.
const ruleLiteralSecrets = "restricted/literal-secrets"

// CheckOverrides returns an error of kind Denied if overrides make a task's container violate policy. What it violates
// without them does not count, so that a new rule does not keep operators out of what still runs.
func (rv *Reviewer) CheckOverrides(ctx context.Context, t *state.Task, overrides *operate.Overrides) error {
	v := rv.View()
	spec, isOneOff := v.Rendered(t.Release)
	if !isOneOff {
		stack, _ := v.Stacks.Get(t.Stack)
		spec = RunningSpec(v, &stack.Value)
	}
	if spec.Service(t.Service) == nil {
		spec.Services = append(spec.Services, *v.ServiceSpec(t.Spec))
	}
	before, err := rv.reviewStart(ctx, spec, t.Service, rv.knownImages(t.Stack))
	if err != nil {
		return err
	}
	service := spec.Service(t.Service)
	service.Containers = slices.Clone(service.Containers)
	c := service.Container(cmp.Or(overrides.Container, t.Service))
	if c == nil {
		return api.Invalidf("%s has no container %s", t.ID, overrides.Container)
	}
	overrides.Apply(c, service.IsPod())
	c.NonRoot = c.NonRoot && overrides.User == "" // it vouches only for the declared user
	after, err := rv.reviewStart(ctx, spec, t.Service, rv.knownImages(t.Stack))
	if err != nil {
		return err
	}
	for _, p := range after.Findings {
		isNew := isPolicyError(p) || !slices.Contains(before.Findings, p)
		if p.Severity == manifest.Error && isNew && p.Rule != ruleLiteralSecrets {
			return api.Deniedf(catalog.PolicyDenied, "denied by policy, with the options of this command: %s", p)
		}
	}
	return nil
}
