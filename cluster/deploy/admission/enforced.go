package admission

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
)

// enforcedSets returns the rule sets that a source must pass even where the policy relaxes them. A
// preview runs files that nobody has merged.
func enforcedSets(source string) []string {
	if api.IsPreviewSource(source) {
		return []string{policy.Baseline, policy.Custom}
	}
	return nil
}
