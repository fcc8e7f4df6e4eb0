package forge

import (
	"context"
	"net/http"
)

// Merger is an optional interface of a [Client].
type Merger interface {
	// Merge merges a pull request if its head is still that commit. The forge refuses while a
	// required check or review is missing.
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
	return g.write(ctx, http.MethodPut, g.path("/pulls/%d/merge", number), fields{"sha": head, "merge_method": method})
}

func (g *gitea) mergeStyle(ctx context.Context) (string, error) {
	repository := struct {
		Style string `json:"default_merge_style"`
	}{"merge"}
	err := g.get(ctx, g.repo, &repository)
	return repository.Style, err
}

func (g *gitea) Merge(ctx context.Context, number int, head string) error {
	style, err := g.mergeStyle(ctx)
	if err != nil {
		return err
	}
	return g.write(ctx, http.MethodPost, g.path("/pulls/%d/merge", number), fields{"Do": style, "head_commit_id": head})
}

func (g *gitlab) Merge(ctx context.Context, number int, head string) error {
	return g.write(ctx, http.MethodPut, g.path(number)+"/merge", fields{"sha": head})
}
