package writeback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const branchPrefix = "gitopsd/"

var unsafeInBranch = regexp.MustCompile(`[^\w-]+`)

// submit commits a change or opens a pull request for it, unless the rule has done so before.
func (c *controller) submit(ctx context.Context, j *job, src state.Source, change Change, mode string) (err error) {
	id := manifest.Hash([]any{src.Accepted.Ref, src.Path, change.Stack, change.File, change.Images})[:12]
	j.Obsolete = time.Time{}
	if slices.Contains(j.Proposed, id) {
		return nil
	}
	if src.Tag+src.TagRange != "" {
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
		target := strings.TrimLeft(unsafeInBranch.ReplaceAllString(cmp.Or(change.Stack+change.File, "images"), "-"), "-")
		change.Branch = fmt.Sprintf("%s%.63s-%s", branchPrefix, target, id)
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
			if err := closeProposal(ctx, client, p, "A newer proposal replaces this one: "+own.URL); err != nil {
				return err
			}
			if change.Stack+change.File == "" { // a group can return to an earlier set of updates
				j.Proposed = slices.DeleteFunc(j.Proposed, func(id string) bool { return strings.HasSuffix(p.Branch, id) })
			}
		}
	}
	j.PullRequest, j.head = own.Number, own.Head
	return nil
}

// withdraw closes the rule's pull request, which is no longer needed. It waits first, because the reason may be the
// merge of that pull request, which a forge reports only after the push.
func (c *controller) withdraw(ctx context.Context, j *job, source, why string) error {
	if j.PullRequest == 0 {
		return nil
	}
	now := c.Now().Log
	if j.Obsolete.IsZero() {
		j.Obsolete = now
	}
	if at := j.Obsolete.Add(retryInterval); now.Before(at) {
		if at.Before(j.due) {
			j.due = at
		}
		return nil
	}
	client, err := c.repos.Forge(source)
	if err != nil { // the source has no forge any more
		j.PullRequest, j.Obsolete = 0, time.Time{}
		return nil
	}
	p, err := client.Get(ctx, j.PullRequest)
	if err == nil && p.State == forge.Open && !p.Fork && strings.HasPrefix(p.Branch, branchPrefix) {
		err = closeProposal(ctx, client, p, why)
		// Nobody declined it, so it may be proposed again.
		j.Proposed = slices.DeleteFunc(j.Proposed, func(id string) bool { return strings.HasSuffix(p.Branch, id) })
	}
	if err != nil && !forge.HasStatus(err, http.StatusNotFound) {
		return err
	}
	j.PullRequest, j.Obsolete = 0, time.Time{}
	return nil
}

func (r record) proposesForRemovedStack(v *state.View) bool {
	stack, exists := v.Stacks.Get(r.Stack)
	return r.PullRequest != 0 && r.Stack != "" && (!exists || stack.Value.Unlisted || stack.Value.Removing)
}

// abandon withdraws the pull request for a stack that has left Git.
func (c *controller) abandon(ctx context.Context, j *job, source string) {
	if now := c.Now().Log; j.Obsolete.IsZero() || !now.Before(j.due) {
		j.due = now.Add(retryInterval)
		j.finish(j.Stack, c.withdraw(ctx, j, source, "This change is no longer needed: its stack was removed."))
	}
}

// closeProposal closes a pull request of the agent, says why, and deletes its branch.
func closeProposal(ctx context.Context, client forge.Client, p forge.PullRequest, why string) error {
	if err := client.Close(ctx, p.Number); err != nil {
		return err
	}
	err := client.PutComment(ctx, p.Number, 0, why)
	if deleter, ok := client.(forge.BranchDeleter); ok && strings.HasPrefix(p.Branch, branchPrefix) {
		deleteErr := deleter.DeleteBranch(ctx, p.Branch)
		err = errors.Join(err, deleteErr)
	}
	return err
}
