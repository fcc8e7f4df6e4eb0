package admission

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// lookupTimeout limits all registry lookups of a revision, because they delay its other stacks.
	lookupTimeout = 10 * time.Second
	// lookupRetryInterval is the delay before failed lookups are repeated.
	lookupRetryInterval = time.Minute
	lookupConcurrency   = 8
)

// imageInfo is the result of a registry lookup.
type imageInfo struct{ digest, user, failure string }

// imageQuery is an image whose default user the policy needs.
type imageQuery struct {
	ref, platform string
	digest        string // empty if the tag must be looked up
	replaces      string // the digest that runs meanwhile, and the commit of a moved tag; an earlier lookup is outdated
}

// target returns the reference of the image that will run.
func (q imageQuery) target() string {
	if q.digest == "" || strings.Contains(q.ref, "@") {
		return q.ref
	}
	return q.ref + "@" + q.digest
}

// key identifies the result of the lookup among those of a stack.
func (q imageQuery) key() string { return q.target() + " " + q.platform + " " + q.replaces }

// stackImages is what is known about the images with which a stack would start.
type stackImages struct {
	users, failures map[string]string // by reference, as policy sees them
	usersByDigest   map[string]string // as in [state.Stack.ImageUsers]
	digests         map[*manifest.Container]string
	pins            state.Item // they make those digests the ones that start
	unresolved      []imageQuery
}

// findImages reads the images of a stack from earlier lookups or the local image store. It contacts no registry.
func (rv *Reviewer) findImages(
	ctx context.Context, v *state.View, engine *policy.Engine, st *manifest.Stack, lookups map[string]imageInfo,
) stackImages {
	found := stackImages{
		users: map[string]string{}, failures: map[string]string{}, usersByDigest: map[string]string{},
		digests: map[*manifest.Container]string{},
	}
	if !engine.ReadsImages(st) {
		return found
	}
	for _, choice := range images.Choose(v, st) {
		c := choice.Container
		if c.Image == manifest.ScratchImage {
			found.users[c.Image] = runtime.ScratchUser
			continue
		}
		query := imageQuery{ref: c.Image, platform: c.Platform, digest: choice.Digest}
		if choice.Digest == "" {
			query.replaces = choice.Current + c.TagCommit
		}
		info, isKnown, isFinal := rv.findImage(ctx, st.Name, query, c.PullPolicy, lookups)
		if !isFinal && c.PullPolicy != manifest.PullNever {
			found.unresolved = append(found.unresolved, query)
		}
		if !isKnown {
			found.failures[c.Image] = cmp.Or(info.failure, found.failures[c.Image], "the leader has not found it yet")
			continue
		}
		if _, hasOther := found.users[c.Image]; !hasOther || isRoot(info.user) { // one tag can have two digests
			found.users[c.Image] = info.user
		}
		if info.digest == "" {
			continue
		}
		found.digests[c] = info.digest
		found.usersByDigest[info.digest+c.Platform] = info.user
		if choice.PinKey != "" {
			found.pins = append(found.pins, state.Set(choice.PinKey, state.Image{Ref: c.Image, Digest: info.digest}))
		}
	}
	maps.DeleteFunc(found.users, func(ref, user string) bool { return found.failures[ref] != "" && !isRoot(user) })
	return found
}

// findImage returns what is known about one image. isFinal is false if a registry should be asked.
func (rv *Reviewer) findImage(
	ctx context.Context, stack string, q imageQuery, pullPolicy string, lookups map[string]imageInfo,
) (info imageInfo, isKnown, isFinal bool) {
	info, isAnswered := lookups[q.key()]
	if isAnswered && info.failure == "" {
		return info, true, true
	}
	digest := q.digest
	if !isAnswered {
		digest = cmp.Or(q.digest, q.replaces)
	}
	if user, ok := rv.knownUser(stack, digest+q.platform); ok {
		return imageInfo{digest: digest, user: user}, true, q.digest != ""
	}
	img, err := rv.cfg.Images.Local(ctx, q.target(), q.platform)
	if err != nil {
		return info, false, false
	}
	// As on a node, an earlier pull of a tag counts only if its registry fails.
	isImported := img.Imported && pullPolicy != manifest.PullAlways
	return rv.remember(q, img), true, q.digest != "" || isImported || isAnswered
}

// knownUser returns the default user of an image that was read before. The key is as in [state.Stack.ImageUsers].
func (rv *Reviewer) knownUser(stack, key string) (user string, isKnown bool) {
	if cached, ok := rv.users.Load(key); ok {
		return cached.(string), true
	}
	e, _ := rv.View().Stacks.Get(stack)
	user, isKnown = e.Value.ImageUsers[key]
	return user, isKnown
}

// remember caches the user of an image, which never changes for its digest.
func (rv *Reviewer) remember(q imageQuery, img runtime.Image) imageInfo {
	info := imageInfo{digest: cmp.Or(q.digest, img.Digest), user: img.Config.User}
	if info.digest != "" {
		rv.users.Store(info.digest+q.platform, info.user)
	}
	return info
}

// isRoot reports whether the user of an image is root, by name, by number or by default.
func isRoot(user string) bool {
	name, _, _ := strings.Cut(strings.TrimSpace(user), ":")
	return name == "root" || strings.Trim(name, "+-0") == ""
}

// lookUpImages queries registries for the metadata that policy needs before an image is pulled.
// Results are reused for unchanged, allowed stacks; a denied image may be fixed under the same tag.
// It must not run in the decision loop.
func (rv *Reviewer) lookUpImages(ctx context.Context, engine *policy.Engine, in, before *revision) error {
	in.images, in.lookedUpAt = map[string]map[string]imageInfo{}, rv.cfg.Now()
	specs, err := rv.imageReaders(ctx, engine, in)
	if err != nil {
		return err
	}
	stacks := map[imageQuery][]string{} // stacks that need each lookup
	for _, st := range specs {
		if in.images[st.Name] == nil {
			in.images[st.Name] = map[string]imageInfo{}
		}
		if in.hasSameSpec(before, st.Name) && !before.reviews[st.Name].Deny {
			maps.Copy(in.images[st.Name], before.images[st.Name])
		}
		for _, query := range rv.findImages(ctx, rv.View(), engine, st, in.images[st.Name]).unresolved {
			stacks[query] = append(stacks[query], st.Name)
		}
	}
	rv.lookUp(ctx, in.loaded.Bundle.Source, stacks, in.images)
	return nil
}

// imageReaders returns the stacks of a revision whose images policy reads, as they would be stored. Each follows its
// applied release, which needs a verdict too.
func (rv *Reviewer) imageReaders(ctx context.Context, engine *policy.Engine, in *revision) (specs []*manifest.Stack, _ error) {
	v, b := rv.View(), in.loaded.Bundle
	if !slices.ContainsFunc(b.Stacks, func(st manifest.Stack) bool { return engine.ReadsImages(&st) }) {
		return nil, nil
	}
	sealed, err := rv.cfg.Secrets.PreviewBundle(ctx, v, b)
	if err != nil {
		return nil, err
	}
	for _, st := range accept.CarryOver(v, sealed).Stacks {
		if !engine.ReadsImages(&st) {
			continue
		}
		if e, _ := v.Stacks.Get(st.Name); e.Value.Source == b.Source {
			specs = append(specs, new(AppliedSpec(v, e.Value)))
		}
		specs = append(specs, &st)
	}
	return specs, nil
}

// lookUp asks the registries, and adds each result to those of the stacks that need it.
func (rv *Reviewer) lookUp(
	ctx context.Context, source string, stacks map[imageQuery][]string, results map[string]map[string]imageInfo,
) {
	var mu sync.Mutex
	forEachLookup(ctx, stacks, func(ctx context.Context, query imageQuery, names []string) {
		ctx = runtime.PullAs(ctx, team.Scope{Source: source, Stack: names[0]})
		var d imageInfo
		switch img, err := rv.cfg.Images.Describe(ctx, query.target(), query.platform); {
		case err == nil:
			d = rv.remember(query, img)
		case ctx.Err() != nil:
			d.failure = fmt.Sprintf("look up image %s: the registry did not respond within %s", query.ref,
				lookupTimeout)
		default:
			d.failure = err.Error()
		}
		mu.Lock()
		defer mu.Unlock()
		for _, name := range names {
			results[name][query.key()] = d
		}
	})
}

// lookUpForStack is lookUp for one stack.
func (rv *Reviewer) lookUpForStack(ctx context.Context, stack string, queries []imageQuery) map[string]imageInfo {
	stacks, results := map[imageQuery][]string{}, map[string]map[string]imageInfo{stack: {}}
	for _, query := range queries {
		stacks[query] = []string{stack}
	}
	rv.lookUp(ctx, team.ScopeOfStack(rv.View(), stack).Source, stacks, results)
	return results[stack]
}

// forEachLookup runs lookups with limited concurrency and a shared deadline.
func forEachLookup[K comparable, V any](ctx context.Context, all map[K]V, query func(context.Context, K, V)) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(lookupConcurrency)
	for k, v := range all {
		g.Go(func() error { query(ctx, k, v); return nil })
	}
	_ = g.Wait() // errors are part of the results
}

// isMultiPlatform reports whether the nodes have different platforms.
func isMultiPlatform(v *state.View) bool {
	first := ""
	for _, e := range v.Nodes.All() {
		first = cmp.Or(first, e.Value.Platform)
		if p := e.Value.Platform; p != "" && p != first {
			return true
		}
	}
	return false
}

// lookUpPlatforms determines where each service can run in a multi-platform cluster: on the
// platforms common to its images. An unknown image is assumed to run anywhere. It must not run in
// the decision loop.
func (rv *Reviewer) lookUpPlatforms(ctx context.Context, in, before *revision) {
	v := rv.View()
	in.platforms, in.multiPlatform = map[string][]string{}, isMultiPlatform(v)
	if !in.multiPlatform {
		return
	}
	services := map[string][]string{} // by image
	for i := range in.loaded.Bundle.Stacks {
		st := &in.loaded.Bundle.Stacks[i]
		same := in.hasSameSpec(before, st.Name)
		for k := range st.Services {
			svc := &st.Services[k]
			key := state.ServiceKey(st.Name, svc.Name)
			if same && len(before.platforms[key]) > 0 {
				in.platforms[key] = before.platforms[key]
				continue
			}
			known, _ := v.Specs.Get(manifest.Hash(svc))
			in.platforms[key] = known.Value.Platforms
			if same && len(known.Value.Platforms) == 0 {
				in.platforms[key] = before.platforms[key]
			}
			if len(in.platforms[key]) > 0 {
				continue
			}
			for _, c := range svc.Containers {
				if c.Platform == "" && c.PullPolicy != "never" && !slices.Contains(services[c.Image], key) {
					services[c.Image] = append(services[c.Image], key)
				}
			}
		}
	}
	var mu sync.Mutex
	forEachLookup(ctx, services, func(ctx context.Context, ref string, keys []string) {
		stack, _, _ := strings.Cut(keys[0], "/")
		runs, err := rv.cfg.Images.Platforms(in.pullAs(ctx, stack), ref)
		if err != nil || len(runs) == 0 {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, key := range keys {
			if was := in.platforms[key]; was == nil {
				in.platforms[key] = runs
			} else {
				// An empty intersection is non-nil and stays empty.
				in.platforms[key] = slices.DeleteFunc(slices.Clone(was), func(p string) bool {
					return !slices.Contains(runs, p)
				})
			}
		}
	})
}

// pinReviewedImages pins the digests that policy reviewed, so that moving a tag cannot bypass the
// review.
func (rv *Reviewer) pinReviewedImages(ctx context.Context, v *state.View, input accept.Intake, in *revision) (items []state.Item) {
	for i := range input.Bundle.Stacks {
		st := &input.Bundle.Stacks[i]
		if _, isRead := in.users[st.Name]; !isRead || input.Unchanged[st.Name] || input.Reviews[st.Name].Deny {
			continue
		}
		if pins := rv.findImages(ctx, v, rv.engine.Load(), st, in.images[st.Name]).pins; len(pins) > 0 {
			items = append(items, pins)
		}
	}
	return items
}
