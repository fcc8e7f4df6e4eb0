package forge

import (
	"context"
	"net/http"
	"strings"
)

// ErrBehind is the refusal of a merge because its branch must be up to date with the base branch.
var ErrBehind error = &Error{http.StatusMethodNotAllowed, "its branch is behind, and must be up to date"}

// Merger is an optional interface of a [Client].
type Merger interface {
	// Merge merges a pull request if its head is still that commit. It fails while a required check has not
	// passed, whatever the token may bypass. An error with status 405 may end by itself.
	Merge(ctx context.Context, number int, head string) error
}

func (g *github) mergeMethod(ctx context.Context) (string, error) {
	var allowed struct {
		Squash *bool `json:"allow_squash_merge"`
		Merge  bool  `json:"allow_merge_commit"`
	}
	switch err := g.get(ctx, g.repo, &allowed); {
	case err != nil:
		return "", err
	case allowed.Squash == nil || *allowed.Squash:
		return "squash", nil
	case allowed.Merge:
		return "merge", nil
	}
	return "rebase", nil
}

func (g *github) Merge(ctx context.Context, number int, head string) error {
	method, err := g.mergeMethod(ctx)
	if err != nil {
		return err
	}
	if err := g.verifyChecks(ctx, number); err != nil {
		return err
	}
	return g.write(ctx, http.MethodPut, g.path("/pulls/%d/merge", number), fields{"sha": head, "merge_method": method})
}

func (g *gitea) mergeStyle(ctx context.Context) (string, error) {
	repository := struct {
		Style string `json:"default_merge_style"`
	}{"merge"}
	err := g.get(ctx, g.repo, &repository)
	return repository.Style, err
}

// Merge does not set force_merge, so the branch protection also binds an administrator.
func (g *gitea) Merge(ctx context.Context, number int, head string) error {
	style, err := g.mergeStyle(ctx)
	if err != nil {
		return err
	}
	err = g.write(ctx, http.MethodPost, g.path("/pulls/%d/merge", number), fields{"Do": style, "head_commit_id": head})
	// Only the text gives the cause, and only an administrator may read this rule of the branch.
	if HasStatus(err, http.StatusMethodNotAllowed) && strings.Contains(err.Error(), "behind the base branch") {
		return ErrBehind
	}
	return err
}

// Merge relies on GitLab's merge checks, which bind every role.
func (g *gitlab) Merge(ctx context.Context, number int, head string) error {
	err := g.write(ctx, http.MethodPut, g.path(number)+"/merge", fields{"sha": head})
	var m struct {
		Status string `json:"detailed_merge_status"`
	}
	isRefused := HasStatus(err, http.StatusMethodNotAllowed, http.StatusNotAcceptable, http.StatusUnprocessableEntity)
	if isRefused && g.get(ctx, g.path(number), &m) == nil && m.Status == "need_rebase" {
		return ErrBehind
	}
	return err
}
