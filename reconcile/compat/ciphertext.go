package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// decryptingReading is the first reading that decrypts the SOPS files of a mounted directory.
const decryptingReading = 7

// DeployedCiphertext returns [manifest.DeployedStack.Ciphertext] for a stack with an applied release. A program may
// decrypt such a file itself, so it stays encrypted until it changes. The first rendering after an upgrade knows it by
// its directory, and has it recorded among what the stack lacks.
func DeployedCiphertext(v *state.View, s *state.Stack) (names []string) {
	for _, input := range s.Lacks {
		if input.Kind == manifest.InputPlaintext || input.Kind == manifest.InputSOPSKey {
			names = append(names, input.Name)
		}
	}
	if src, _ := v.Sources.Get(s.Source); src.Value.Reading >= decryptingReading {
		return names
	}
	for _, service := range FindDeployed(v, s.Name).Stack.Services {
		for i := range service.Containers {
			for _, m := range service.Containers[i].AllMounts() {
				if m.Dir && m.Digest != "" && !slices.Contains(names, m.Digest) {
					names = append(names, m.Digest)
				}
			}
		}
	}
	return names
}
