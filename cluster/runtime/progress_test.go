package runtime

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A pull that waits for another one's layer has fetched only its manifest and configuration.
func TestProgressOmitsSizesThatRoundToZero(t *testing.T) {
	p := Progress{call: state.Reason{Message: "pulling image web:1"}, done: 2000, total: 2000}
	if got := p.Reason().Message; got != p.call.Message {
		t.Errorf("got %q", got)
	}
}
