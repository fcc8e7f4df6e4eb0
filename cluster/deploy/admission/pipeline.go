package admission

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// revision is a rendered and reviewed commit. It is cached so that approvals, resumes and new
// secrets do not render it again.
type revision struct {
	loaded  *Loaded
	reviews map[string]accept.Review
	policy  string // hash of the policy that reviewed it
	stacks  map[string]*hardenedStack
	engine  *policy.Engine // compiled policy, for a valid revision of a policy source

	images     map[string]map[string]imageInfo // registry results by stack and query
	users      map[string]string               // by stack, the hash of what policy has seen of its images
	lookedUpAt time.Time
	unresolved bool // a review, or a lookup that it needs, has failed

	access           map[privateImage]error // what registries answered to each stack's own login
	hasRefusedImages bool

	multiPlatform bool                // nodes had different platforms at review time
	platforms     map[string][]string // known image platforms by service key

	relation accept.Relation // relation to the commit earlier
	earlier  string          // accepted commit when relation was computed

	mounts mountFindings // what the nodes found at the last admission; may be nil

	requestedValues *string // newer version of the stored values for which a sync was triggered
}

// needsLookup reports whether registries must be queried again, for policy or because the cluster
// has become multi-platform.
func (in *revision) needsLookup(multiPlatform bool) bool {
	return in.unresolved || in.hasRefusedImages || in.loaded.Incomplete || (multiPlatform && !in.multiPlatform)
}

// mayChange reports whether new registry responses could change a verdict or a placement.
func (in *revision) mayChange(multiPlatform bool) bool {
	for stack, images := range in.images {
		if len(images) > 0 && in.reviews[stack].Deny {
			return true
		}
	}
	return in.needsLookup(multiPlatform)
}

// HandleTip admits the commit that the watcher reported. It must not run in the decision loop.
func (p *Pipeline) HandleTip(ctx context.Context, t Tip) error {
	reported := t.Revision
	for try := range control.MaxAttempts {
		e, ok := p.View().Sources.Get(t.Source)
		if !ok {
			return nil
		}
		if try > 0 || t.Err == nil && e.Value.WaitFor != "" {
			t.Revision, _, t.Err = p.ResolvePassed(ctx, e.Value, false)
		}
		if t.Err == nil {
			t.Err = p.Admit(sealedvalues.DuringPoll(ctx), e.Value, t.Revision)
		}
		if !errors.Is(t.Err, control.ErrConflict) {
			break
		}
	}
	source, _ := p.View().Sources.Get(t.Source)
	isTolerated := p.outages.tolerate(&source.Value, t.Err)
	if t.Err == nil && t.Revision != reported {
		// Have the reported commit delivered again in case the branch returns to it.
		return control.ErrConflict
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if t.Err != nil {
		p.admitRotatedValues(ctx, t.Source)
		p.cfg.Logger.Warn("failed to sync source", "source", t.Source, "err", t.Err)
		if isTolerated {
			return t.Err
		}
		cause := localsource.Explain(p.View(), p.cfg.ID, &source.Value, t.Err)
		return errors.Join(t.Err, p.Do(ctx, func() error { return p.RecordError(ctx, t.Source, cause) }))
	}
	return nil
}

// Admit prepares a revision and accepts it, reviewing it again if the policy changes meanwhile. It
// returns [control.ErrConflict] if the source's settings changed or a newer revision overtook this
// one; the caller should then resolve the tip again. It must not run in the decision loop.
func (p *Pipeline) Admit(ctx context.Context, s state.Source, rev manifest.Revision) error {
	if rev.Commit == "" { // none has passed its checks
		return nil
	}
	for {
		var forgotten int
		if err := p.Do(ctx, func() error { forgotten = p.forgotten[s.Name]; return nil }); err != nil {
			return err
		}
		cached, err := p.prepare(ctx, s, rev)
		if err != nil {
			return err
		}
		relation, err := p.relationToAccepted(ctx, s, rev)
		if err != nil {
			return err
		}
		isForward := relation == accept.RelationFirst || relation == accept.RelationSame ||
			relation == accept.RelationForward
		otherIsWaiting := s.Seen != s.Accepted && s.Seen != rev
		isOtherRef := s.Accepted.Commit != "" && rev.Ref != s.Accepted.Ref // it may have been polled with former settings
		if !isForward || otherIsWaiting || isOtherRef {
			// Distinguish a rewind from a late notification.
			if newest, wait, err := p.ResolvePassed(ctx, s, false); err != nil {
				return err
			} else if newest != rev && wait.Revision != rev { // a user may have skipped its checks
				return fmt.Errorf("admit source %s: %w", s.Name, control.ErrConflict)
			}
		}
		if rev != s.Accepted {
			p.askNodes(ctx, s.Name)
		}
		mounts := p.lookAtDisks(ctx, cached)
		stale := false
		err = p.Do(ctx, func() error {
			now, ok := p.View().Sources.Get(s.Name)
			overtaken := now.Value.Accepted != s.Accepted || now.Value.Seen != s.Seen
			if !ok || overtaken || !reflect.DeepEqual(settingsOf(now.Value), settingsOf(s)) {
				return fmt.Errorf("admit source %s: %w", s.Name, control.ErrConflict)
			}
			wasRewritten := forgotten != p.forgotten[s.Name] // its settings may have changed and changed back
			if stale = wasRewritten || p.hasOldValues(s.Name, cached) || (!s.Policy && cached.policy != p.PolicyHash()); stale {
				return nil
			}
			updated := *cached
			updated.relation, updated.earlier = relation, s.Accepted.Commit
			updated.mounts = withEarlierNames(mounts, cached.mounts)
			p.revisions[s.Name] = &updated
			return p.accept(ctx, s.Name, relation, false)
		})
		if err != nil || !stale {
			return err
		}
	}
}

// prepare returns a revision that is reviewed by the active policy and whose files are replicated.
func (p *Pipeline) prepare(ctx context.Context, s state.Source, rev manifest.Revision) (*revision, error) {
	var cached *revision
	if err := p.Do(ctx, func() error { cached = p.revisions[s.Name]; return nil }); err != nil {
		return nil, err
	}
	// A tag can be signed later without changing the revision, so a rejection is not reused.
	isCached := cached != nil && cached.loaded.Bundle.Revision == rev && cached.loaded.Unsigned == nil
	isCached = isCached && !cached.loaded.Incomplete && !p.hasOldValues(s.Name, cached)
	if isCached && (s.Policy || cached.policy == p.PolicyHash()) {
		if !cached.mayChange(isMultiPlatform(p.View())) && len(cached.unprovenImages(p.View())) == 0 {
			return cached, nil
		}
		updated := *cached
		return &updated, p.reviewHardened(ctx, &updated, cached)
	}
	src, err := p.OpenSource(s)
	if err != nil {
		return nil, err
	}
	loaded, err := p.loadWithStores(ctx, src, rev)
	if err != nil {
		return nil, err
	}
	if s.Policy {
		return p.compilePolicy(ctx, s, loaded)
	}
	var kept map[string]manifest.BlobRef // already replicated
	if cached != nil {
		kept = cached.loaded.Bundle.Blobs
	}
	if cached, err = p.review(ctx, loaded, cached); err != nil {
		return nil, err
	}
	if err := p.storeBlobs(loaded); err != nil {
		return nil, err
	}
	var added []string
	for digest := range loaded.Bundle.Blobs {
		if _, ok := kept[digest]; !ok {
			added = append(added, digest)
		}
	}
	return cached, p.cfg.Files.Replicate(ctx, added)
}

// accept commits the changes that a source's cached revision causes in the current view. It must
// run in the decision loop. isRepeat is as in [accept.Intake].
func (p *Pipeline) accept(ctx context.Context, source string, relation accept.Relation, isRepeat bool) error {
	in := p.revisions[source]
	if in == nil {
		return nil
	}
	if len(in.users) > 0 { // a refresh or a rollback may have changed the digests that would start
		updated := *in
		if err := p.evaluateStacks(ctx, &updated, in); err != nil {
			return err
		}
		in = &updated
		p.revisions[source] = in
		p.appliedIndex = 0 // the lookups were also for the applied releases
	}
	p.latest.Store(source, in)
	bundle, err := p.cfg.Secrets.SealBundle(ctx, p.Leader, source, in.loaded.Bundle)
	if err != nil {
		return err
	}
	bundle = accept.CarryOver(p.View(), bundle)
	bundle = compat.KeepDeployed(p.View(), bundle, !p.compared[source])
	input := accept.Intake{
		Source:    source,
		Bundle:    bundle,
		Reviews:   in.reviews,
		Relation:  relation,
		Unsigned:  in.loaded.Unsigned,
		Now:       p.Now().Log,
		Platforms: in.platforms,
		Format:    p.View().Readable(p.cfg.ID),

		MountedFiles: p.blobOpener(in.loaded).Texts(),
		ChangedFiles: p.blobOpener(in.loaded).ChangedFiles,
		Mounts:       in.mounts,
		CarriedOver:  true,
		Compared:     true,
		IsRepeat:     isRepeat,
	}
	if input.Reviews, err = p.reviewPlan(ctx, p.View(), input, in.images); err != nil {
		return err
	}
	input.Reviews = p.reviewTeam(p.View(), input, in)
	input.Unchanged = p.accepted[source].unchangedStacks(p.View(), in, input)
	delete(p.accepted, source)
	for {
		view := p.View()
		plan := accept.Revision(view, input)
		if plan.Empty() {
			if e, _ := view.Sources.Get(source); e.Value.Omitted.Flags(bundle.Revision.Ref) != "" {
				return nil // the commit may be the accepted one, but not as it is read now
			}
			p.accepted[source] = newAcceptance(view, in, input)
			p.compared[source] = p.compared[source] || p.accepted[source] != nil
			if err := p.publishExposedPorts(ctx, bundle); err != nil {
				return err
			}
			if err := p.publishMetadata(ctx, in.loaded.Bundle, input.Unchanged); err != nil {
				return err
			}
			return p.activateIfAccepted(ctx, source, in)
		}
		plan.Items = append(p.pinReviewedImages(ctx, view, input, in), plan.Items...)
		if err := p.ProposePlan(ctx, &plan, view); err != nil {
			return err
		}
	}
}

// Reaccept accepts a source's cached revision again, for example after an approval. It must run in
// the decision loop, and so reuses the known commit relation instead of querying Git.
func (p *Pipeline) Reaccept(ctx context.Context, source string) error {
	e, ok := p.View().Sources.Get(source)
	in := p.revisions[source]
	if !ok || in == nil {
		return nil
	}
	delete(p.accepted, source) // the state changed, so check every stack
	relation := in.relation
	if e.Value.Accepted.Commit != in.earlier {
		var err error
		if relation, err = p.relationToAccepted(ctx, e.Value, in.loaded.Bundle.Revision); err != nil {
			return err
		}
	}
	return p.accept(ctx, source, relation, true)
}
