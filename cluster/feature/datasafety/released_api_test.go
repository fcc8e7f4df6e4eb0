package datasafety_test

import (
	"github.com/gitopsd/gitopsd/cluster/feature/datasafety"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func is[T any](T) {}

// These released types are aliases of internal ones, which apidiff cannot follow (see .ci/compat-moved).
// This function compiles only while they keep their released fields and methods.
func _() {
	type releasedDisk interface {
		Stamp(string, state.Volume) (string, error)
		Verify(state.Volume, datasafety.Identity) string
	}
	is[datasafety.Disk](releasedDisk(nil))
	is[releasedDisk](datasafety.Disk(nil))

	generation := datasafety.Generation{Number: uint64(1), Nonce: ""}
	identity := datasafety.Identity{ID: "", Root: "", Problem: "", Generation: generation, Elsewhere: ""}
	is[bool](identity == datasafety.Identity{})

	is[func(*state.View, state.Volume) datasafety.Identity](datasafety.IdentityOf)
	is[func(string, datasafety.Disk) *datasafety.Rules](datasafety.NewRules)
}
