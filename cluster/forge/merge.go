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

func (g *github) Merge(ctx context.Context, number int, head string) error {
	var allowed struct {
		Squash *bool `json:"allow_squash_merge"`
		Merge  bool  `json:"allow_merge_commit"`
	}
	if err := g.get(ctx, g.repo, &allowed); err != nil {
		return err
	}
	method := "rebase"
	if allowed.Squash == nil || *allowed.Squash {
		method = "squash"
	} else if allowed.Merge {
		method = "merge"
	}
	return g.write(ctx, http.MethodPut, g.path("/pulls/%d/merge", number), fields{"sha": head, "merge_method": method})
}

func (g *gitea) Merge(ctx context.Context, number int, head string) error {
	repository := struct {
		Style string `json:"default_merge_style"`
	}{"merge"}
	if err := g.get(ctx, g.repo, &repository); err != nil {
		return err
	}
	return g.write(ctx, http.MethodPost, g.path("/pulls/%d/merge", number),
		fields{"Do": repository.Style, "head_commit_id": head})
}

func (g *gitlab) Merge(ctx context.Context, number int, head string) error {
	return g.write(ctx, http.MethodPut, g.path(number)+"/merge", fields{"sha": head})
}
