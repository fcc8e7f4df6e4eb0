package verdict

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// This file makes expired credentials the cause of what follows from them.

// isExpiry reports whether a concern is the secret store's notice of expired credentials.
func (c Concern) isExpiry() bool {
	return c.Kind == ConcernFeature && c.Reason == catalog.SecretStoreExpired
}

// kindRank orders the concerns of one severity: causes before effects.
func (c Concern) kindRank() int {
	if c.isExpiry() {
		return slices.Index(concernKinds, ConcernSource)
	}
	return slices.Index(concernKinds, c.Kind)
}

// traceExpiries records which concerns follow from expired credentials.
func traceExpiries(all []Concern) {
	for _, expiry := range all {
		if !expiry.isExpiry() {
			continue
		}
		for i := range all {
			c := &all[i]
			isSymptom := c.is(catalog.ClassSymptom) && slices.Contains(expiry.users, c.Subject)
			isEffect := isSymptom || c.is(catalog.ClassExpiry)
			if isEffect && c.Stack == expiry.Stack && c.follows == "" && !c.isExpiry() {
				c.follows = expiry.Subject
			}
		}
	}
}
