package forge

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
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

// mergeMethod returns a method that both the repository and the rules of a branch allow. "" is the default branch.
func (g *github) mergeMethod(ctx context.Context, branch string) (string, error) {
	repository := struct {
		Branch string `json:"default_branch"`
		Squash bool   `json:"allow_squash_merge"`
		Merge  bool   `json:"allow_merge_commit"`
		Rebase bool   `json:"allow_rebase_merge"`
	}{Squash: true, Merge: true, Rebase: true} // not every token sees these settings
	if err := g.get(ctx, g.repo, &repository); err != nil {
		return "", err
	}
	rules, err := g.readRules(ctx, cmp.Or(branch, repository.Branch))
	if err != nil && !isDenied(err) {
		return "", err
	}
	isAllowed := map[string]bool{"squash": repository.Squash, "merge": repository.Merge, "rebase": repository.Rebase}
	for _, method := range []string{"squash", "merge", "rebase"} {
		forbids := func(r branchRule) bool {
			isUnlisted := len(r.Parameters.Methods) > 0 && !slices.Contains(r.Parameters.Methods, method)
			return isUnlisted || r.Type == "required_linear_history" && method == "merge"
		}
		if isAllowed[method] && !slices.ContainsFunc(rules, forbids) {
			return method, nil
		}
	}
	return "", errors.New("the branch's rules allow no merge method that the repository's settings enable; change either")
}

func (g *github) Merge(ctx context.Context, number int, head string) error {
	var m githubMerge
	if err := g.get(ctx, g.path("/pulls/%d", number), &m); err != nil {
		return err
	}
	method, err := g.mergeMethod(ctx, m.Base.Ref)
	if err != nil {
		return err
	}
	if err := g.verifyChecks(ctx, m); err != nil {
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
	if HasStatus(err, http.StatusUnauthorized) && g.get(ctx, "/user", nil) == nil { // so the token is valid
		return &Error{http.StatusForbidden, "the token's user may not merge into this branch; give it the Maintainer role"}
	}
	return err
}
