package forge

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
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
	return errors.Join(g.probePulls(ctx), g.probeWrite(ctx, g.repo+"/issues/0/comments"))
}

// probePulls waits for Gitea to process a first push. Until then, the repository has no pull requests.
func (g *gitea) probePulls(ctx context.Context) error {
	const attempts = 8
	for attempt := 1; ; attempt++ {
		err := g.probeWrite(ctx, g.repo+"/pulls")
		if !HasStatus(err, http.StatusNotFound) {
			return err
		}
		if attempt == attempts || !ctxtime.Sleep(ctx, time.Second) {
			return fmt.Errorf("%w; the repository is empty, or its pull requests are turned off", err)
		}
	}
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

// CheckPush has nothing to add to CheckAccess, which requires write access.
func (g *gitea) CheckPush(context.Context) error { return nil }

func (g *gitea) DeleteBranch(ctx context.Context, name string) error {
	return g.remove(ctx, g.repo+"/branches/"+name)
}

// LastLabeled reads pages until one has no new event. The timeline has no Link header, and its total is unreliable.
func (g *gitea) LastLabeled(ctx context.Context, number int, label string) (last LabelEvent, err error) {
	path, seen := g.path("/issues/%d/timeline", number), map[int64]bool{}
	for page := 1; page <= maxPages; page++ {
		var events []struct {
			Comment
			Type  string
			Label struct{ Name string }
		}
		err, known := g.get(ctx, fmt.Sprintf("%s?page=%d&limit=50", path, page), &events), len(seen)
		for _, e := range events {
			seen[e.ID] = true
			if isAdded := e.Type == "label" && e.Body == "1"; isAdded && e.Label.Name == label && e.ID > last.ID {
				last = LabelEvent{e.ID, e.Author}
			}
		}
		if err != nil || len(seen) == known {
			return last, err
		}
	}
	return last, fmt.Errorf("GET %s: more than %d pages", path, maxPages)
}
