package admission

import (
	"context"
	"errors"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ResolveImages returns the references with the digests that their tags point to now, after
// checking those images against policy. It must not run in the decision loop.
func (rv *Reviewer) ResolveImages(
	ctx context.Context, stack manifest.Stack, refs []images.Ref,
) ([]images.Ref, error) {
	if len(refs) == 0 {
		return nil, nil
	}
	engine, err := rv.activePolicy()
	if err != nil {
		return nil, api.Deniedf(catalog.PolicyMissing, "%v", err)
	}
	ctx = runtime.PullAs(ctx, team.ScopeOfStack(rv.View(), stack.Name))
	// Services that share a tag share one lookup, and so get the same digest.
	positions := map[images.Ref][]int{}
	for i, ref := range refs {
		key := images.Ref{Image: ref.Image, Platform: ref.Platform, PullPolicy: ref.PullPolicy}
		positions[key] = append(positions[key], i)
	}
	needsUser := engine.ReadsImages(&stack)
	results, errs := make([]imageInfo, len(refs)), make([]error, len(refs))
	forEachLookup(ctx, positions, func(ctx context.Context, ref images.Ref, at []int) {
		info, err := rv.resolveImage(ctx, ref, needsUser)
		for _, i := range at {
			results[i], errs[i] = info, err
		}
	})
	resolved := slices.Clone(refs)
	for i, ref := range refs {
		if errs[i] != nil {
			return nil, api.Conflictf("%s/%s: cannot resolve image %s: %v", stack.Name, ref.Service, ref.Image, errs[i])
		}
		resolved[i].Digest = results[i].digest
	}
	if !needsUser {
		return resolved, nil
	}
	// Policy sees the whole stack, including the images that are not being refreshed.
	others := rv.findImages(ctx, rv.View(), engine, &stack, nil).unresolved
	others = slices.DeleteFunc(others, func(q imageQuery) bool {
		return slices.ContainsFunc(refs, func(ref images.Ref) bool { return ref.Image == q.ref })
	})
	images := rv.findImages(ctx, rv.View(), engine, &stack, rv.lookUpForStack(ctx, stack.Name, others))
	for i, ref := range refs {
		images.users[ref.Image] = results[i].user
		rv.users.Store(results[i].digest+ref.Platform, results[i].user)
	}
	review, err := rv.evaluateWith(ctx, engine, policy.Input{Gate: policy.RevisionGate, Stack: stack}, images)
	if err != nil {
		return nil, err
	}
	if review.Deny {
		return nil, api.Deniedf(catalog.PolicyDenied, "policy denies the new images: %s", firstError(review))
	}
	return resolved, nil
}

// resolveImage resolves a tag in this order: an import that Docker had not pulled, the registry, then
// other nodes. Unlike a worker it does not fall back to an earlier pull, which would hide a failure.
func (rv *Reviewer) resolveImage(ctx context.Context, ref images.Ref, needsUser bool) (imageInfo, error) {
	always, never := ref.PullPolicy == manifest.PullAlways, ref.PullPolicy == manifest.PullNever
	img, err := rv.cfg.Images.Local(ctx, ref.Image, ref.Platform)
	if ref.Image == manifest.ScratchImage {
		img, err = runtime.ScratchImage(ctx, rv.cfg.Images)
	}
	isLocal := err == nil
	if local := img; !never && !isOnlyImported(local, ref) {
		// Leave time for the peers if the registry hangs.
		registryCtx, cancel := context.WithTimeout(ctx, lookupTimeout*3/4)
		defer cancel()
		img, err = rv.cfg.Images.Describe(registryCtx, ref.Image, ref.Platform)
		if err == nil && local.WasPulled && !always && img.ID == local.ID { // the import has changed its digest
			img = local
		}
	}
	mayUsePeers := !always && !isLocal && rv.cfg.PeerImages != nil
	if err == nil || !mayUsePeers {
		return imageInfo{digest: img.Digest, user: img.Config.User}, err
	}
	digest, peerErr := rv.cfg.PeerImages.Resolve(ctx, ref.Image, ref.Platform)
	switch {
	case peerErr != nil:
		return imageInfo{}, err
	case needsUser:
		return imageInfo{}, errors.New("policy must inspect it, but only other nodes have it; import it on the leader")
	}
	return imageInfo{digest: digest}, nil
}

func isOnlyImported(local runtime.Image, ref images.Ref) bool {
	return local.Imported && !local.WasPulled && ref.PullPolicy != manifest.PullAlways
}

// FindImported returns the images for which [Reviewer.ResolveImages] asks no registry, because they were imported.
func (rv *Reviewer) FindImported(ctx context.Context, refs []images.Ref) (imported []string) {
	for _, ref := range refs {
		local, _ := rv.cfg.Images.Local(ctx, ref.Image, ref.Platform)
		if isOnlyImported(local, ref) && ref.PullPolicy != manifest.PullNever && !slices.Contains(imported, ref.Image) {
			imported = append(imported, ref.Image)
		}
	}
	return imported
}
