package main

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// This file decides which sources a sync fetches, and which stacks it waits for.

// syncPart is one fetch of a sync.
type syncPart struct {
	source string // empty for a stack that is not known yet
	stack  string // empty selects all stacks of the source, unless withChanges is set
	// withChanges selects the stacks that the fetched commit changes or blocks, in addition to stack.
	withChanges bool

	result api.Result
	err    error
}

// selectParts resolves the target of a sync.
func selectParts(st api.Status, o syncOptions) (parts []syncPart) {
	if o.target == "" {
		// A broken preview must not fail a deployment job.
		for _, source := range slices.DeleteFunc(sourceNames(st), api.IsPreviewSource) {
			parts = append(parts, syncPart{source: source})
		}
		return parts
	}
	stack := syncPart{stack: o.target}
	if at := slices.Index(stackNames(st), o.target); at >= 0 {
		stack.source = st.Stacks[at].Source
	}
	namesSource := !o.isStack && slices.Contains(sourceNames(st), o.target)
	switch {
	case o.isSource, namesSource && stack.source == "":
		return []syncPart{{source: o.target}}
	case namesSource && stack.source != o.target:
		return []syncPart{stack, {source: o.target, withChanges: true}}
	}
	stack.withChanges = namesSource
	return []syncPart{stack}
}

// changedStacks returns the stack of a part, and those that its commit changes or blocks.
func changedStacks(st api.Status, part syncPart) (stacks []string) {
	if part.stack != "" {
		stacks = append(stacks, part.stack)
	}
	commit := part.result.Revision
	for _, s := range st.Stacks {
		isOfCommit := s.ChangedAt == commit.Commit || s.Outcome.Revision == commit // a later one may have followed
		// A new secret or policy is recorded under the commit of its time.
		hasOtherCause := s.DeniedAsDeployed || s.Outcome.Revision == commit && s.Outcome.Trigger.String() != ""
		if s.Source == part.result.Source && s.Name != part.stack && isOfCommit && !hasOtherCause {
			stacks = append(stacks, s.Name)
		}
	}
	return stacks
}
