package workflow_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/sync/cron"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestSchedulesOverMonths(t *testing.T) {
	const day = 24 * time.Hour
	for schedule, want := range map[string]int{"@daily": 32, "@monthly": 1} {
		w := newWorld(t, manifest.Backup{Cron: schedule, Consistency: manifest.ConsistencyLive}, shop)
		w.now.Calendar = new(cron.Calendar)
		backups := func(steps int, step time.Duration) int {
			w.trace = nil
			for range steps {
				w.run(step)
			}
			return strings.Count(strings.Join(w.trace, " "), "snapshotting")
		}
		if got := backups(32, day); got != want {
			t.Errorf("%s: %d backups in 32 days, want %d", schedule, got, want)
		}
		if got := backups(1, 426*day); got != 1 {
			t.Errorf("%s: %d backups after 14 months without power, want 1", schedule, got)
		}
	}
}
