package endpoints

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IsIsolated reports whether a hold isolates the stack of a service.
func IsIsolated(v *state.View, key string) bool {
	if v.Records.Len() == 0 {
		return false
	}
	for _, e := range state.Holds.Below(v, key[:strings.Index(key, "/")+1]) {
		if e.Value.Isolates {
			return true
		}
	}
	return false
}

// isolate returns a spec that publishes no port, and accepts connections only from its own stack.
func isolate(spec *manifest.Service) *manifest.Service {
	closed, allow := *spec, manifest.Allow{}
	if spec.Allow != nil {
		allow = *spec.Allow
	}
	allow.Ingress = &manifest.AllowList{Rules: []manifest.AllowRule{{Service: "*"}}}
	closed.Ports, closed.Allow = nil, &allow
	return &closed
}
