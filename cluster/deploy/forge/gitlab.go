package forge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// developerAccess is the lowest access level that can push.
const developerAccess = 30

type gitlab struct {
	*transport
	project string // /projects/ENCODED-PATH
}

type gitlabUser struct {
	ID   int64  `json:"id"`
	Name string `json:"username"`
}

type mergeRequest struct {
	IID               int
	Title, State, SHA string
	Author            gitlabUser
	Labels            []string
	URL               string    `json:"web_url"`
	Base              string    `json:"target_branch"`
	Branch            string    `json:"source_branch"`
	SourceProject     int64     `json:"source_project_id"`
	TargetProject     int64     `json:"target_project_id"`
	MergeCommit       string    `json:"merge_commit_sha"`
	SquashCommit      string    `json:"squash_commit_sha"`
	Updated           time.Time `json:"updated_at"`
	MergedAt          time.Time `json:"merged_at"`

	// Lists omit these.
	DiffRefs struct {
		Base string `json:"base_sha"`
	} `json:"diff_refs"`
	HeadPipeline struct {
		Pipeline
		Project int64 `json:"project_id"`
	} `json:"head_pipeline"`
}

func (m mergeRequest) convert() PullRequest {
	out := PullRequest{
		Number: m.IID, Title: m.Title, URL: m.URL, State: m.State, Author: User(m.Author),
		Base: m.Base, Branch: m.Branch, Head: m.SHA, Fork: m.SourceProject != m.TargetProject,
		Labels: m.Labels, Updated: m.Updated, MergedAt: m.MergedAt, BaseCommit: m.DiffRefs.Base,
	}
	switch m.State {
	case Merged: // a fast-forward merge has no commit of its own
		out.MergeCommit = cmp.Or(m.MergeCommit, m.SquashCommit, m.SHA)
	case "opened", "locked": // it is locked while it is being merged
		out.State = Open
	}
	return out
}

func (g *gitlab) path(number int) string {
	return fmt.Sprintf("%s/merge_requests/%d", g.project, number)
}

func (g *gitlab) Self(ctx context.Context) (string, error) {
	var self gitlabUser
	err := g.get(ctx, "/user", &self)
	return self.Name, err
}

func (g *gitlab) CheckAccess(ctx context.Context) error {
	var self gitlabUser
	err := cmp.Or(g.get(ctx, "/user", &self), g.probeWrite(ctx, g.project+"/statuses/"+noCommit))
	if err != nil {
		return err
	}
	if can, err := g.CanWrite(ctx, User(self)); can || err != nil {
		return err
	}
	return errors.New("the token's user cannot set commit statuses; give it at least the Developer role")
}

func (g *gitlab) CanWrite(ctx context.Context, user User) (bool, error) {
	var member struct {
		Level int `json:"access_level"`
	}
	err := g.get(ctx, fmt.Sprintf("%s/members/all/%d", g.project, user.ID), &member)
	if HasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return member.Level >= developerAccess, err
}

func (g *gitlab) ListOpen(ctx context.Context) ([]PullRequest, error) {
	return convertAll(list[mergeRequest](ctx, g.transport, g.project+"/merge_requests", "state=opened"))
}

func (g *gitlab) ListClosed(ctx context.Context) ([]PullRequest, error) {
	var page []mergeRequest
	err := g.get(ctx, g.project+"/merge_requests?state=merged&order_by=updated_at&per_page=30", &page)
	return convertAll(page, err)
}

func (g *gitlab) Get(ctx context.Context, number int) (PullRequest, error) {
	var m mergeRequest
	err := g.get(ctx, g.path(number), &m)
	return m.convert(), err
}

func (g *gitlab) Propose(ctx context.Context, p Proposal) (PullRequest, error) {
	var created mergeRequest
	_, err := g.call(ctx, http.MethodPost, g.project+"/merge_requests",
		fields{"target_branch": p.Base, "source_branch": p.Branch, "title": p.Title, "description": p.Body}, &created)
	return created.convert(), err
}

func (g *gitlab) Close(ctx context.Context, number int) error {
	return g.write(ctx, http.MethodPut, g.path(number), fields{"state_event": "close"})
}

func (g *gitlab) LastLabeled(ctx context.Context, number int, label string) (last LabelEvent, err error) {
	events, err := list[struct {
		ID     int64
		Action string
		User   gitlabUser
		Label  struct{ Name string }
	}](ctx, g.transport, g.path(number)+"/resource_label_events", "")
	for _, e := range events {
		if e.Action == "add" && e.Label.Name == label && e.ID > last.ID {
			last = LabelEvent{e.ID, User(e.User)}
		}
	}
	return last, err
}

func (g *gitlab) Comments(ctx context.Context, number int) (comments []Comment, err error) {
	notes, err := list[struct {
		ID     int64
		Body   string
		Author gitlabUser
	}](ctx, g.transport, g.path(number)+"/notes", "sort=asc")
	for _, n := range notes {
		comments = append(comments, Comment{n.ID, User(n.Author), n.Body})
	}
	return comments, err
}

func (g *gitlab) PutComment(ctx context.Context, number int, id int64, body string) error {
	if id == 0 {
		return g.write(ctx, http.MethodPost, g.path(number)+"/notes", fields{"body": body})
	}
	return g.write(ctx, http.MethodPut, fmt.Sprintf("%s/notes/%d", g.path(number), id), fields{"body": body})
}

func (g *gitlab) DeleteBranch(ctx context.Context, name string) error {
	return g.remove(ctx, g.project+"/repository/branches/"+url.PathEscape(name))
}

func (g *gitlab) HeadPipeline(ctx context.Context, number int, head string) (Pipeline, error) {
	var m mergeRequest
	err := g.get(ctx, g.path(number), &m)
	p := m.HeadPipeline
	if err != nil || p.ID == 0 || p.Project != m.TargetProject { // a fork's pipeline accepts no status from here
		return Pipeline{}, err
	}
	if p.SHA == head {
		return p.Pipeline, nil
	}
	var merge struct {
		Parents []string `json:"parent_ids"`
	}
	err = g.get(ctx, g.project+"/repository/commits/"+url.PathEscape(p.SHA), &merge)
	if len(merge.Parents) == 2 && merge.Parents[1] == head {
		return p.Pipeline, nil
	}
	if HasStatus(err, http.StatusNotFound) { // the temporary merge of an earlier push
		err = nil
	}
	return Pipeline{}, err
}

func (g *gitlab) SetStatus(ctx context.Context, s Status) error {
	status := fields{
		"name": s.Name, "state": s.State, "description": fmt.Sprintf("%.255s", s.Description), "target_url": s.URL,
	}
	if s.State == Failure {
		status["state"] = "failed"
	}
	if s.ForkOf != 0 { // GitLab cannot derive a ref for a commit that is on none of the project's branches
		status["ref"] = fmt.Sprintf("refs/merge-requests/%d/head", s.ForkOf)
	}
	if p := s.Pipeline; p.ID != 0 {
		s.Commit, status["ref"], status["pipeline_id"] = p.SHA, p.Ref, strconv.FormatInt(p.ID, 10)
	}
	path := g.project + "/statuses/" + url.PathEscape(s.Commit)
	err := g.write(ctx, http.MethodPost, path, status)
	if s.State != Pending || err == nil || !strings.Contains(err.Error(), "Cannot transition status") {
		return err
	}
	// A pending status cannot change its text, but a canceled one is replaced by the next.
	canceled := maps.Clone(status)
	canceled["state"] = "canceled"
	if err := g.write(ctx, http.MethodPost, path, canceled); err != nil {
		return err
	}
	return g.write(ctx, http.MethodPost, path, status)
}
