package restic

import (
	"testing"
	"time"
)

func TestActivityEndsOnlyWithoutProgress(t *testing.T) {
	const limit, never = 15, 0
	type second struct {
		read, io int64
		retry    bool
	}
	for name, tt := range map[string]struct {
		lockWait int
		at       func(s int64) second
		want     int64 // the second of the stall
	}{
		"reading files":   {0, func(s int64) second { return second{read: s} }, never},
		"slow last packs": {0, func(s int64) second { return second{read: 1, io: s * 20_000} }, never},
		"one retry":       {0, func(s int64) second { return second{io: s << 20, retry: s == 3} }, never},
		"no answer":       {0, func(s int64) second { return second{read: min(s, 4), io: s * 400} }, 4 + limit + 1},
		"uploads that fail": {0, func(s int64) second {
			return second{io: s << 20, retry: s&(s-1) == 0} // with exponential backoff
		}, limit + 1},
		"lock":         {60, func(s int64) second { return second{io: min(s, 1) << 20} }, 60 + limit + 1},
		"after a lock": {60, func(s int64) second { return second{read: min(s, 2)} }, 2 + limit + 1},
	} {
		start, got := time.Unix(1e9, 0), int64(never)
		a := activity{
			limit: limit * time.Second, waiting: func(string) {},
			deadline: start.Add(time.Duration(limit+tt.lockWait) * time.Second),
		}
		for s := int64(1); s < 200 && got == never; s++ {
			now, event := start.Add(time.Duration(s)*time.Second), tt.at(s)
			if a.status(now, event.read); event.retry {
				a.diagnostic(now, "Save(<data/12>) returned error, retrying after 1s: refused")
			}
			if a.poll(now, event.io) {
				got = s
			}
		}
		if got != tt.want {
			t.Errorf("%s: stalled at second %d, want %d", name, got, tt.want)
		}
	}
}
