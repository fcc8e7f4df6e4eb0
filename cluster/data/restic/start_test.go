package restic

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func TestSnapshotOfASlowDumpHasItsStartTime(t *testing.T) {
	start := time.Date(2030, 1, 1, 8, 50, 27, 5, time.UTC)
	stored := storedSnapshot{Time: start.Add(20 * time.Second), Tags: encodeTags(&api.Snapshot{Time: start})}
	if got := stored.decode("nas").Time; !got.Equal(start) {
		t.Errorf("the time is %s, want %s", got, start)
	}
	stored.Tags = []string{markerTag, "start=soon"}
	if got := stored.decode("nas").Time; !got.Equal(stored.Time) {
		t.Errorf("without a valid tag, the time is %s, want %s", got, stored.Time)
	}
}
