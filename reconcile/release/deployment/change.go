package deployment

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Change is the set of reasons for which an update replaces tasks. It is zero for an update in place.
type Change int

// The kinds of changes.
const (
	NewValues   Change = 1 << iota // of secrets or sealed variables
	NewDigests                     // from a refresh
	NewSettings                    // anything else
)

// ChangeOf returns why the update from one spec to another replaces tasks.
func ChangeOf(old, next *manifest.Service) (all Change) {
	effect, fields := manifest.Compare(old, next)
	for _, field := range fields {
		if field.Effect == manifest.Replace {
			all |= KindOf(field)
		}
	}
	if all == 0 && effect == manifest.Replace { // Compare does not list every field
		return NewSettings
	}
	return all
}

// KindOf returns the kind of a changed field.
func KindOf(field manifest.Change) Change {
	switch path := field.Path; {
	case strings.Contains(path, ".secrets[") && strings.HasSuffix(path, ".ref"):
		return NewValues
	case strings.HasSuffix(path, "].imageDigest"), strings.HasSuffix(path, "].nextImageDigest"):
		return NewDigests
	}
	return NewSettings
}

// ShortDigest returns the start of a digest, for messages.
func ShortDigest(digest string) string { return digest[:min(len(digest), len("sha256:")+12)] }

// RevisionName returns what a rollback must name to return to a release of a stack: its commit, or the release itself if
// a refresh has deployed that commit again.
func RevisionName(s *state.Stack, to state.Applied) string {
	isRefresh := func(o state.Outcome) bool { return o.Revision == to.Revision && o.Trigger.Digests != "" }
	if isRefresh(s.Outcome) || slices.ContainsFunc(s.History, isRefresh) {
		return to.Release
	}
	return to.Revision.Commit
}
