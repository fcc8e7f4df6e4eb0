package writeback

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var unsafeInBranch = regexp.MustCompile(`[^\w-]+`)

// submit commits a change or opens a pull request for it, unless the rule has done so before.
func (c *controller) submit(ctx context.Context, j *job, src state.Source, change Change, mode string) (err error) {
	id := manifest.Hash([]any{src.Accepted.Ref, src.Path, change.Stack, change.File, change.Images})[:12]
	if slices.Contains(j.Proposed, id) {
		return nil
	}
	if src.Tag != "" {
		return errors.New("the source follows a tag; follow a branch, or use mode notify")
	}
	change.Source, change.Parent, change.Branch = src.Name, src.Accepted.Commit, src.Accepted.Ref
	// Service names and image references are validated, so they cannot end a code span.
	lines := []string{change.Body, ""}
	for _, service := range slices.Sorted(maps.Keys(change.Images)) {
		lines = append(lines, fmt.Sprintf("- `%s`: `%s`", service, change.Images[service]))
	}
	change.Body = strings.Join(lines, "\n")
	if mode == manifest.UpdateCommit {
		err = c.repos.Push(ctx, change)
	} else {
		target := strings.TrimLeft(unsafeInBranch.ReplaceAllString(change.Stack+change.File, "-"), "-")
		change.Branch = fmt.Sprintf("gitopsd/%.63s-%s", target, id)
		err = c.openPullRequest(ctx, j, src.Accepted.Ref, change)
	}
	if err != nil && !errors.Is(err, ErrUnchanged) {
		return err
	}
	j.Proposed = remember(j.Proposed, id)
	return nil
}

// openPullRequest pushes a branch, opens its pull request and closes the rule's previous one.
func (c *controller) openPullRequest(ctx context.Context, j *job, base string, change Change) error {
	client, err := c.repos.Forge(change.Source)
	if err != nil {
		return err
	}
	open, err := client.ListOpen(ctx)
	if err != nil {
		return err
	}
	var own forge.PullRequest
	for _, p := range open {
		if p.Branch == change.Branch && !p.Fork {
			own = p
		}
	}
	if own.Number == 0 {
		// An existing branch is from an earlier attempt.
		if err := c.repos.Push(ctx, change); err != nil && !errors.Is(err, ErrBranchMoved) {
			return err
		}
		proposal := forge.Proposal{Base: base, Branch: change.Branch, Title: change.Subject, Body: change.Body}
		if own, err = client.Propose(ctx, proposal); err != nil {
			return err
		}
	}
	for _, p := range open {
		if p.Number == j.PullRequest && p.Number != own.Number && p.Author == own.Author {
			if err := client.Close(ctx, p.Number); err != nil {
				return err
			}
		}
	}
	j.PullRequest = own.Number
	return nil
}
