package api_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

func TestRefusalsOfPlannersAreAPIErrors(t *testing.T) {
	for refusal, want := range map[error]*api.Error{
		refuse.Conflictf("it is %s", "busy"): api.Conflictf("it is busy"),
		refuse.Invalidf("it is %s", "fixed"): api.Invalidf("it is fixed"),
		refuse.NotFound("volume", "data"):    api.NotFoundf("volume", "data", nil),
	} {
		if got, _ := api.AsError(fmt.Errorf("move: %w", refusal)); !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, want %#v", got, want)
		}
	}
}
