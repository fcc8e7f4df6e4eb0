package endpoints

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PodRules replaces the network policy of a spec whose selectors now match other pods than when it was rendered. Its names
// are STACK/HASH.
const PodRules state.Records[manifest.Allow] = "pod-rules"

func init() { state.Declare(PodRules) }

// enforcedSpec returns a spec of a service with the network policy that is in force, or nil.
func enforcedSpec(v *state.View, service, hash string) *manifest.Service {
	spec := v.FindSpec(hash)
	if spec == nil || spec.Allow == nil {
		return spec
	}
	stack, _, _ := strings.Cut(service, "/")
	e, isReplaced := PodRules.Get(v, stack+"/"+hash)
	if !isReplaced {
		return spec
	}
	enforced := *spec
	enforced.Allow = &e.Value
	return &enforced
}
