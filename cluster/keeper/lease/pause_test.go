package lease

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestKeeperEndsAPauseAtItsLimit(t *testing.T) {
	for version, files := range map[string][]string{
		"v1": {"freezer/c1/freezer.state"}, "v2": {"c1/cgroup.freeze", "cgroup.controllers"},
	} {
		w := newWorld(t)
		for _, name := range files {
			w.must(os.MkdirAll(filepath.Dir(filepath.Join(w.keeper.root, name)), 0o700))
			w.must(os.WriteFile(filepath.Join(w.keeper.root, name), nil, 0o600))
		}
		limit, z := Now()+time.Hour, freezerOf(w.keeper.root, "/c1")
		if err := w.notePause([]string{"/c1"}, limit); !errors.Is(err, ErrNoKeeper) {
			t.Errorf("%s: a pause without a keeper: %v", version, err)
		}
		w.holds()
		w.must(w.notePause([]string{"/c1"}, limit))
		w.must(z.freeze())
		w.keeper.learn()
		for i, want := range []string{z.frozen, z.thawed} {
			w.keeper.enforce(limit - 1 + time.Duration(i))
			if got, _ := os.ReadFile(filepath.Join(w.keeper.root, files[0])); string(got) != want {
				t.Errorf("%s: the freezer is %q, want %q", version, got, want)
			}
		}
	}
}

func TestWorkThatOutlastsItsPauseFails(t *testing.T) {
	err := newWorld(t).Pause(t.Context(), nil, time.Millisecond, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want a deadline error", err)
	}
}
