package writeback

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *controller) promote(ctx context.Context, j *job, src state.Source, rule manifest.Promotion) {
	v, now := c.View(), c.Now().Log
	images, healthy := healthyImages(v, src.Name, rule.From)
	if healthy != j.Healthy {
		j.Healthy, j.HealthySince, j.due = healthy, now, now
		j.finish(rule.From, nil)
	}
	if len(images) == 0 || now.Sub(j.HealthySince) < rule.After.Std() || now.Before(j.due) {
		return
	}
	j.due = now.Add(retryInterval)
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
func healthyImages(v *state.View, source, name string) (images map[string]string, hash string) {
	status, _ := reconcile.StatusOf(v, name)
	if !status.Ready || status.Source != source || status.Outcome.Kind != state.Deployed {
		return nil, ""
	}
	stack, _ := reconcile.Rendered(v, status.Outcome.Release)
	images = map[string]string{}
	for _, svc := range stack.Services {
		for _, c := range svc.Containers {
			if c.PullPolicy == manifest.PullNever { // no registry has it
				continue
			}
			c.PullPolicy = "" // asks for the digest that runs now
			tagged, written, _ := strings.Cut(c.Image, "@")
			if digest := cmp.Or(written, reconcile.PinnedDigest(v, name, svc.Name, &c)); digest != "" {
				images[c.Name] = tagged + "@" + digest
			}
		}
	}
	return images, manifest.Hash([]any{status.Outcome.Release, images})
}
