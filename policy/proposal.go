package policy

import (
	"io/fs"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Proposal is a policy source with its tests, as [manifest.Bundle.Policy] holds it.
type Proposal struct {
	Source
	Tests []Module `json:",omitempty"`
	// TestsError says why the tests could not be read. That does not keep the policy from coming into force.
	TestsError string `json:",omitempty"`
	// HasSettings is set if a settings file other than that of the exemptions has more than comments, be it only `{}`.
	HasSettings bool `json:",omitempty"`
}

// EncodeProposal encodes a policy source with the tests in fsys, from which it was loaded.
func EncodeProposal(src Source, fsys fs.FS) []byte {
	tests, err := loadRego(fsys, true)
	p := Proposal{Source: src, Tests: tests}
	if err != nil {
		p.TestsError = err.Error()
	}
	for name := range settingsFiles {
		data, _ := readLimited(fsys, name, MaxYAMLSize) // an absent file has no content
		_, root := parseYAML(name, data)
		p.HasSettings = p.HasSettings || name != ExemptionsFile && !null(root)
	}
	return manifest.Canonical(p)
}
