package writeback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	known := j.news(rule.Stack + "/" + rule.Service)
	image, err := c.selectImage(ctx, j, rule)
	j.Unreachable = ""
	if errors.Is(err, runtime.ErrUnavailable) {
		j.Unreachable, _, _ = strings.Cut(rule.Image, "/")
	}
	switch {
	case err != nil:
	case len(j.Candidates) == 0:
		j.Available = ""
		err = c.withdraw(ctx, j, src.Name, "This update is no longer needed: the rule finds no newer image than `"+
			rule.Image+"`.")
	case rule.Mode == manifest.UpdateNotify || rule.Group != "" || image == "":
		j.Available, j.Current = image, rule.Image
	default:
		j.Available = ""
		err = c.submit(ctx, j, src, Change{
			Stack: rule.Stack, Images: map[string]string{rule.Service: image},
			Subject: j.subject(rule, image), Body: j.body(rule),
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
	c.announce(j, src, rule, known)
	j.finish(rule.Stack, err)
}

// subject returns the first line of the commit that sets an image.
func (j *job) subject(rule manifest.ImageUpdate, image string) string {
	_, from, _ := splitImage(rule.Image)
	_, to, digest := splitImage(image)
	verb := "Update"
	if j.IsRunning && from == to {
		verb = "Pin"
	}
	if digest != "" && (rule.Group == "" || from == to) {
		to += fmt.Sprintf(" (%.19s)", digest)
	}
	return fmt.Sprintf("%s %s/%s to %s", verb, rule.Stack, rule.Service, to)
}

func (j *job) body(rule manifest.ImageUpdate) string {
	if j.IsRunning {
		return "This is the image that already runs as `" + rule.Image + "`."
	}
	return "The registry has a newer image than `" + rule.Image + "`."
}

// announce adds an event for each update that is not known yet, and that no commit or pull request is going to bring.
func (c *controller) announce(j *job, src state.Source, rule manifest.ImageUpdate, known []string) {
	unproposed := j.record
	if c.willPropose(src, rule, j.Available) {
		unproposed.Available = ""
	}
	now := c.Now()
	for i, news := range unproposed.news(rule.Stack + "/" + rule.Service) {
		if id := manifest.Hash(news)[:12]; !slices.Contains(known, news) && !slices.Contains(j.Proposed, id) {
			j.Proposed = remember(j.Proposed, id)
			j.events = append(j.events, state.Set(state.EventKey(now.Log, i), state.Event{
				Time: now.Wall.UTC(), Kind: string(updates), Actor: "leader", Source: src.Name, Stack: rule.Stack, Service: rule.Service,
				Reason: state.Reason{ID: catalog.ImageAvailable, Message: news},
			}))
		}
	}
}

// willPropose reports whether an update that a rule has found gets a commit or a pull request.
func (c *controller) willPropose(src state.Source, rule manifest.ImageUpdate, image string) bool {
	_, from, _ := splitImage(rule.Image)
	_, to, _ := splitImage(image)
	if rule.Mode != manifest.UpdatePullRequest || isUnattended(rule, from, to) {
		return isUnattended(rule, from, to)
	}
	_, err := c.repos.Forge(src.Name)
	return err == nil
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

// selectImage returns the newest image that is old enough, was not rolled back or reverted, and passes checkSignature, or "".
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
		if hasRun(c.View(), rule, image) {
			j.RolledBack = remember(j.RolledBack, image)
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
			j.IsRunning = digest == runningDigest(c.View(), rule)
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

// hasRun reports whether an earlier commit had an image, which has then been reverted.
func hasRun(v *state.View, rule manifest.ImageUpdate, image string) bool {
	e, _ := v.Stacks.Get(rule.Stack)
	hasImage := func(o state.Outcome) bool { return imageIn(v, o.Release, rule.Service) == image }
	return hasImage(e.Value.Outcome) || slices.ContainsFunc(e.Value.History, hasImage)
}

// runningDigest returns that of a rule's container in the stable release, or "".
func runningDigest(v *state.View, rule manifest.ImageUpdate) string {
	e, _ := v.Stacks.Get(rule.Stack)
	release, _ := v.Releases.Get(cmp.Or(e.Value.Stable, e.Value.Applied, &state.Applied{}).Release)
	for _, spec := range release.Value.Services {
		if v.ServiceSpec(spec).Container(rule.Service) != nil {
			return images.PinOf(v, rule.Stack, spec, rule.Service)
		}
	}
	return ""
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
