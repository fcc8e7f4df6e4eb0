package writeback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxCandidates limits the images of one rule that wait for their minimum age.
const maxCandidates = 20

// candidate is a newer image. Its age counts from when the cluster first saw the digest, because the
// publisher controls the dates inside an image.
type candidate struct {
	Digest string    `json:"digest"`
	Seen   time.Time `json:"seen"` // log time
}

func (c *controller) updateImage(ctx context.Context, j *job, src state.Source, rule manifest.ImageUpdate) {
	ctx = runtime.PullAs(ctx, team.Scope{Source: src.Name})
	j.noteRollbacks(c.View(), src.Name, rule)
	now := c.Now().Log
	canRetryRace := j.lostRaceAt != "" && j.lostRaceAt != src.Accepted.Commit
	if isDue := !now.Before(j.due) || j.rule != rule || canRetryRace; !isDue || rule.Image == "" {
		return
	}
	j.rule, j.due, j.lostRaceAt = rule, now.Add(rule.Interval.Std()), ""
	image, err := c.selectImage(ctx, j, rule)
	switch {
	case err != nil:
	case len(j.Candidates) == 0:
		j.Available = ""
		err = c.withdraw(ctx, j, src.Name, "This update is no longer needed: the rule finds no newer image than `"+
			rule.Image+"`.")
	case rule.Mode == manifest.UpdateNotify || rule.Group != "" || image == "":
		j.Available, j.Current = image, rule.Image
	default:
		_, tag, digest := splitImage(image)
		if digest != "" {
			tag += fmt.Sprintf(" (%.19s)", digest)
		}
		j.Available = ""
		err = c.submit(ctx, j, src, Change{
			Stack: rule.Stack, Images: map[string]string{rule.Service: image},
			Subject: fmt.Sprintf("Update %s/%s to %s", rule.Stack, rule.Service, tag),
			Body:    "The registry has a newer image than `" + rule.Image + "`.",
		}, rule.Mode)
		if err != nil {
			j.lostRaceAt, j.due = src.Accepted.Commit, now.Add(min(rule.Interval.Std(), retryInterval))
		}
	}
	if errors.Is(err, ErrBranchMoved) {
		err = nil
	}
	if retry := now.Add(signatureRetry); j.refusal != nil && retry.Before(j.due) {
		j.due = retry
	}
	j.Unsigned = ""
	if j.refusal != nil && j.refusal.IsVerdict {
		j.Unsigned = j.refusal.Message
	} else if j.refusal != nil {
		err = cmp.Or(err, errors.New(j.refusal.Message))
	}
	j.finish(rule.Stack, err)
}

// checkSignature returns a refusal if nobody would review an update, and nodes may refuse its image. The check of a pull
// request covers the others.
func (c *controller) checkSignature(ctx context.Context, rule manifest.ImageUpdate, image, digest string) *taskrun.Refusal {
	_, from, _ := splitImage(rule.Image)
	_, to, _ := splitImage(image)
	if !isUnattended(rule, from, to) || c.worker == nil {
		return nil
	}
	rules, _ := admission.NodeRules.Get(c.View(), "")
	gated := taskrun.GatedImage{Stack: rule.Stack, Ref: image, Digest: digest}
	return c.worker.CheckSignature(ctx, rules.Value, gated)
}

// selectImage returns the newest image that is old enough, was not rolled back and passes checkSignature, or "".
func (c *controller) selectImage(ctx context.Context, j *job, rule manifest.ImageUpdate) (string, error) {
	j.refusal = nil
	repository, _, currentDigest := splitImage(rule.Image)
	tags, err := c.candidateTags(ctx, j, rule)
	if err != nil {
		return "", err
	}
	now, waiting, selected := c.Now().Log, map[string]candidate{}, ""
	// Known candidates keep their place, or frequent releases would keep all of them from aging.
	room := maxCandidates - len(j.Candidates)
	for _, tag := range tags {
		known, isKnown := j.Candidates[tag]
		if !isKnown {
			if room--; room < 0 {
				continue
			}
		}
		image := repository + ":" + tag
		digest, err := c.registry.Resolve(ctx, image, "")
		if errors.Is(err, runtime.ErrImageMissing) && len(tags) > 1 {
			continue
		} else if err != nil {
			return "", err
		}
		if rule.Digest || currentDigest != "" {
			image += "@" + digest
		}
		if image == rule.Image || slices.Contains(j.RolledBack, repository+":"+tag+"@"+digest) {
			continue
		}
		if known.Digest != digest {
			known = candidate{digest, now}
		}
		waiting[tag] = known
		if now.Sub(known.Seen) < rule.MinAge.Std() {
			continue
		}
		refusal := c.checkSignature(ctx, rule, image, digest)
		if refusal == nil {
			selected = image
			break
		}
		j.refusal = cmp.Or(j.refusal, refusal)
	}
	j.Candidates = waiting
	return selected, nil
}

// candidateTags returns the tags to consider, best first.
func (c *controller) candidateTags(ctx context.Context, j *job, rule manifest.ImageUpdate) (tags []string, err error) {
	repository, current, _ := splitImage(rule.Image)
	switch {
	case rule.Group != "":
		tags, err = c.tagsByKind(ctx, rule)
	case rule.Semver != "" || rule.Pattern != "":
		if tags, err = c.registry.Tags(ctx, rule.Image); err != nil {
			return nil, err
		}
		tags, err = newerTags(rule, current, tags)
	case current == "":
		return nil, errors.New("the image has no tag to follow; write it as NAME:TAG@DIGEST")
	}
	if rule.Digest && current != "" && rule.Group == "" {
		tags = append(tags, current)
	}
	return slices.DeleteFunc(tags, func(tag string) bool {
		return slices.Contains(j.RolledBack, repository+":"+tag)
	}), err
}

// noteRollbacks remembers the images that the stack was rolled back from, automatically or by a user.
func (j *job) noteRollbacks(v *state.View, source string, rule manifest.ImageUpdate) {
	e, _ := v.Stacks.Get(rule.Stack)
	stack := e.Value
	if e.Version == j.stackVersion || stack.Source != source || stack.Stable == nil {
		return
	}
	j.stackVersion = e.Version
	var failed []string
	if stack.Pinned != nil && len(stack.History) > 0 {
		failed = append(failed, stack.History[0].Release)
	}
	for _, o := range append([]state.Outcome{stack.Outcome}, stack.History...) {
		if o.Kind == state.RolledBack || o.Kind == state.Aborted {
			failed = append(failed, o.Release)
		}
	}
	stable := imageIn(v, stack.Stable.Release, rule.Service)
	for _, release := range failed {
		if image := cmp.Or(imageIn(v, release, rule.Service), stable); image != stable {
			j.RolledBack, j.isDirty = remember(j.RolledBack, image), true
		}
	}
}

func imageIn(v *state.View, release, container string) string {
	stack, _ := v.Rendered(release)
	for _, svc := range stack.Services {
		for _, c := range svc.Containers {
			if c.Name == container {
				return c.Image
			}
		}
	}
	return ""
}
