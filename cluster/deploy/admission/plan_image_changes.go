package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the images that a plan replaces. A failed lookup is only a note, and so holds no merge.

const (
	// Docker Hub counts a description as a pull, which deployments need more.
	maxHubDescriptions = 15
	hubWindow          = 6 * time.Hour

	maxDescribedBytes = 4 << 20
)

// comparedImage is the image of a container before or after an update.
type comparedImage struct {
	*manifest.Container
	repository string // as in docker.io/library/nginx
	digest     string // empty while it is unknown
	config     runtime.ImageConfig
}

func newComparedImage(c *manifest.Container, digest string) *comparedImage {
	_, written, _ := strings.Cut(c.Image, "@")
	image := &comparedImage{Container: c, repository: c.Image, digest: cmp.Or(written, digest)}
	if name, err := reference.ParseNormalizedNamed(c.Image); err == nil {
		image.repository = name.Name()
	}
	return image
}

// addImageChanges says in each step how its new images differ, and how long its service was down the last time.
func (rv *Reviewer) addImageChanges(ctx context.Context, v *state.View, b *manifest.Bundle, steps []plan.Step) {
	specs := map[*plan.Step]*manifest.Service{}
	for i, s := range steps {
		at := slices.IndexFunc(b.Stacks, func(st manifest.Stack) bool { return st.Name == s.Stack })
		isUpdate := s.Action == plan.ActReplace || s.Action == plan.ActUpdate
		if rv.cfg.Images != nil && isUpdate && at >= 0 && b.Stacks[at].Service(s.Service) != nil {
			specs[&steps[i]] = b.Stacks[at].Service(s.Service)
		}
	}
	forEachLookup(ctx, specs, func(ctx context.Context, s *plan.Step, spec *manifest.Service) {
		ctx = runtime.PullAs(ctx, team.Scope{Source: b.Source, Stack: s.Stack})
		svc, _ := v.Services.Get(state.ServiceKey(s.Stack, s.Service))
		running := v.ServiceSpec(svc.Value.Target)
		for _, c := range running.StartOrder() {
			old := newComparedImage(c, images.PinOf(v, s.Stack, svc.Value.Target, c.Name))
			if next := spec.Container(c.Name); next != nil && !next.IsBuilt() && !c.IsBuilt() {
				rv.addImageChange(ctx, s, old, newComparedImage(next, images.NextDigest(v, s.Stack, spec, next)))
			}
			if svc.Value.LastDownSeconds > 0 && !s.ClientsWait && c == running.Main() && rv.hasHealthCheck(ctx, old) {
				s.LastDown = manifest.Duration(time.Duration(svc.Value.LastDownSeconds) * time.Second)
			}
		}
	})
}

// hasHealthCheck reports whether a container is ready only after a check of its own or of its image has passed.
func (rv *Reviewer) hasHealthCheck(ctx context.Context, c *comparedImage) bool {
	local, _ := rv.cfg.Images.Local(ctx, c.repository+"@"+c.digest, c.Platform)
	health := cmp.Or(c.Health, &manifest.Health{})
	hasTest := len(health.Test) > 0 || c.config.Health != nil || local.Config.Health != nil
	return hasTest && !health.Disabled || c.Probe != nil || c.Readiness != nil || c.Startup != nil
}

func (rv *Reviewer) addImageChange(ctx context.Context, s *plan.Step, old, next *comparedImage) {
	isFailing := func(w state.Reason) bool { return w.ID == api.ReasonImageMissing || w.ID == api.ReasonImageUnchecked }
	// Otherwise the author of a pull request could read the settings of any private image.
	isComparable := old.repository == next.repository && old.digest != "" && !slices.ContainsFunc(s.Warnings, isFailing)
	if isComparable && next.digest == "" {
		next.digest = rv.resolveTag(ctx, next.Container)
	}
	change := plan.ImageChange{Text: describeNames(old, next)}
	switch {
	case old.Image == next.Image && (next.digest == "" || next.digest == old.digest):
		return
	case !isComparable:
		change.Text += ", not compared"
	case next.digest == old.digest:
		change.Text += ", the same image"
	case next.digest == "" || !rv.describe(ctx, old, true) || !rv.describe(ctx, next, !strings.Contains(next.Image, "@")):
		change.Text += ", not compared yet"
	default:
		change.Text += describeVersions(old, next)
		change.Source = cleanSource(next.config.Source)
		if clauses := compareConfigs(old, next); len(clauses) > 0 {
			message := fmt.Sprintf("The new image of %s/%s %s", s.Stack, s.Service, strings.Join(clauses, "; it "))
			s.Warnings = append(s.Warnings, state.Reason{ID: api.ReasonImageChanged, Message: message})
		}
	}
	s.Images = append(s.Images, change)
}

// resolveTag returns the digest that a worker would choose, or "". Unlike resolveImage, it causes no pull.
func (rv *Reviewer) resolveTag(ctx context.Context, c *manifest.Container) string {
	local, _ := rv.cfg.Images.Local(ctx, c.Image, c.Platform)
	if c.PullPolicy == manifest.PullNever || local.Imported && c.PullPolicy != manifest.PullAlways {
		return local.Digest
	}
	digest, _ := rv.cfg.Images.Resolve(ctx, c.Image, c.Platform)
	return digest
}

// describedImages has the configurations that plans have read from registries, by repository, digest and platform.
type describedImages struct {
	mu         sync.Mutex // held during a request, so that none is made twice
	configs    map[string]runtime.ImageConfig
	size       int
	hubAsked   map[string]time.Time // a retry counts once, because the runtime keeps the manifests
	hubResumes time.Time            // after a status 429
}

// describe reads the configuration of an image, and reports whether it could. The node's store finds a digest in any
// repository, so it is used only if isProven says that the digest belongs to this one.
func (rv *Reviewer) describe(ctx context.Context, image *comparedImage, isProven bool) (isKnown bool) {
	ref := image.repository + "@" + image.digest
	if local, err := rv.cfg.Images.Local(ctx, ref, image.Platform); err == nil && isProven {
		image.config = local.Config
		return true
	}
	d, key := &rv.described, ref+" "+image.Platform
	d.mu.Lock()
	defer d.mu.Unlock()
	if image.config, isKnown = d.configs[key]; isKnown || ctx.Err() != nil {
		return isKnown
	}
	now, isOnHub := rv.cfg.Now(), strings.HasPrefix(ref, "docker.io/")
	if isOnHub {
		maps.DeleteFunc(d.hubAsked, func(_ string, at time.Time) bool { return now.Sub(at) >= hubWindow })
		if isUsedUp := d.hubAsked[key].IsZero() && len(d.hubAsked) >= maxHubDescriptions; isUsedUp || now.Before(d.hubResumes) {
			return false
		}
		d.hubAsked[key] = now
	}
	img, err := rv.cfg.Images.Describe(ctx, ref, image.Platform)
	if isOnHub && errors.Is(err, runtime.ErrRateLimited) {
		d.hubResumes = now.Add(hubWindow)
	}
	if err != nil {
		return false
	}
	if d.size += len(fmt.Sprint(key, img.Config, img.Config.Health)); d.size > maxDescribedBytes {
		clear(d.configs)
		d.size = 0
	}
	image.config = img.Config
	d.configs[key] = img.Config
	return true
}
