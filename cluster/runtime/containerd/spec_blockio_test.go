package containerd

import (
	"errors"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBlockLimitNeedsABlockDevice(t *testing.T) {
	for _, device := range []string{"/dev/null", "/dev/missing"} {
		_, err := blockIO([]manifest.BlockLimit{{Kind: "read_bps", Device: device, Value: 1}})
		if !errors.Is(err, runtime.ErrPermanent) {
			t.Errorf("%s: got %v, want a permanent error", device, err)
		}
	}
}
