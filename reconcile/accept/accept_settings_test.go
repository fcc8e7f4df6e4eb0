package accept_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The leader accepts a revision until nothing is left to write, and the log escapes some characters.
func TestSettingsAreStoredOnce(t *testing.T) {
	for _, text := range []string{"1.2", ">=1 <2", "a&b", "ü\u2028"} {
		w := world.OneNode(t)
		intake := w.RoutedIntake("fleet", world.RoutedStacks("shop"))
		intake.Bundle.SourceSettings = manifest.Canonical(map[string]string{"semver": text})
		w.Propose(accept.Revision(w.View(), intake))
		if again := accept.Revision(w.View(), intake); !again.Empty() {
			t.Errorf("the settings with %q are written again", text)
		}
	}
}
