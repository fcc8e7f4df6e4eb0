package cron

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func at(t *testing.T, s string) time.Time {
	t.Helper()
	v, err := time.Parse(time.RFC3339, s)
	if err != nil {
		t.Fatal(err)
	}
	return v.UTC()
}

// TestTicks has all ticks of a line between two moments, as the clocks of the zone show them.
func TestTicks(t *testing.T) {
	for _, c := range []struct{ name, line, zone, from, to, want string }{
		{"nightly", "0 3 * * *", "", "2030-01-01T03:00:00Z", "2030-01-03T03:00:00Z", "02 03:00, 03 03:00"},
		{"in a zone", "0 3 * * *", "Europe/Berlin", "2030-01-01T01:59:00Z", "2030-01-01T02:00:00Z", "01 03:00"},
		{"a word", "@daily", "Asia/Tokyo", "2030-01-01T00:00:00Z", "2030-01-02T00:00:00Z", "02 00:00"},
		{"clocks go forward over it", "30 2 * * *", "Europe/Berlin", "2030-03-30T00:00:00Z", "2030-04-01T12:00:00Z", "30 02:30, 31 03:30, 01 02:30"},
		{"clocks go back over it", "30 2 * * *", "Europe/Berlin", "2030-10-26T00:00:00Z", "2030-10-28T12:00:00Z", "26 02:30, 27 02:30, 28 02:30"},
		{"each half hour while clocks go forward", "*/30 * * * *", "Europe/Berlin", "2030-03-31T00:00:00Z", "2030-03-31T02:00:00Z", "31 01:30, 31 03:00, 31 03:30, 31 04:00"},
		{"each half hour while clocks go back", "*/30 * * * *", "Europe/Berlin", "2030-10-27T00:00:00Z", "2030-10-27T02:00:00Z", "27 02:30, 27 02:00, 27 02:30, 27 03:00"},
		{"a leap day", "0 0 29 2 *", "", "2025-01-01T00:00:00Z", "2029-01-01T00:00:00Z", "29 00:00"},
		{"clocks went forward over it a moment ago", "30 2 * * *", "Europe/Berlin", "2030-03-31T01:10:00Z", "2030-04-01T12:00:00Z", "31 03:30, 01 02:30"},
		{"the first Sunday", "0 3 1-7 * */7", "", "2030-01-01T00:00:00Z", "2030-03-01T00:00:00Z", "06 03:00, 03 03:00"},
		{"odd Mondays", "0 3 */2 * 1", "", "2030-01-01T00:00:00Z", "2030-02-01T00:00:00Z", "07 03:00, 21 03:00"},
		{"a day or a weekday", "0 3 2 * 1", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "02 03:00, 07 03:00"},
		{"a weekend by name", "0 0 * * Sat-Sun", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "05 00:00, 06 00:00"},
		{"the last day", "0 3 L * *", "Europe/Berlin", "2032-01-01T00:00:00Z", "2032-05-01T00:00:00Z", "31 03:00, 29 03:00, 31 03:00, 30 03:00"},
		{"twice on the last day", "0 */12 L 2 ?", "Asia/Tokyo", "2030-01-01T00:00:00Z", "2030-12-01T00:00:00Z", "28 00:00, 28 12:00"},
		{"the last Friday", "0 3 * * 5L", "", "2030-01-01T00:00:00Z", "2030-04-01T00:00:00Z", "25 03:00, 22 03:00, 29 03:00"},
		{"Sunday", "0 0 * * 0", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "06 00:00"},
		{"Sunday as 7", "0 0 * * 7", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "06 00:00"},
		{"a weekend up to 7", "0 0 * * 3,6-7", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "02 00:00, 05 00:00, 06 00:00"},
		{"every other day up to 7", "0 0 * * 1-7/2", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "02 00:00, 04 00:00, 06 00:00, 07 00:00"},
		{"every other day that leaves 7 out", "0 0 * * 2-7/2", "", "2030-01-01T00:00:00Z", "2030-01-08T00:00:00Z", "03 00:00, 05 00:00, 08 00:00"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := Check(c.line, c.zone); err != nil {
				t.Fatal(err)
			}
			var cal Calendar
			zone, err := time.LoadLocation(c.zone)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for tick := cal.Next(c.line, c.zone, at(t, c.from)); !tick.IsZero() && !tick.After(at(t, c.to)); tick = cal.Next(c.line, c.zone, tick) {
				got = append(got, tick.In(zone).Format("02 15:04"))
			}
			if got := strings.Join(got, ", "); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct{ line, zone, want string }{
		{"0 3 * *", "", "has 4 fields"},
		{"0 0 3 * * *", "", "has 6 fields"},
		{"61 3 * * *", "", "invalid cron expression"},
		{"@nightly", "", "invalid cron expression"},
		{"0 3 * * 8", "", "invalid cron expression"},
		{"0 3 * * 2-7/0", "", "invalid cron expression"},
		{"@every 1h", "", "not supported"},
		{"CRON_TZ=UTC 0 3 * * *", "", "under timezone"},
		{"0 0 30 2 *", "", "never matches"},
		{"0 3 * * *", "Europe/Berlyn", "unknown time zone"},
		{"0 3 * * *", "Local", "unknown time zone"},
	} {
		if err := Check(c.line, c.zone); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q in %q: got %v, want %q", c.line, c.zone, err, c.want)
		}
	}
}

// TestLast: the last tick up to a moment is a tick, is not after it, and none comes between.
func TestLast(t *testing.T) {
	var cal Calendar
	rapid.Check(t, func(t *rapid.T) {
		line := rapid.SampledFrom([]string{"* * * * *", "*/7 3 * * *", "30 2 * * *", "0 0 1 * *", "0 */6 * * 1-5", "15 1,2,3 * 3,10 *", "0 0 29 2 *", "@hourly", "@yearly"}).Draw(t, "line")
		zone := rapid.SampledFrom([]string{"", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata"}).Draw(t, "zone")
		now := time.Unix(rapid.Int64Range(1_700_000_000, 2_000_000_000).Draw(t, "now"), 0).UTC()
		last := cal.Last(line, zone, now)
		if last.IsZero() || last.After(now) {
			t.Fatalf("%s is no last tick at %s", last, now)
		}
		if tick := cal.Next(line, zone, last.Add(-time.Second)); !tick.Equal(last) {
			t.Fatalf("%s is no tick: the next one before it leads to %s", last, tick)
		}
		if next := cal.Next(line, zone, last); !next.After(now) {
			t.Fatalf("%s comes after %s and before %s", next, last, now)
		}
	})
}
