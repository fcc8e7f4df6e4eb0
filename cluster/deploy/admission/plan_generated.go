package admission

import (
	"maps"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// addSuccessions adds the problems that a rendering with the cluster's generated values would report to a bundle that
// a client has rendered without them.
func addSuccessions(b *manifest.Bundle, values *manifest.Values) error {
	encoded, err := values.Generated()
	if err != nil {
		return err
	}
	stored := manifest.DecodeGenerated(encoded)
	var stacks []string
	for _, f := range b.Found {
		stacks = append(stacks, f.Name)
	}
	for i := range b.Stacks {
		st := &b.Stacks[i]
		memory, _ := manifest.ParseMemory(st.SecretValues[manifest.RememberedName(st.Name)]) // if unreadable, it is not compared
		maps.DeleteFunc(memory.Releases, func(_ string, r manifest.GeneratedRelease) bool { return r.IsRemoved })
		for _, s := range stored.Follow(st.Name, memory.Releases, stacks) {
			if s.Problem.Rule != "" {
				b.Problems = append(b.Problems, s.Problem)
			}
		}
	}
	return nil
}
