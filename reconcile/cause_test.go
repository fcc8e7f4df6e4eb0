package reconcile_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNotesAndProblemsOfAnyRelease(t *testing.T) {
	for note, want := range map[reconcile.DataNote]bool{
		{Message: "starts empty instead of the data in db"}:         true,
		{Message: "is left behind: no service uses it"}:             false,
		{Message: "is new", Effect: reconcile.DataStartsEmpty}:      true,
		{Message: "starts empty", Effect: reconcile.DataLeftBehind}: false,
	} {
		if note.StartsEmpty() != want {
			t.Errorf("%+v starts empty: %t", note, !want)
		}
	}
	for _, p := range []manifest.Problem{
		{Message: "vault:kv/shop is read only when the cluster deploys this revision"},
		{Message: "other words", Subject: "vault:kv/shop"},
	} {
		if got := reconcile.UnreadOrigin(p); got != "vault:kv/shop" {
			t.Errorf("%+v is about %q", p, got)
		}
	}
}
