package admission

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distribution/reference"
	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file asks the gate of the nodes about image signatures before a task depends on them.

// signaturesTimeout bounds all verifications of one plan or rollback. Successes are cached, so another try gets further.
const signaturesTimeout = 20 * time.Second

// imageUse is the image of one container.
type imageUse struct {
	stack, service string
	container      *manifest.Container
	digest         string // empty if the tag is yet to be resolved
}

// verifyImages returns why nodes would refuse each image under the rules, or nil. An image that could not be checked has
// a refusal that is no verdict. That quotes no response, because the author of a pull request chooses the registry.
func (rv *Reviewer) verifyImages(ctx context.Context, rules policy.NodeRules, source string, uses []imageUse) []*taskrun.Refusal {
	refusals := make([]*taskrun.Refusal, len(uses))
	if len(rules.Signatures) == 0 {
		return refusals
	}
	ctx, cancel := context.WithTimeout(ctx, signaturesTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(lookupConcurrency)
	for i, use := range uses {
		g.Go(func() error {
			ctx := runtime.PullAs(ctx, team.Scope{Source: source, Stack: use.stack})
			refusals[i] = rv.verifyImage(ctx, rules, use)
			return nil
		})
	}
	_ = g.Wait() // errors are part of the results
	return refusals
}

func (rv *Reviewer) verifyImage(ctx context.Context, rules policy.NodeRules, use imageUse) *taskrun.Refusal {
	c := use.container
	unchecked := &taskrun.Refusal{Reason: *uncheckedImage(plannedImage{ref: c.Image}, "its signature could not be verified")}
	image := taskrun.GatedImage{Stack: use.stack, Ref: c.Image, Digest: use.digest, Platform: c.Platform, IsBuilt: c.IsBuilt()}
	if image.Digest == "" && needsCosign(rules, image) {
		info, err := rv.resolveImage(ctx, images.Ref{Image: c.Image, Platform: c.Platform, PullPolicy: c.PullPolicy}, false)
		if err != nil {
			return unchecked
		}
		image.Digest = info.digest
	}
	if rv.cfg.CheckSignature == nil {
		return unchecked
	}
	refusal := rv.cfg.CheckSignature(ctx, rules, image)
	if refusal != nil && !refusal.IsVerdict {
		rv.cfg.Logger.Warn("failed to verify an image", "stack", use.stack, "err", refusal.Message)
		return unchecked
	}
	return refusal
}

// needsCosign reports whether the verdict on an image depends on its digest.
func needsCosign(rules policy.NodeRules, image taskrun.GatedImage) bool {
	name, err := reference.ParseNormalizedNamed(image.Ref)
	if err != nil || image.IsBuilt || image.Ref == manifest.ScratchImage {
		return false
	}
	rule, isFound := rules.SignatureRuleFor(image.Stack, name.Name())
	return isFound && !rule.Unsigned
}

func (use imageUse) problem(refusal *taskrun.Refusal) manifest.Problem {
	p := manifest.Problem{Severity: manifest.Warn, Rule: refusal.ID, Stack: use.stack, Service: use.service, Message: refusal.Message}
	if refusal.IsVerdict {
		p.Severity = manifest.Error
	}
	return p
}

func (rv *Reviewer) nodeRules() policy.NodeRules {
	e, _ := NodeRules.Get(rv.View(), "")
	return e.Value
}

// addImageVerdicts blocks the steps whose tasks images.yaml would refuse, and warns where that is unknown.
func (rv *Reviewer) addImageVerdicts(ctx context.Context, v *state.View, in *revision, steps []plan.Step) {
	rules := rv.nodeRules()
	var uses []imageUse
	var stepOf []*plan.Step
	for i := range steps {
		for _, use := range startedImages(v, in, &steps[i]) {
			uses = append(uses, use)
			stepOf = append(stepOf, &steps[i])
		}
	}
	for i, refusal := range rv.verifyImages(ctx, rules, in.loaded.Bundle.Source, uses) {
		use, step := uses[i], stepOf[i]
		isReported := slices.ContainsFunc(step.Warnings, func(w state.Reason) bool {
			return w.ID == api.ReasonImageMissing || w.ID == api.ReasonImageUnchecked
		})
		switch needsScan := rules.Scan != nil && rules.Scan.Block != "" && use.digest == ""; {
		case refusal != nil && refusal.IsVerdict:
			step.Action = plan.ActBlock
			step.Reason = refusal.Reason
			step.Warnings = nil
		case isReported:
		case refusal != nil:
			step.Warnings = append(step.Warnings, refusal.Reason)
		case needsScan:
			why := uncheckedImage(plannedImage{ref: use.container.Image}, "it is scanned only after a node has pulled it")
			step.Warnings = append(step.Warnings, *why)
		}
	}
}

// startedImages lists the images of the tasks that a step starts. For an update without new tasks, as of a scheduled job,
// it lists those that are not resolved yet.
func startedImages(v *state.View, in *revision, s *plan.Step) (uses []imageUse) {
	h := in.stack(s.Stack)
	if h == nil || h.spec.Service(s.Service) == nil {
		return nil
	}
	startsTasks := s.Action == plan.ActCreate || s.Action == plan.ActReplace || s.Action == plan.ActStart
	for _, c := range h.spec.Service(s.Service).StartOrder() {
		digest := images.PinnedDigest(v, s.Stack, s.Service, c)
		if startsTasks || s.Action == plan.ActUpdate && digest == "" {
			uses = append(uses, imageUse{s.Stack, s.Service, c, digest})
		}
	}
	return uses
}

// releaseImages lists the images of a stored release, with the digests that it ran.
func releaseImages(v *state.View, stack, hash string) (uses []imageUse) {
	release, _ := v.Releases.Get(hash)
	for _, name := range release.Value.Names() {
		spec := release.Value.Services[name]
		for _, c := range v.ServiceSpec(spec).StartOrder() {
			uses = append(uses, imageUse{stack, name, c, images.PinOf(v, stack, spec, c.Name)})
		}
	}
	return uses
}

// addSignatureEffects adds the deployed images of a source that the next policy would begin to refuse.
func (rv *Reviewer) addSignatureEffects(ctx context.Context, v *state.View, next policy.NodeRules, source string, out *api.Preview) {
	current := rv.nodeRules()
	if manifest.Hash(current.Signatures) == manifest.Hash(next.Signatures) {
		return
	}
	var uses []imageUse
	for name, e := range v.Stacks.All() {
		if running := cmp.Or(e.Value.Stable, e.Value.Applied); e.Value.Source == source && running != nil {
			uses = append(uses, releaseImages(v, name, running.Release)...)
		}
	}
	before := rv.verifyImages(ctx, current, source, uses)
	for i, refusal := range rv.verifyImages(ctx, next, source, uses) {
		use := uses[i]
		switch wasRefused := before[i] != nil && before[i].IsVerdict; {
		case refusal == nil || wasRefused:
		case !refusal.IsVerdict:
			out.Problems = append(out.Problems, use.problem(refusal))
		default:
			isBlocked := accept.Review{Deny: api.IsSettled(out.Steps, use.stack)}
			denial := accept.Review{Deny: true, Findings: []manifest.Problem{use.problem(refusal)}}
			addPolicyEffect(out, &v.Stacks.Ref(use.stack).Value, isBlocked, denial)
		}
	}
}

// CheckRollbackImages refuses a rollback to images that nodes would not start. The view has the release. It must not run
// in the decision loop.
func (rv *Reviewer) CheckRollbackImages(ctx context.Context, v *state.View, stack *state.Stack, to state.Applied) error {
	release, _ := v.Releases.Get(to.Release)
	uses := slices.DeleteFunc(releaseImages(v, stack.Name, to.Release), func(use imageUse) bool {
		svc, _ := v.Services.Get(state.ServiceKey(stack.Name, use.service))
		return svc.Value.Stable == release.Value.Services[use.service] // its tasks may still run
	})
	for _, refusal := range rv.verifyImages(ctx, rv.nodeRules(), stack.Source, uses) {
		if refusal != nil && refusal.IsVerdict {
			return api.Deniedf(refusal.ID, "cannot roll %s back to %s: %s", stack.Name, to.Revision, refusal.Message)
		}
	}
	return nil
}
