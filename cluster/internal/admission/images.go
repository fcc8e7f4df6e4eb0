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

	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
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
	digest        string // set if the tag is pinned
}

// target returns the reference of the image that will run.
func (q imageQuery) target() string {
	if q.digest == "" || strings.Contains(q.ref, "@") {
		return q.ref
	}
	return q.ref + "@" + q.digest
}

// imageUsers returns the default user of each image, from earlier lookups or the local image store.
// It also returns lookup errors and the images still to look up. It contacts no registry.
func (rv *Reviewer) imageUsers(
	ctx context.Context, engine *policy.Engine, st *manifest.Stack, images map[string]imageInfo,
) (users, failures map[string]string, unresolved []imageQuery) {
	if !engine.ReadsImages(st) {
		return nil, nil, nil
	}
	users, failures = map[string]string{}, map[string]string{}
	for i := range st.Services {
		for k := range st.Services[i].Containers {
			c := &st.Services[i].Containers[k]
			if c.User != "" || c.IsBuilt() { // the tag of a built image may name an earlier build
				continue
			}
			if c.Image == manifest.ScratchImage {
				users[c.Image] = worker.ScratchUser
				continue
			}
			d, answered := images[c.Image]
			if answered && d.failure == "" {
				users[c.Image] = d.user
				continue
			}
			query := imageQuery{c.Image, c.Platform, reconcile.PinnedDigest(rv.View(), st.Name, st.Services[i].Name, c)}
			if img, err := rv.cfg.Images.Local(ctx, query.target(), c.Platform); err == nil {
				users[c.Image] = img.Config.User
				continue
			}
			if answered {
				failures[c.Image] = d.failure
			}
			if c.PullPolicy != "never" {
				unresolved = append(unresolved, query)
			}
		}
	}
	return users, failures, unresolved
}

// lookUpImages queries registries for the metadata that policy needs before an image is pulled.
// Results are reused for unchanged, allowed stacks; a denied image may be fixed under the same tag.
// It must not run in the decision loop.
func (rv *Reviewer) lookUpImages(ctx context.Context, engine *policy.Engine, in, before *revision) {
	in.images, in.lookedUpAt = map[string]map[string]imageInfo{}, rv.cfg.Now()
	stacks := map[imageQuery][]string{} // stacks that need each lookup
	for i := range in.loaded.Bundle.Stacks {
		st := &in.loaded.Bundle.Stacks[i]
		if !engine.ReadsImages(st) {
			continue
		}
		in.images[st.Name] = map[string]imageInfo{}
		if in.hasSameSpec(before, st.Name) && !before.reviews[st.Name].Deny {
			maps.Copy(in.images[st.Name], before.images[st.Name])
		}
		_, _, unresolved := rv.imageUsers(ctx, engine, st, in.images[st.Name])
		for _, query := range unresolved {
			stacks[query] = append(stacks[query], st.Name)
		}
	}
	var mu sync.Mutex
	forEachLookup(ctx, stacks, func(ctx context.Context, query imageQuery, names []string) {
		img, err := rv.cfg.Images.Describe(in.pullAs(ctx, names[0]), query.target(), query.platform)
		d := imageInfo{digest: img.Digest, user: img.Config.User}
		switch {
		case err != nil && ctx.Err() != nil:
			d.failure = fmt.Sprintf("look up image %s: the registry did not respond within %s", query.ref,
				lookupTimeout)
		case err != nil:
			d.failure = err.Error()
		}
		mu.Lock()
		defer mu.Unlock()
		for _, name := range names {
			in.images[name][query.ref] = d
		}
	})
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
func pinReviewedImages(v *state.View, in reconcile.Intake, images map[string]map[string]imageInfo) []state.Item {
	var items []state.Item
	for i := range in.Bundle.Stacks {
		st := &in.Bundle.Stacks[i]
		if len(images[st.Name]) == 0 || in.Unchanged[st.Name] || in.Reviews[st.Name].Deny {
			continue
		}
		for k := range st.Services {
			svc := &st.Services[k]
			for _, c := range svc.Containers {
				d, answered := images[st.Name][c.Image]
				if !answered || d.failure != "" || c.User != "" {
					continue
				}
				key := manifest.Hash(svc) + "/" + c.Name
				if _, known := v.Images.Get(key); !known {
					items = append(items, state.Item{state.Put(key, 0, state.Image{Ref: c.Image, Digest: d.digest})})
				}
			}
		}
	}
	return items
}
