package writeback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/deploy/pullrequest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/imagetag"
)

// This file handles the rules with `all`. The rule of each service only finds its update. Each group
// has two more jobs, which propose the updates that need a review and those that do not.

// mergePatience is how long a forge may refuse an automatic merge before that is reported.
const mergePatience = time.Hour

var anyTag = regexp.MustCompile(`^(.*)$`)

// kindOf classifies the step between two tags. In 0.x, a new minor version may break, so it is major.
func kindOf(from, to string) manifest.UpdateKinds {
	old, _ := parseVersion(from, anyTag, true)
	next, _ := parseVersion(to, anyTag, true)
	switch {
	case from == to:
		return manifest.UpdateDigest
	case old.semver == nil || next.semver == nil || old.semver.Major() != next.semver.Major():
		return manifest.UpdateMajor
	case old.semver.Minor() == next.semver.Minor():
		return manifest.UpdatePatch
	case old.semver.Major() == 0:
		return manifest.UpdateMajor
	}
	return manifest.UpdateMinor
}

// alwaysNeedsReview reports whether a rule with `all` would change a tag with a build number. Such tags do not promise
// that a patch is compatible.
func alwaysNeedsReview(rule manifest.ImageUpdate, from, to string) bool {
	parts, _ := imagetag.Split(from)
	return rule.Group != "" && from != to && parts.Fourth+parts.Build != ""
}

// isAutomatic reports whether a rule's automerge covers an update.
func isAutomatic(rule manifest.ImageUpdate, from, to string) bool {
	return kindOf(from, to)&rule.Automerge != 0 && !alwaysNeedsReview(rule, from, to)
}

// isUnattended reports whether an update reaches the source's branch without a review.
func isUnattended(rule manifest.ImageUpdate, from, to string) bool {
	if rule.Mode == manifest.UpdateCommit {
		return !alwaysNeedsReview(rule, from, to)
	}
	return rule.Mode != manifest.UpdateNotify && isAutomatic(rule, from, to)
}

// tagsByKind returns the permitted tags, best first. Those that need no review come first, so that an
// open minor update does not hold back patches.
func (c *controller) tagsByKind(ctx context.Context, rule manifest.ImageUpdate) (tags []string, err error) {
	_, current, _ := splitImage(rule.Image)
	if _, isVersion := parseVersion(current, anyTag, true); isVersion && rule.Kinds != manifest.UpdateDigest {
		if tags, err = c.registry.Tags(ctx, rule.Image); err != nil {
			return nil, err
		}
		if tags, err = newerTags(manifest.ImageUpdate{Semver: "*"}, current, tags); err != nil {
			return nil, err
		}
	}
	if rule.Digest {
		tags = append(tags, current)
	}
	var automatic, committed, reviewed []string
	for _, tag := range tags {
		switch {
		case kindOf(current, tag)&rule.Kinds == 0:
		case isAutomatic(rule, current, tag):
			automatic = append(automatic, tag)
		case isUnattended(rule, current, tag):
			committed = append(committed, tag)
		default:
			reviewed = append(reviewed, tag)
		}
	}
	return slices.Concat(automatic, committed, reviewed), nil
}

// group is the rules whose updates share a commit. They come from one entry of gitops.yaml.
type group struct {
	src         state.Source
	rules       []manifest.ImageUpdate
	isAutomatic bool
}

func (c *controller) addGroupSteps(steps map[string]step, src state.Source, rules []manifest.ImageUpdate) {
	groups := map[string][]manifest.ImageUpdate{}
	for _, rule := range rules {
		if rule.Group != "" && rule.Mode != manifest.UpdateNotify {
			groups[rule.Group] = append(groups[rule.Group], rule)
		}
	}
	for name, rules := range groups {
		steps["of "+name] = func(ctx context.Context, j *job) { c.updateGroup(ctx, j, group{src, rules, false}) }
		if rules[0].Automerge != 0 {
			steps["of "+name+" (automerge)"] = func(ctx context.Context, j *job) {
				c.updateGroup(ctx, j, group{src, rules, true})
			}
		}
	}
}

// collect returns a group's change. It is incomplete until each rule has been checked as it is now.
func (c *controller) collect(g group) (change Change, isComplete bool) {
	change.Images = map[string]string{}
	var lines []string
	for _, rule := range g.rules {
		key := rule.Stack + "/" + rule.Service
		member := c.jobs[g.src.Name+"/"+key]
		if member == nil || member.rule != rule {
			return change, false
		}
		_, from, _ := splitImage(rule.Image)
		_, to, _ := splitImage(member.Available)
		staysNotice := rule.Mode == manifest.UpdateCommit && alwaysNeedsReview(rule, from, to)
		if member.Available == "" || member.Current != rule.Image || staysNotice || isAutomatic(rule, from, to) != g.isAutomatic {
			continue
		}
		name := map[manifest.UpdateKinds]string{
			manifest.UpdateDigest: "digest", manifest.UpdatePatch: "patch", manifest.UpdateMinor: "minor",
		}[kindOf(from, to)]
		change.Images[key], change.Subject = member.Available, member.subject(rule, member.Available)
		if member.IsRunning && from == to {
			name = "pin"
		}
		lines = append(lines, fmt.Sprintf("| `%s` | `%s` | `%s` | %s |", key, from, to, cmp.Or(name, "major")))
	}
	if len(lines) > 1 {
		change.Subject = fmt.Sprintf("Update %d images of %s", len(lines), g.rules[0].Group)
	}
	change.Body = "| Service | From | To | Kind |\n|---|---|---|---|\n" + strings.Join(lines, "\n")
	return change, true
}

func (c *controller) updateGroup(ctx context.Context, j *job, g group) {
	rule, now := g.rules[0], c.Now()
	if j.Ran.IsZero() && rule.Schedule != "" {
		j.Ran, j.isDirty = now.Wall, true
	}
	change, isComplete := c.collect(g)
	isScheduled := rule.Schedule == ""
	if !isScheduled && now.Calendar != nil {
		next := now.Calendar.Next(rule.Schedule, rule.TimeZone, j.Ran)
		isScheduled = !next.IsZero() && !next.After(now.Wall)
	}
	situation := manifest.Hash([]any{change.Images, g.src.Accepted.Commit, isScheduled})
	if !isComplete || (situation == j.members && now.Log.Before(j.due)) {
		return
	}
	j.members, j.due = situation, now.Log.Add(min(rule.Interval.Std(), retryInterval))
	var err error
	switch wasWaiting := j.Automerge != ""; {
	case len(change.Images) == 0:
		j.Automerge = ""
		err = c.withdraw(ctx, j, g.src.Name, "These updates are no longer needed, or return after an automatic update of the same image.")
	case g.isAutomatic && isScheduled && !wasWaiting && c.isOtherMerging(j, g.src) && c.fastForwards(ctx, g.src):
		return // that merge would overtake this proposal
	case wasWaiting && c.isOvertaken(ctx, j, g.src):
		if c.isOtherMerging(j, g.src) {
			return
		}
		err = c.proposeAgain(ctx, j, g, change)
	case isScheduled:
		before := j.Automerge
		if err = c.submitGroup(ctx, j, g, change); err == nil && wasWaiting && j.Automerge == before {
			err = c.merge(ctx, j, g.src)
		}
	case wasWaiting:
		err = c.merge(ctx, j, g.src)
	}
	if isScheduled && err == nil && rule.Schedule != "" {
		j.Ran, j.members = now.Wall, manifest.Hash([]any{change.Images, g.src.Accepted.Commit, false})
	}
	if errors.Is(err, ErrBranchMoved) {
		err = nil
	}
	stack := rule.Stack
	if slices.ContainsFunc(g.rules, func(r manifest.ImageUpdate) bool { return r.Stack != stack }) {
		stack = ""
	}
	j.finish(stack, err)
}

// submitGroup proposes a change. Without a forge, automatic updates are committed and the others stay notices.
func (c *controller) submitGroup(ctx context.Context, j *job, g group, change Change) error {
	mode := g.rules[0].Mode
	if _, err := c.repos.Forge(g.src.Name); err != nil && mode == manifest.UpdatePullRequest && g.rules[0].Automerge != 0 {
		mode = manifest.UpdateCommit
		if !g.isAutomatic {
			return nil
		}
	}
	j.head = ""
	err := c.submit(ctx, j, g.src, change, mode)
	if g.isAutomatic && j.head != "" {
		j.Automerge = j.head
		j.Parent = g.src.Accepted.Commit
	}
	return err
}

// isOvertaken reports whether the forge merges only what is up to date, and the branch has moved past the job's parent.
func (c *controller) isOvertaken(ctx context.Context, j *job, src state.Source) bool {
	return j.Parent != "" && j.Parent != src.Accepted.Commit && (j.behind == j.Automerge || c.fastForwards(ctx, src))
}

// isOtherMerging reports whether another group of the source is about to move the accepted revision. Overtaken
// proposals take their turns before new ones, and before those that have failed.
func (c *controller) isOtherMerging(j *job, src state.Source) bool {
	goesLast := j.Automerge == "" || j.Error != ""
	for name, other := range c.jobs {
		isWaiting := other.Automerge != "" && other.Error == ""
		isAhead := goesLast || other.Parent == src.Accepted.Commit
		isMerging := isWaiting && isAhead || other.mergedOnto == src.Accepted.Commit
		if other != j && isMerging && strings.HasPrefix(name, src.Name+"/") {
			return true
		}
	}
	return false
}

func (c *controller) fastForwards(ctx context.Context, src state.Source) bool {
	client, _ := c.repos.Forge(src.Name) // merge reports the errors
	signer, ok := client.(forge.MergeSigner)
	if !ok {
		return false
	}
	signing, _ := signer.MergeSigning(ctx)
	return signing.IsFastForward
}

// proposeAgain replaces a group's pull request by one on top of the branch, because the agent never force-pushes.
func (c *controller) proposeAgain(ctx context.Context, j *job, g group, change Change) error {
	client, err := c.repos.Forge(g.src.Name)
	if err != nil {
		return err
	}
	p, err := client.Get(ctx, j.PullRequest)
	if err != nil {
		return err
	}
	if isUntouched := p.State == forge.Open && p.Head == j.Automerge; isUntouched {
		j.Proposed = slices.DeleteFunc(j.Proposed, func(id string) bool { return strings.HasSuffix(p.Branch, id) })
		if err := closeProposal(ctx, client, p, "This branch is behind, so a new proposal replaces it."); err != nil {
			return err
		}
	}
	overtaken := j.Automerge
	j.Automerge = ""
	if err = c.submitGroup(ctx, j, g, change); err != nil {
		j.Automerge = overtaken // so that the retry does not wait for the schedule
	}
	return err
}

// merge merges a group's pull request, unless someone has closed it or pushed to it. It waits for the cluster's own check.
func (c *controller) merge(ctx context.Context, j *job, src state.Source) error {
	client, err := c.repos.Forge(src.Name)
	if err != nil {
		return err
	}
	merger, canMerge := client.(forge.Merger)
	p, err := client.Get(ctx, j.PullRequest)
	if err != nil {
		return err
	}
	if canMerge && p.State == forge.Open && p.Head == j.Automerge {
		switch pullrequest.CheckOf(c.View(), src.Name, p.Number, p.Head) {
		case forge.Pending:
			return nil
		case forge.Failure:
			return fmt.Errorf("%s is not merged, because its plan is denied; see its comment", p.URL)
		}
		if unknown := pullrequest.UnknownOf(c.View(), src.Name, p.Number); unknown != "" {
			return fmt.Errorf("%s is left for you to merge, because it is not fully checked: %s", p.URL, unknown)
		}
		err = merger.Merge(ctx, p.Number, p.Head)
		if err == nil {
			j.mergedOnto = j.Parent
		}
		if deleter, ok := client.(forge.BranchDeleter); ok && err == nil {
			_ = deleter.DeleteBranch(ctx, p.Branch) // the forge may have deleted it, and a leftover does no harm
		}
	}
	if errors.Is(err, forge.ErrBehind) {
		j.behind = j.Automerge
		if c.isOvertaken(ctx, j, src) {
			j.due = c.Now().Log
			return nil
		}
	}
	if forge.HasStatus(err, http.StatusMethodNotAllowed) && c.Now().Wall.Sub(p.Updated) < mergePatience {
		return nil // checks are pending, or the source has yet to fetch what overtook it
	} else if err != nil {
		return fmt.Errorf("merge %s: %w", p.URL, err)
	}
	j.Automerge = ""
	return nil
}
