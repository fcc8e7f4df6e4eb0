package oneoff

import (
	"cmp"
	"context"
	"io"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs a service whose Compose profile is not enabled. Its task gets a release of its own.

const scaleZeroAdvice = "replace its profiles: with scale: 0"

func (c commands) beginDisabledService(ctx context.Context, s *state.Stack, r feature.Request) (api.Result, error) {
	rendered, err := c.renderDisabledService(ctx, s, r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	if err := c.checkDisabledService(s, rendered.Stack, r.Operation); err != nil {
		return api.Result{}, err
	}
	spec := onlyService(*rendered.Stack, r.Service)
	_, err = r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		return api.Result{}, c.sealOwnSecrets(ctx, r.Leader, spec)
	})
	if err != nil {
		return api.Result{}, err
	}
	return c.operateWithFindings(ctx, r, func(ctx context.Context, v *state.View, r feature.Request) (api.Result, error) {
		release, stored, err := operate.StoreRelease(v, &spec, rendered.Platforms)
		if err != nil {
			return api.Result{}, api.Conflictf("cannot run %s/%s: %v; %s", r.Stack, r.Service, err, scaleZeroAdvice)
		}
		if v, err = control.ViewWith(v, stored); err != nil {
			return api.Result{}, err
		}
		return c.createOneOff(ctx, v, r, stored, decide.OneOffVersion{
			Applied: state.Applied{Revision: rendered.Revision, Release: release}, Spec: manifest.Hash(&spec.Services[0]),
			Digest: cmp.Or(rendered.Digest, DigestInUse(v, r.Stack, spec.Services[0].Main())),
		})
	})
}

// renderDisabledService renders the selected version. A commit that changes only such a service deploys nothing, and so
// passes no gate. Behind a gate, the service must therefore be as it was at the last deployment.
func (c commands) renderDisabledService(ctx context.Context, s *state.Stack, op api.Operation) (*admission.EarlierStack, error) {
	render := func(rev manifest.Revision) (*admission.EarlierStack, error) {
		return c.reviewer.RenderWithService(ctx, s, rev, op.Service)
	}
	if op.Version == api.VersionRunning {
		if s.Stable != nil {
			return render(s.Stable.Revision)
		}
		return render(s.Applied.Revision)
	}
	source, _ := c.View().Sources.Get(s.Source)
	git, err := render(source.Value.Accepted)
	if err != nil {
		return nil, err
	}
	if isGitAhead := s.Stable != nil && s.Stable.Release != s.Wanted.Release; isGitAhead && op.Version == "" {
		if stable, err := render(s.Stable.Revision); err == nil { // the service may be new
			inUse, inGit := stable.Stack.Service(op.Service).Main(), git.Stack.Service(op.Service).Main()
			if inUse.Image != inGit.Image {
				return nil, AskToChoose(state.ServiceKey(op.Stack, op.Service), inUse, inGit, stable.Revision, git.Revision)
			}
		}
	}
	isFrozen := s.Suspended != nil || s.Pinned != nil && !deployment.WentBack(*s)
	hasGate := isFrozen || git.Stack.Gated()
	if !hasGate || op.Force || git.Revision == s.Applied.Revision {
		return git, nil
	}
	deployed, err := render(s.Applied.Revision)
	if err != nil || manifest.Hash(deployed.Stack.Service(op.Service)) != manifest.Hash(git.Stack.Service(op.Service)) {
		return nil, api.Conflictf("%s/%s has changed since the deployment of %s, and changes of this stack must wait; "+
			"add --revision running, or approve it with --force", op.Stack, op.Service, s.Applied.Revision)
	}
	return git, nil
}

// checkDisabledService refuses a service whose writes the stack would not see, or that needs approval in a commit.
func (c commands) checkDisabledService(s *state.Stack, rendered *manifest.Stack, op api.Operation) error {
	v := c.View()
	service := rendered.Service(op.Service)
	spec := admission.AppliedSpec(v, *s)
	for _, m := range service.Main().Mounts {
		if m.Checkout && !m.ReadOnly && hasPlainMount(&spec, m.Source) {
			return api.Conflictf("other services would not see what %s/%s writes to %s; add :ro to that mount, or %s",
				op.Stack, op.Service, m.Target, scaleZeroAdvice)
		}
	}
	if op.Force || spec.Service(op.Service) != nil {
		return nil
	}
	spec.Services = append(spec.Services, *service)
	open := filediff.Opener(func(digest string) (io.ReadCloser, error) { return c.Blobs.Open(digest) })
	if holds := accept.RollbackHolds(v, &spec, open.ChangedFiles); len(holds) > 0 {
		return api.Conflictf("%s/%s needs approval: %s [%s]; if this is intended, add --force",
			op.Stack, op.Service, holds[0].Message, holds[0].ID)
	}
	return nil
}

// hasPlainMount reports whether a stack mounts a repository path as Git has it, without the node's work copy.
func hasPlainMount(spec *manifest.Stack, source string) bool {
	isPlain := func(m manifest.Mount) bool {
		return m.Kind == manifest.MountContent && m.Source == source && !m.Checkout
	}
	for i := range spec.Services {
		for _, c := range spec.Services[i].StartOrder() {
			if slices.ContainsFunc(c.Mounts, isPlain) {
				return true
			}
		}
	}
	return false
}

// onlyService reduces a stack to one service and its secrets.
func onlyService(spec manifest.Stack, name string) manifest.Stack {
	service := spec.Service(name)
	spec.Services = []manifest.Service{*service}
	spec.Secrets = slices.DeleteFunc(slices.Clone(spec.Secrets), func(s manifest.Secret) bool {
		return !slices.ContainsFunc(service.Main().Secrets, func(use manifest.SecretUse) bool { return use.Secret == s.Name })
	})
	return spec
}

// sealOwnSecrets stores the secrets of spec that the deployed stack does not have. Admission owns the others.
func (c commands) sealOwnSecrets(ctx context.Context, l control.Leader, spec manifest.Stack) error {
	stack, _ := c.View().Stacks.Get(spec.Name)
	deployed := admission.AppliedSpec(c.View(), stack.Value).Secrets
	spec.Secrets = slices.DeleteFunc(slices.Clone(spec.Secrets), func(s manifest.Secret) bool {
		return slices.ContainsFunc(deployed, func(other manifest.Secret) bool { return other.Name == s.Name })
	})
	bundle := &manifest.Bundle{Source: stack.Value.Source, Stacks: []manifest.Stack{spec}}
	_, err := c.Secrets.SealBundle(ctx, l, bundle.Source, bundle)
	return err
}
