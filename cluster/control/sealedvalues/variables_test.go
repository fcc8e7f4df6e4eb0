package sealedvalues

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestComposeFileStaysIgnoredAfterAnUpgrade(t *testing.T) {
	for message, want := range map[string]bool{
		"COMPOSE_FILE has no effect here: the stack is made of compose.yaml": true, // as released
		"COMPOSE_FILE is ignored: stack shop was deployed without it":        true,
		"COMPOSE_PROJECT_NAME is ignored: the stack keeps the name shop":     false,
	} {
		st := state.Stack{Applied: &state.Applied{}}
		st.Wanted.Problems = []manifest.Problem{{Rule: "key-no-effect", Message: message}}
		if got := ignoredSettings(state.New().View(), &st); slices.Contains(got, "COMPOSE_FILE") != want {
			t.Errorf("%s: %v", message, got)
		}
	}
}
