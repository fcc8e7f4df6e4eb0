package deployment

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A signature or an exemption needs no commit to the stack, so nothing but a retry deploys it.
func TestRefusedImageAdvisesARetry(t *testing.T) {
	for _, id := range []string{"image.unsigned", "image.vulnerable"} {
		if got := NextStep("shop", state.Outcome{Reason: state.Reason{ID: id}}); !strings.Contains(got, "gitopsctl retry shop") {
			t.Errorf("%s: got %q", id, got)
		}
	}
}
