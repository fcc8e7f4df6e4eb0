package writeback

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *controller) promote(ctx context.Context, j *job, src state.Source, rule manifest.Promotion) {
	v, now := c.View(), c.Now().Log
	images, healthy := healthyImages(v, c.backend, src.Name, rule.From)
	if healthy != j.Healthy {
		j.Healthy, j.HealthySince, j.due = healthy, now, now
		j.finish(rule.From, nil)
	}
	if len(images) == 0 || now.Sub(j.HealthySince) < rule.After.Std() || now.Before(j.due) {
		return
	}
	j.due = now.Add(retryInterval)
	if runsImages(v, src.Name, rule.To, images) {
		j.finish(rule.From, c.withdraw(ctx, j, src.Name, "This promotion is no longer needed: `"+rule.To+
			"` already runs the images of `"+rule.From+"`."))
		return
	}
	// An image that was rolled back in the target holds back the whole set, which was tested together.
	for _, service := range slices.Sorted(maps.Keys(images)) {
		j.stackVersion = 0
		j.noteRollbacks(v, src.Name, manifest.ImageUpdate{Stack: rule.To, Service: service})
		if slices.Contains(j.RolledBack, images[service]) {
			return
		}
	}
	j.finish(rule.From, c.submit(ctx, j, src, Change{
		Stack: rule.To, File: rule.File, Images: images,
		Subject: fmt.Sprintf("Promote %s to %s", rule.From, unsafeInBranch.ReplaceAllString(rule.To+rule.File, "-")),
		Body:    fmt.Sprintf("Stack `%s` has been healthy for %s with these images.", rule.From, rule.After),
	}, manifest.UpdatePullRequest))
}

// healthyImages returns the images of a ready stack with their digests, by service, and a hash that
// changes with them or the release.
func healthyImages(v *state.View, backend api.Backend, source, name string) (images map[string]string, hash string) {
	stack, _ := v.Stacks.Get(name)
	if stack.Value.Source != source || !api.VerdictIn(v, backend, name).IsSettled {
		return nil, ""
	}
	images = releaseImages(v, name, stack.Value.Applied.Release)
	maps.DeleteFunc(images, func(_, image string) bool { return !strings.Contains(image, "@") })
	return images, manifest.Hash([]any{stack.Value.Applied.Release, images})
}

// runsImages reports whether a promotion would only write down the digests that its target runs already.
func runsImages(v *state.View, source, name string, images map[string]string) bool {
	e, _ := v.Stacks.Get(name)
	if e.Value.Source != source || e.Value.Applied == nil {
		return false
	}
	matched := false
	for service, running := range releaseImages(v, name, e.Value.Applied.Release) {
		have, _, _ := splitImage(running)
		if want, _, _ := splitImage(images[service]); have != want {
			continue
		}
		if matched = running == images[service]; !matched {
			break
		}
	}
	return matched
}

// releaseImages returns the images of a release by service, each with its digest if that is known.
func releaseImages(v *state.View, name, release string) map[string]string {
	stack, _ := v.Rendered(release)
	promoted := map[string]string{}
	for _, svc := range stack.Services {
		for _, c := range svc.Containers {
			if c.PullPolicy == manifest.PullNever { // no registry has it
				continue
			}
			c.PullPolicy = "" // asks for the digest that runs now
			image, written, _ := strings.Cut(c.Image, "@")
			if digest := cmp.Or(written, images.PinnedDigest(v, name, svc.Name, &c)); digest != "" {
				image += "@" + digest
			}
			promoted[c.Name] = image
		}
	}
	return promoted
}
