package taskrun

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"golang.org/x/sync/singleflight"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Pull pulls the images of the task. A tag without a digest is resolved now, once.
func (j *Job) Pull(ctx context.Context) Result { return j.pullSome(ctx, nil) }

// pullSome pulls the images of some containers, or without names those of all.
func (j *Job) pullSome(ctx context.Context, names []string) Result {
	out := Result{Images: map[string]runtime.Image{}}
	containers := j.Task.Spec.Only(names).Containers
	for i := range containers {
		c := &containers[i]
		img, err := j.EnsureImage(ctx, c)
		if err != nil {
			if out.Err = err; !errors.Is(err, runtime.ErrImageMissing) { // that error names the image
				out.Err = fmt.Errorf("image %s: %w", c.Image, err)
			}
			return out
		}
		if out.Err = j.admitImage(ctx, c, img); out.Err != nil {
			return out
		}
		out.Images[c.Name] = img
	}
	return out
}

// withLogins returns a context in which registries get the logins of the task's stack.
func (j *Job) withLogins(ctx context.Context) context.Context {
	return runtime.PullAs(ctx, team.Scope{Source: j.Source, Stack: j.Task.Stack})
}

// EnsureImage brings the image of a container to this node.
func (j *Job) EnsureImage(ctx context.Context, c *manifest.Container) (runtime.Image, error) {
	ctx, c = j.withLogins(ctx), j.Task.Spec.ImageOwner(c)
	if c.Image == manifest.ScratchImage {
		return runtime.ScratchImage(ctx, j.cfg.Images)
	}
	if c.IsBuilt() {
		return j.builtImage(ctx, c)
	}
	if c.PullPolicy == manifest.PullNever {
		return j.imageWithoutRegistry(ctx, c)
	}
	digest := j.Digests[c.Name]
	if digest == "" {
		here, missing := j.cfg.Images.Local(ctx, c.Image, c.Platform)
		if c.PullPolicy != manifest.PullAlways && missing == nil && here.Imported {
			return here, nil // a registry may have an unrelated image of that name
		}
		runtime.BeginCall(ctx, catalog.ImagePulling, "looking up image %s in its registry", c.Image)
		var err error
		if digest, err = j.resolveTag(ctx, c, j.cfg.Images.Resolve); err != nil {
			// If the registry does not respond, a local image is used, so that a node can reboot without a network.
			if c.PullPolicy == manifest.PullAlways || ctx.Err() != nil {
				return runtime.Image{}, err
			}
			if missing == nil {
				return here, nil
			}
			if j.cfg.Peers == nil {
				return runtime.Image{}, err
			}
			runtime.BeginCall(ctx, catalog.ImagePulling, "looking up image %s on other nodes", c.Image)
			var perr error
			if digest, perr = j.resolveTag(ctx, c, j.cfg.Peers.Resolve); perr != nil {
				return runtime.Image{}, err
			}
		}
	}
	runtime.BeginCall(ctx, catalog.ImagePulling, "pulling image %s", c.Image)
	img, err := j.cfg.Images.Ensure(ctx, c.Image, digest, c.Platform)
	if err == nil || j.cfg.Peers == nil || errors.Is(err, runtime.ErrPermanent) || ctx.Err() != nil {
		return img, err
	}
	runtime.BeginCall(ctx, catalog.ImagePulling, "copying image %s from another node", c.Image)
	img, perr := j.cfg.Peers.Fetch(ctx, c.Image, digest, c.Platform)
	switch {
	case perr == nil:
		return img, nil
	case errors.Is(perr, runtime.ErrNotFound):
		return img, err
	}
	return img, fmt.Errorf("%w; copying it from another node also failed: %w", err, perr)
}

// tagCache remembers the digests that references were resolved to, so that tasks of a service that start together query
// the registry once and run the same image. The leader records the digest in the log for later tasks.
type tagCache struct {
	lookups singleflight.Group
	known   sync.Map // spec/commit/container -> digest
}

// resolveTag returns the digest of a container's image. Concurrent tasks share one lookup.
func (j *Job) resolveTag(ctx context.Context, c *manifest.Container,
	resolve func(ctx context.Context, ref, platform string) (string, error),
) (string, error) {
	key := j.tagKey(c)
	lookUp := func() (any, error) {
		if digest, ok := j.tags.known.Load(key); ok {
			return digest, nil
		}
		digest, err := resolve(ctx, c.Image, c.Platform)
		if err == nil {
			j.tags.known.Store(key, digest)
		} else if ctx.Err() != nil {
			err = errLookupCanceled
		}
		return digest, err
	}
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case result := <-j.tags.lookups.DoChan(key, lookUp):
			if !errors.Is(result.Err, errLookupCanceled) {
				return result.Val.(string), result.Err
			}
		}
	}
	return "", ctx.Err()
}

// errLookupCanceled means that the task that started a shared lookup is no longer wanted.
var errLookupCanceled = errors.New("image lookup canceled")

// imageWithoutRegistry implements pull_policy: never. The image must be on this node or on another one.
func (j *Job) imageWithoutRegistry(ctx context.Context, c *manifest.Container) (runtime.Image, error) {
	ref, digest := c.Image, j.Digests[c.Name]
	hint := "load it with `gitopsd import`, or change the policy"
	if digest != "" {
		name, _, _ := strings.Cut(ref, "@")
		ref = name + "@" + digest
		hint += "; to use a different build of the tag, run `gitopsctl refresh " + j.Task.Stack + "`"
	}
	img, err := j.cfg.Images.Local(ctx, ref, c.Platform)
	if errors.Is(err, runtime.ErrNotFound) && j.cfg.Peers != nil {
		runtime.BeginCall(ctx, catalog.ImagePulling, "copying image %s from another node", c.Image)
		if digest == "" {
			digest, err = j.resolveTag(ctx, c, j.cfg.Peers.Resolve)
		}
		if digest != "" {
			img, err = j.cfg.Peers.Fetch(ctx, c.Image, digest, c.Platform)
		}
	}
	if errors.Is(err, runtime.ErrNotFound) {
		err = &reasonError{catalog.ImageMissing, true, fmt.Errorf("%w, and pull_policy is never; %s", runtime.ErrNotFound, hint)}
	}
	return img, err
}
