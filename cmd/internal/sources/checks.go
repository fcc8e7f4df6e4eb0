package sources

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxWaitFor   = 2 << 10 // bytes of the names of all checks
	olderTimeout = time.Minute
)

// FindPassed implements [admission.CheckReader].
func (s *Sources) FindPassed(
	ctx context.Context, src admission.Source, seen, tip manifest.Revision, formerTips []string,
) (manifest.Revision, state.Reason) {
	why := s.readChecks(ctx, src, tip)
	switch {
	case why.ID == "":
		return tip, why
	case seen.Ref != tip.Ref && src.TagRange == "": // it was seen with other settings
		return manifest.Revision{}, why
	case why.ID == catalog.SourceCheckUnknown, src.FollowsTags(), len(formerTips) == 0:
		return seen, why
	}
	ctx, cancel := context.WithTimeout(ctx, olderTimeout)
	defer cancel()
	older, _ := s.store.Between(ctx, spec(src), seen.Commit, tip.Commit) // the next poll tries again
	for _, commit := range older {
		rev := manifest.Revision{Ref: tip.Ref, Commit: commit}
		if slices.Contains(formerTips, commit) && s.readChecks(ctx, src, rev).ID == "" {
			return rev, why
		}
	}
	return seen, why
}

// readChecks returns why a revision has not passed. A skipped check passes, unless a stack needs the commit's own image.
func (s *Sources) readChecks(ctx context.Context, src admission.Source, rev manifest.Revision) state.Reason {
	client, err := forgeClient(src)
	if err != nil {
		return state.Reason{ID: catalog.SourceCheckUnknown, Message: err.Error()}
	}
	why := forge.ReadChecks(ctx, client, rev, strings.Split(src.WaitFor, "\n"))
	if why.ID == catalog.SourceCheckSkipped {
		loaded, err := s.Load(ctx, src, manifest.Revision{Ref: rev.Commit})
		if err == nil && !slices.ContainsFunc(loaded.Bundle.Found, func(f manifest.FoundStack) bool { return f.UsesCommit }) {
			return state.Reason{}
		}
	}
	why.Message = rev.String() + " " + why.Message
	return why
}

// ChecksWarning returns why new commits of a source may wait in vain, or the zero reason.
func (s *Sources) ChecksWarning(ctx context.Context, src admission.Source) state.Reason {
	if src.WaitFor == "" {
		return state.Reason{}
	}
	ctx, cancel := context.WithTimeout(ctx, mergeWarningTimeout)
	defer cancel()
	if tip, err := s.store.Resolve(ctx, spec(src)); err == nil { // the next poll reports the error
		if why := s.readChecks(ctx, src, revision(tip)); why.ID == catalog.SourceCheckMissing || why.ID == catalog.SourceCheckUnknown {
			return why
		}
	}
	return state.Reason{}
}
