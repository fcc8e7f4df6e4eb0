package builder

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestAttempts(t *testing.T) {
	const endless = 1000
	ofBase := func(err error) error { return fmt.Errorf("%w: %w", errBaseImage, err) }
	for name, c := range map[string]struct {
		failure         error
		attempts, quiet int
	}{
		"step":             {errors.New(`process "/bin/sh -c echo dockerfile parse error" did not complete successfully`), 3, 0},
		"syntax":           {errors.New("dockerfile parse error on line 2: unknown instruction: RUM"), 1, 0},
		"timeout":          {fmt.Errorf("%w after 2s", errTimeout), 1, 0},
		"containerd away":  {runtime.ErrUnavailable, 3, 0},
		"registry away":    {ofBase(runtime.ErrUnavailable), endless, quietWaits},
		"base not pushed":  {ofBase(runtime.ErrImageMissing), missingWaits + 3, 0},
		"base needs login": {ofBase(runtime.ErrImageDenied), 3, 0},
	} {
		var b builds.Build
		attempts, quiet := 0, 0
		for ; b.Phase != builds.BuildFailed && attempts < endless; attempts++ {
			recordFailure(&b, c.failure, c.failure.Error())
			if b.Error == "" {
				quiet++
			}
			if !isPausing(&b, time.Now()) || isPausing(&b, time.Now().Add(-maxPause)) {
				t.Fatalf("%s: wrong pause after %+v", name, b)
			}
		}
		if attempts != c.attempts || quiet != c.quiet {
			t.Errorf("%s: %d attempts, %d unreported; want %d and %d", name, attempts, quiet, c.attempts, c.quiet)
		}
	}
}

func TestReportedFailureStaysWhileTheRegistryIsAway(t *testing.T) {
	var b builds.Build
	if isPausing(&b, time.Now()) {
		t.Error("a first attempt waits")
	}
	recordFailure(&b, errors.New("step"), "step")
	recordFailure(&b, errors.Join(errBaseImage, runtime.ErrUnavailable), "away")
	if b.Error == "" || b.Failures != 1 || b.Phase != builds.BuildPending {
		t.Errorf("the record is %+v", b)
	}
}

func TestHostGateway(t *testing.T) {
	b := &manifest.Build{ExtraHosts: []string{"a=host-gateway", "host-gateway=10.0.0.1"}}
	for address, box := range map[string]sandbox{"127.0.0.1": {}, "169.254.200.1": {resolver: netip.MustParseAddr("169.254.200.1")}} {
		if flags := optionFlags(b, box); !slices.Contains(flags, "--opt=add-hosts=a="+address+",host-gateway=10.0.0.1") {
			t.Errorf("the flags are %q, want the address %s", flags, address)
		}
	}
}
