package policy

import (
	"io/fs"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Proposal is a policy source with its tests, as [manifest.Bundle.Policy] holds it.
type Proposal struct {
	Source
	Tests []Module `json:",omitempty"`
	// TestsError says why the tests could not be read. That does not keep the policy from coming into force.
	TestsError string `json:",omitempty"`
}

// EncodeProposal encodes a policy source with the tests in fsys, from which it was loaded.
func EncodeProposal(src Source, fsys fs.FS) []byte {
	tests, err := loadRego(fsys, true)
	p := Proposal{Source: src, Tests: tests}
	if err != nil {
		p.TestsError = err.Error()
	}
	return manifest.Canonical(p)
}

// LiftedBy describes the rules, and the limits of the given sources, that the next policy no longer enforces.
func (e *Engine) LiftedBy(next *Engine, sources []string) []string {
	var lifted []string
	before, after := e.Overview().Sets, next.Overview().Sets
	for _, set := range setNames {
		hasRules := slices.ContainsFunc(e.rules, func(r Rule) bool { return r.Set == set })
		if hasRules && strictness[after[set]] < strictness[before[set]] {
			lifted = append(lifted, "Lowers the "+set+" rules from "+string(before[set])+" to "+string(after[set]))
		}
	}
	var removed []string
	for _, old := range e.rules {
		if !slices.ContainsFunc(next.rules, func(r Rule) bool { return r.ID == old.ID }) {
			removed = append(removed, old.ID)
		}
	}
	if len(removed) > 0 {
		lifted = append(lifted, "Removes "+listSome(removed))
	}
	if !e.opts.Source.Node.IsZero() && next.opts.Source.Node.IsZero() {
		lifted = append(lifted, "Lifts the checks of "+ImagesFile+" and "+RuntimeFile)
	}
	for _, source := range sources {
		if keys := liftedLimits(e.Teams().Of(source), next.Teams().Of(source)); len(keys) > 0 {
			lifted = append(lifted, "Lifts the limits of source "+source+" on "+listSome(keys))
		}
	}
	if len(e.Teams().Sources) > 0 && len(next.Teams().Sources) == 0 {
		lifted = append(lifted, "Lifts the separation of the networks and volumes of sources")
	}
	return lifted
}

func liftedLimits(before, after team.Limits) (keys []string) {
	for key, isLifted := range map[string]bool{
		"tasks":  before.Quota.Tasks > 0 && after.Quota.Tasks == 0,
		"cpus":   before.Quota.CPU > 0 && after.Quota.CPU == 0,
		"memory": before.Quota.Memory > 0 && after.Quota.Memory == 0,
		"hosts":  before.Hosts != nil && after.Hosts == nil,
		"ports":  before.Ports != nil && after.Ports == nil,
		"nodes":  before.Nodes != nil && after.Nodes == nil,
	} {
		if isLifted {
			keys = append(keys, key)
		}
	}
	return keys
}
