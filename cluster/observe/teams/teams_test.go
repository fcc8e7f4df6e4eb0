package teams

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestMisspelledSourceIsReported(t *testing.T) {
	for entries, want := range map[string]int{"shop": 0, "*": 0, "shop later": 0, "shpo": 1, "shpo *": 1} {
		settings := team.Settings{Sources: map[string]team.Limits{}}
		for name := range strings.FieldsSeq(entries) {
			settings.Sources[name] = team.Limits{}
		}
		log := statetest.New()
		if _, err := log.Try(time.Now(), []state.Item{{
			team.Published.Set("", settings), state.Set("shop", state.Source{}), state.Set("shop#1", state.Source{}),
			state.Set("rules", state.Source{Policy: true}),
		}}); err != nil {
			t.Fatal(err)
		}
		if got := unusedEntries(log.View()); len(got) != want {
			t.Errorf("entries for %s: %+v", entries, got)
		}
	}
}
