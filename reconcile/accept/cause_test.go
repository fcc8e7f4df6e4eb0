package accept_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/accept"
)

func TestNotesAndProblemsOfAnyRelease(t *testing.T) {
	for note, want := range map[accept.DataNote]bool{
		{Message: "starts empty instead of the data in db"}:      true,
		{Message: "is left behind: no service uses it"}:          false,
		{Message: "is new", Effect: accept.DataStartsEmpty}:      true,
		{Message: "starts empty", Effect: accept.DataLeftBehind}: false,
	} {
		if note.StartsEmpty() != want {
			t.Errorf("%+v starts empty: %t", note, !want)
		}
	}
}
