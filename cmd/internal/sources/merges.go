package sources

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file predicts whether a source that requires signatures would accept the result of a merge.

// mergeWarningTimeout bounds the requests to the forge while a source is added.
const mergeWarningTimeout = 10 * time.Second

// predictMerge returns the problems of the commit that the forge would create. If isFastForward, it creates none.
func predictMerge(ctx context.Context, src admission.Source) (problems []manifest.Problem, isFastForward bool, err error) {
	if src.Verify == "" || forge.Settings(src).Kind == "" || src.FollowsTags() { // a signature of the tag counts too
		return nil, false, nil
	}
	client, err := forgeClient(src)
	signer, ok := client.(forge.MergeSigner)
	if err != nil || !ok {
		return nil, false, err
	}
	signing, err := signer.MergeSigning(ctx)
	if err != nil {
		return nil, false, err
	}
	return mergeProblems(signing, spec(src).Verify), signing.IsFastForward, nil
}

func mergeProblems(signing forge.MergeSigning, verify git.Verify) []manifest.Problem {
	unknown := func(message string) []manifest.Problem {
		return []manifest.Problem{{Severity: manifest.Notice, Rule: api.RuleMergeUnchecked, Message: message}}
	}
	switch isTrusted := slices.ContainsFunc(signing.Keys, verify.TrustsKey); {
	case signing.IsFastForward, isTrusted && signing.AlwaysSigns:
		return nil
	case isTrusted:
		return unknown("the forge has a trusted key, but does not say whether it signs each merge commit; " +
			"check that it has MERGES = always, or merge by fast-forward")
	case signing.IsKeyUnknown:
		return unknown("the forge does not say how it signs a merge commit, so the source may refuse it; " + signing.Advice)
	case len(signing.Keys) > 0:
		return refusedMerge("the forge signs its merge commit with a key that is not among the signers; " + signing.Advice)
	}
	return refusedMerge("the forge does not sign its merge commit; " + signing.Advice)
}

func refusedMerge(why string) []manifest.Problem {
	return []manifest.Problem{{
		Severity: manifest.Error, Rule: catalog.SourceUnsigned, Message: "a merge would block the source: " + why,
	}}
}

// MergeWarning returns why a source may refuse the merges of its forge, or "".
func (r *Reviews) MergeWarning(ctx context.Context, src admission.Source) string {
	ctx, cancel := context.WithTimeout(ctx, mergeWarningTimeout)
	defer cancel()
	problems, _, err := predictMerge(ctx, src)
	switch {
	case err != nil:
		return "cannot check whether the forge signs its merge commits: " + err.Error()
	case len(problems) > 0:
		return problems[0].Message
	}
	return ""
}

// CheckMergeSignature returns the problems of the signature that the branch would have after head is merged.
func (r *Reviews) CheckMergeSignature(ctx context.Context, source, head string) ([]manifest.Problem, error) {
	s, src, err := r.open(source, "plan")
	if err != nil {
		return nil, err
	}
	problems, isFastForward, err := predictMerge(ctx, src)
	if err != nil || !isFastForward {
		return problems, err
	}
	err = s.store.VisitMerge(ctx, src.Name, spec(src), head, head, func(*git.Checkout) error { return nil })
	_, isRefused := unsigned(err)
	if e, ok := errors.AsType[*git.Error](err); ok && isRefused {
		return refusedMerge(e.Text + "; sign it with an allowed key, which for the agent's commits is --commit-key-file"), nil
	}
	return nil, err
}
