package compat

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// UnsupportedKey returns a key that needs a newer log format, and the stack or service that uses it. New fields are
// found by their `since` tags. A new value of an older field needs a check of its own here.
func UnsupportedKey(spec *manifest.Stack, format int) (who, key string) {
	for i := range spec.Services {
		if key = state.NewerField(&spec.Services[i], format); key != "" {
			return spec.Services[i].Name, key
		}
	}
	if key = state.NewerField(spec, format); key != "" {
		return spec.Name, key
	}
	return "", ""
}
