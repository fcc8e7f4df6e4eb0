package forge

import (
	"context"
)

// MergeSigning says whose signature the tip of a branch has after a merge with the repository's default method.
type MergeSigning struct {
	IsFastForward bool // the tip is the head of the pull request
	// Keys are the public keys or GPG key IDs of the forge. IsKeyUnknown is set if it does not publish them.
	Keys         []string
	IsKeyUnknown bool
	AlwaysSigns  bool   // otherwise that depends on settings that the API does not show
	Advice       string // how to get merges with a trusted signature
}

// MergeSigner is an optional interface of a [Client].
type MergeSigner interface {
	MergeSigning(context.Context) (MergeSigning, error)
}

// webFlowKey is the ID of the GPG key with which github.com signs merges and squashes.
const webFlowKey = "B5690EEEBB952194"

func (g *github) MergeSigning(ctx context.Context) (MergeSigning, error) {
	method, err := g.mergeMethod(ctx, g.branch)
	out := MergeSigning{Advice: "allow merge commits or squashing, and use --verify gpg with GitHub's web-flow.gpg among the signers"}
	switch {
	case method == "rebase": // GitHub signs no rebased commit
	case g.root == "https://api.github.com":
		out.Keys = []string{webFlowKey}
		out.AlwaysSigns = true
	default:
		out.IsKeyUnknown = true
	}
	return out, err
}

func (g *gitea) MergeSigning(ctx context.Context) (MergeSigning, error) {
	style, err := g.mergeStyle(ctx)
	out := MergeSigning{
		IsFastForward: style == "fast-forward-only",
		Advice: "set the repository's default merge style to fast-forward only, or give the forge a signing key " +
			"([repository.signing] with MERGES = always) and add that to --signers-file",
	}
	if err != nil || out.IsFastForward {
		return out, err
	}
	for _, file := range []string{"/signing-key.gpg", "/signing-key.pub"} {
		var key string
		if err := g.get(ctx, g.repo+file, &key); IsOutage(err) {
			return out, err
		} else if key != "" {
			out.Keys = append(out.Keys, key)
		}
	}
	return out, nil
}

func (g *gitlab) MergeSigning(ctx context.Context) (MergeSigning, error) {
	var project struct {
		Method string `json:"merge_method"`
		Squash string `json:"squash_option"`
	}
	err := g.get(ctx, g.project, &project)
	squashes := project.Squash == "always" || project.Squash == "default_on"
	return MergeSigning{
		IsFastForward: project.Method == "ff" && !squashes, IsKeyUnknown: true,
		Advice: "set the project's merge method to fast-forward, without squashing",
	}, err
}
