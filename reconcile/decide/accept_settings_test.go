package decide_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The leader accepts a revision until nothing is left to write, and the log escapes some characters.
func TestSettingsAreStoredOnce(t *testing.T) {
	for _, text := range []string{"1.2", ">=1 <2", "a&b", "ü\u2028"} {
		w := vipWorld(t)
		intake := w.routedIntake("fleet", routedStacks("shop"))
		intake.Bundle.SourceSettings = manifest.Canonical(map[string]string{"semver": text})
		w.propose(accept.Revision(w.view(), intake))
		if again := accept.Revision(w.view(), intake); !again.Empty() {
			t.Errorf("the settings with %q are written again", text)
		}
	}
}
