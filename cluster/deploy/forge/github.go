package forge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

type github struct {
	*transport
	repo   string // /repos/OWNER/NAME
	branch string // of the source; empty for the default branch
}

type githubPull struct {
	Number       int
	Title, State string
	URL          string `json:"html_url"`
	User         User
	Head, Base   struct {
		Ref, SHA string
		Repo     struct{ ID int64 }
	}
	Labels      []struct{ Name string }
	MergeCommit string    `json:"merge_commit_sha"`
	MergeBase   string    `json:"merge_base"` // of Gitea, whose Base.SHA follows the branch
	Updated     time.Time `json:"updated_at"`
	MergedAt    time.Time `json:"merged_at"`
}

func (p githubPull) convert() PullRequest {
	out := PullRequest{
		Number: p.Number, Title: p.Title, URL: p.URL, State: p.State, Author: p.User,
		Base: p.Base.Ref, Branch: p.Head.Ref, Head: p.Head.SHA, Updated: p.Updated, MergedAt: p.MergedAt,
		BaseCommit: cmp.Or(p.MergeBase, p.Base.SHA),
		// Gitea's AGit flow lets readers push a pull request without a branch.
		Fork: p.Head.Repo.ID != p.Base.Repo.ID || strings.HasPrefix(p.Head.Ref, "refs/pull/"),
	}
	if !p.MergedAt.IsZero() {
		out.State, out.MergeCommit = Merged, p.MergeCommit
	}
	for _, label := range p.Labels {
		out.Labels = append(out.Labels, label.Name)
	}
	return out
}

func (g *github) path(format string, args ...any) string {
	return g.repo + fmt.Sprintf(format, args...)
}

func (g *github) Self(ctx context.Context) (string, error) {
	var self struct{ Login, Slug string }
	if g.app != nil {
		err := g.app.call(ctx, g.transport, http.MethodGet, "/app", &self)
		return self.Slug + "[bot]", err
	}
	err := g.get(ctx, "/user", &self)
	return self.Login, err
}

// noCommit is the target of permission probes.
const noCommit = "0000000000000000000000000000000000000000"

func (g *github) CheckAccess(ctx context.Context) error {
	return errors.Join(g.probeWrite(ctx, g.repo+"/statuses/"+noCommit), g.probeWrite(ctx, g.repo+"/pulls"))
}

func (g *github) CheckPush(ctx context.Context) error { return g.probeWrite(ctx, g.repo+"/git/refs") }

func (g *github) DeleteBranch(ctx context.Context, name string) error {
	err := g.remove(ctx, g.repo+"/git/refs/heads/"+name)
	if HasStatus(err, http.StatusUnprocessableEntity) { // the ref does not exist
		return nil
	}
	return err
}

func (g *github) CanWrite(ctx context.Context, user User) (bool, error) {
	var access struct{ Permission string }
	err := g.get(ctx, g.path("/collaborators/%s/permission", url.PathEscape(user.Name)), &access)
	if HasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return slices.Contains([]string{"write", "admin", "owner"}, access.Permission), err
}

func (g *github) ListOpen(ctx context.Context) ([]PullRequest, error) {
	return convertAll(list[githubPull](ctx, g.transport, g.repo+"/pulls", "state=open"))
}

func (g *github) ListClosed(ctx context.Context) ([]PullRequest, error) {
	var page []githubPull
	err := g.get(ctx, g.repo+"/pulls?state=closed&sort=updated&direction=desc", &page)
	return convertAll(page, err)
}

func (g *github) Get(ctx context.Context, number int) (PullRequest, error) {
	var p githubPull
	err := g.get(ctx, g.path("/pulls/%d", number), &p)
	return p.convert(), err
}

func (g *github) Propose(ctx context.Context, p Proposal) (PullRequest, error) {
	var created githubPull
	_, err := g.call(ctx, http.MethodPost, g.repo+"/pulls",
		fields{"base": p.Base, "head": p.Branch, "title": p.Title, "body": p.Body}, &created)
	return created.convert(), err
}

func (g *github) Close(ctx context.Context, number int) error {
	return g.write(ctx, http.MethodPatch, g.path("/pulls/%d", number), fields{"state": "closed"})
}

func (g *github) LastLabeled(ctx context.Context, number int, label string) (last LabelEvent, err error) {
	events, err := list[struct {
		LabelEvent
		Event string
		Label struct{ Name string }
	}](ctx, g.transport, g.path("/issues/%d/events", number), "")
	for _, e := range events {
		if e.Event == "labeled" && e.Label.Name == label && e.ID > last.ID {
			last = e.LabelEvent
		}
	}
	return last, err
}

func (g *github) Comments(ctx context.Context, number int) ([]Comment, error) {
	return list[Comment](ctx, g.transport, g.path("/issues/%d/comments", number), "")
}

func (g *github) PutComment(ctx context.Context, number int, id int64, body string) error {
	if id == 0 {
		return g.write(ctx, http.MethodPost, g.path("/issues/%d/comments", number), fields{"body": body})
	}
	return g.write(ctx, http.MethodPatch, g.path("/issues/comments/%d", id), fields{"body": body})
}

func (g *github) SetStatus(ctx context.Context, s Status) error {
	return g.write(ctx, http.MethodPost, g.repo+"/statuses/"+url.PathEscape(s.Commit), fields{
		"context": s.Name, "state": s.State, "description": fmt.Sprintf("%.140s", s.Description), "target_url": s.URL,
	})
}
