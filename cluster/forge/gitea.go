package forge

import (
	"context"
	"errors"
	"net/http"
	"slices"
)

// gitea covers Gitea and Forgejo, whose API mostly follows GitHub's.
type gitea struct{ *github }

func (g *gitea) CheckAccess(ctx context.Context) error {
	var repository struct{ Permissions struct{ Push bool } }
	if err := g.get(ctx, g.repo, &repository); err != nil {
		return err
	}
	if !repository.Permissions.Push {
		return errors.New("the token's user cannot set commit statuses; give it write access to the repository")
	}
	return errors.Join(g.probeWrite(ctx, g.repo+"/pulls"), g.probeWrite(ctx, g.repo+"/issues/0/comments"))
}

func (g *gitea) CanWrite(ctx context.Context, user User) (bool, error) {
	can, err := g.github.CanWrite(ctx, user)
	if !HasStatus(err, http.StatusForbidden) {
		return can, err
	}
	// Only administrators of the repository may query permissions. Anyone may list its assignees.
	assignees, err := list[User](ctx, g.transport, g.repo+"/assignees", "")
	return slices.Contains(assignees, user), err
}

func (g *gitea) ListOpen(ctx context.Context) ([]PullRequest, error) {
	return convertAll(list[githubPull](ctx, g.transport, g.repo+"/pulls", "state=open&page=1&limit=50"))
}

func (g *gitea) ListClosed(ctx context.Context) ([]PullRequest, error) {
	var page []githubPull
	err := g.get(ctx, g.repo+"/pulls?state=closed&sort=recentupdate&page=1", &page)
	return convertAll(page, err)
}

func (g *gitea) LastLabeled(ctx context.Context, number int, label string) (last LabelEvent, err error) {
	// The timeline has no Link header; without a page number it is returned whole.
	var events []struct {
		Comment
		Type  string
		Label struct{ Name string }
	}
	err = g.get(ctx, g.path("/issues/%d/timeline", number), &events)
	for _, e := range events {
		if isAdded := e.Type == "label" && e.Body == "1"; isAdded && e.Label.Name == label && e.ID > last.ID {
			last = LabelEvent{e.ID, e.Author}
		}
	}
	return last, err
}
