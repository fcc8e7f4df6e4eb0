package formats

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestEveryFormatHasItsOwnAdvice(t *testing.T) {
	const advice = "Remove `network_mode: host`."
	for _, r := range Readers[1:] {
		if stack := (manifest.Stack{Format: r.Format().Name}); stack.Advise(advice) == advice {
			t.Errorf("%s gets the keys of Compose; add it to sync/manifest/advice.go", stack.Format)
		}
	}
}
