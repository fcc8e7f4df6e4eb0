package containerd

import (
	"os"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
)

// A container was started as long ago as it was, also after somebody set the machine's clock.
func TestMarksOutliveAClockThatIsSet(t *testing.T) {
	r := &Runtime{o: Options{StateDir: t.TempDir()}}
	if at := r.marked(started, "app"); !at.IsZero() {
		t.Errorf("what was never started was at %s", at)
	}
	began := time.Now()
	if err := r.mark(started, "app"); err != nil {
		t.Fatal(err)
	}
	file, is := r.markFile(started, "app"), func(what string, want time.Time) {
		t.Helper()
		if at := r.marked(started, "app"); at.Sub(want).Abs() > time.Second {
			t.Errorf("%s: it was started at %s, want %s", what, at, want)
		}
	}
	if at := r.marked(started, "app"); at.Before(began) || !at.Equal(r.marked(started, "app")) {
		t.Errorf("it was started at %s, and that is not before %s", at, began)
	}
	for _, set := range []time.Duration{-2 * time.Hour, 50 * 365 * 24 * time.Hour} {
		then := began.Add(-set) // what the clock said before
		if err := os.Chtimes(file, then, then); err != nil {
			t.Fatal(err)
		}
		is("a clock that was set by "+set.String(), began)
	}
	old := began.Add(-time.Hour)
	for what, noted := range map[string]string{"the mark of an earlier version": "", "the mark of an earlier boot": (lease.Now() + time.Hour).String()} {
		if err := os.WriteFile(file, []byte(noted), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(file, old, old); err != nil {
			t.Fatal(err)
		}
		is(what, old)
	}
}
