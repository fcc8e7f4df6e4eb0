package operate

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// StoreRelease returns the hash of a rendered stack's release, and the changes that store what the log lacks of it.
// It fails if the release needs a secret value or a built image that is no longer stored. platforms is by service key.
func StoreRelease(v *state.View, spec *manifest.Stack, platforms map[string][]string) (string, state.Item, error) {
	release := accept.ReleaseOf(spec)
	hash := manifest.Hash(release)
	if v.Releases.Has(hash) {
		return hash, nil, nil
	}
	return hash, append(accept.StoreSpecs(v, spec, platforms), state.Set(hash, release)), checkInputs(v, spec)
}

func checkInputs(v *state.View, spec *manifest.Stack) error {
	for _, secret := range spec.Secrets {
		if _, e, _ := v.SecretOf(manifest.SecretUse{Secret: secret.Name, Ref: secret.Ref}); e.Value.Ref != secret.Ref {
			return fmt.Errorf("its value of the secret %s is not stored", secret.Name)
		}
	}
	for i := range spec.Services {
		for k := range spec.Services[i].Containers {
			c := &spec.Services[i].Containers[k]
			if c.IsBuilt() && builds.Of(v, spec.Name, c).Phase != builds.BuildSucceeded {
				return fmt.Errorf("its image of %s is not built", c.Name)
			}
		}
	}
	return nil
}
