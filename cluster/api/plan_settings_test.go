package api

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSettingsAreSentOnlyToADaemonThatKnowsThem(t *testing.T) {
	const settings = `{"changeBudget":20}`
	for format, want := range map[int]string{settingsFormat - 1: "", settingsFormat: settings} {
		f := newFake()
		f.shop(t)
		entry, err := state.Encode(state.Command{Format: format, At: f.View().At})
		if err == nil {
			_, err = f.state.Apply(f.index+1, 1, entry)
		}
		if err != nil {
			t.Fatal(err)
		}
		got := "no request"
		f.plan = func(b *manifest.Bundle) (Preview, error) {
			got = string(b.SourceSettings)
			return Preview{}, nil
		}
		if _, err := serve(t, f).PlanBundle(t.Context(), &manifest.Bundle{SourceSettings: []byte(settings)}); err != nil || got != want {
			t.Errorf("format %d: got %q and %v", format, got, err)
		}
	}
}
