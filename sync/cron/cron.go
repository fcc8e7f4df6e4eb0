// Package cron reads the schedules that people write: a cron line of five fields, or a word such as @daily, in a time zone.
//
// The flow: rendering has [Check] say what is wrong with a line when it is written; the leader hands the core a [Calendar], which tells the last tick of a line up to
// a moment, and the first one after it.
//
// A tick is a moment, and each day has what the line says. Where clocks are set forward a tick that falls into the hour that is left out comes an hour later, and where they
// are set back it comes once: other programs leave out a nightly backup on one day of the year, and make it twice on another. Lines that tick in every hour, or every few
// hours (a * in the field of the hour), go on through both as if nothing was.
//
// Time zones come with the program: machines without a zone database know them, too.
package cron

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for machines without a zone database

	"github.com/robfig/cron/v3"
)

var parser = cron.NewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)

// Check says what is wrong with a cron line and the name of a time zone, in words that end with a way out; nil = it ticks. An empty zone is UTC.
func Check(line, zone string) error {
	s, err := read(line, zone)
	if err != nil {
		return err
	}
	// Leap days come every eight years at times. What ticks does so within them, whenever one looks.
	if at := s.next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)); at.IsZero() {
		return fmt.Errorf("cron expression %q never matches; check its day and month fields", line)
	}
	return nil
}

// starBit is the parser's mark for a field that was written as *.
const starBit = 1 << 63

// weekdays replaces names with numbers. Sunday is 7 at the end of a range.
var weekdays = strings.NewReplacer("sun-sun", "0-0", "0-sun", "0-0", "-sun", "-7",
	"sun", "0", "mon", "1", "tue", "2", "wed", "3", "thu", "4", "fri", "5", "sat", "6")

// schedule is a line that was read.
type schedule struct {
	of     cron.Schedule
	zone   *time.Location
	clocks bool // it names hours: it follows what clocks show
}

func read(line, zone string) (schedule, error) {
	s, line := schedule{zone: time.UTC}, strings.TrimSpace(line)
	if zone != "" {
		loc, err := time.LoadLocation(zone)
		if err != nil || zone == "Local" {
			return s, fmt.Errorf("unknown time zone %q; use a name such as Europe/Berlin or UTC", zone)
		}
		s.zone = loc
	}
	fields := strings.Fields(line)
	switch {
	case line == "":
		return s, errors.New("missing cron expression; set cron to a value such as 0 3 * * * or @daily")
	case strings.HasPrefix(line, "CRON_TZ=") || strings.HasPrefix(line, "TZ="):
		return s, errors.New("a cron expression cannot include a time zone; set it under timezone")
	case strings.HasPrefix(line, "@every"):
		return s, errors.New("@every is not supported; use an expression such as */15 * * * *")
	case !strings.HasPrefix(line, "@") && len(fields) != 5:
		return s, fmt.Errorf("cron expression %q has %d fields; use five (minute, hour, day, month, weekday), "+
			"such as 0 3 * * *, or @daily", line, len(fields))
	}
	text, within := line, 0
	if len(fields) == 5 {
		var err error
		if within, err = cutLast(fields); err != nil {
			return s, fmt.Errorf("invalid cron expression %q: %w", line, err)
		}
		text = strings.Join(append(fields[:4:4], sundays(fields[4])), " ")
	}
	of, err := parser.Parse(text)
	if err != nil {
		return s, fmt.Errorf("invalid cron expression %q: %w; use a value such as 0 3 * * * or @daily", line, err)
	}
	if spec, ok := of.(*cron.SpecSchedule); ok && len(fields) == 5 {
		// In Vixie cron, day and weekday must both match if either begins with *, even with a step.
		if strings.HasPrefix(fields[2], "*") || strings.HasPrefix(fields[4], "*") {
			spec.Dom |= starBit
		}
	}
	s.of = of
	if within > 0 {
		s.of = monthEnd{of, within}
	}
	s.clocks = len(fields) == 5 && !strings.HasPrefix(fields[1], "*") || len(fields) == 1 && line != "@hourly"
	return s, nil
}

// sundays writes a field of days of the week with 0 for each Sunday. All programs that read cron lines take 7 for it as well, also as the end of a range; but this parser.
func sundays(field string) string {
	days := strings.Split(weekdays.Replace(strings.ToLower(field)), ",")
	for i, of := range days {
		span, step, stepped := strings.Cut(of, "/")
		from, ranged := strings.CutSuffix(span, "-7")
		switch every, err := strconv.Atoi(step); {
		case span == "7":
			days[i] = "0"
		case !ranged:
		case !stepped:
			days[i] = from + "-6,0"
		case err == nil && every > 0:
			if first, err := strconv.Atoi(from); err == nil && first >= 0 && first < 7 {
				days[i] = from + "-6/" + step
				if (7-first)%every == 0 {
					days[i] += ",0"
				}
			}
		}
	}
	return strings.Join(days, ",")
}

// next is the first tick after t; zero = none comes within the next five years.
func (s schedule) next(t time.Time) time.Time {
	if !s.clocks {
		return s.of.Next(t.In(s.zone)).UTC()
	}
	// It looks from a while before t, since a tick of an hour that was left out comes after what clocks show now.
	for shown := clock(t.Add(-leftOut).In(s.zone)); ; {
		shown = s.of.Next(shown)
		if shown.IsZero() {
			return time.Time{}
		}
		if at := s.when(shown); at.After(t) {
			return at.UTC()
		}
	}
}

// leftOut is the longest time by which clocks are set forward, and as much again: what was left out comes that much later.
const leftOut = 2 * time.Hour

// clock is what a clock shows at t, as if it were one of UTC.
func clock(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), 0, time.UTC)
}

// when is the moment at which the zone's clocks show that, or would if they were not set forward: then it is as much later.
func (s schedule) when(shown time.Time) time.Time {
	at := time.Date(shown.Year(), shown.Month(), shown.Day(), shown.Hour(), shown.Minute(), 0, 0, s.zone)
	if got := clock(at); got.Before(shown) {
		return at.Add(shown.Sub(got))
	}
	return at
}

// Calendar tells the ticks of lines. It remembers those that it read. The zero Calendar is ready; it may be asked by several at a time.
type Calendar struct{ lines sync.Map }

func (c *Calendar) schedule(line, zone string) (schedule, bool) {
	key := zone + " " + line
	if s, ok := c.lines.Load(key); ok {
		return s.(schedule), true
	}
	s, err := read(line, zone)
	if err != nil {
		return s, false
	}
	c.lines.Store(key, s)
	return s, true
}

// Next is the first tick after t, in UTC; zero = none comes within five years, or the line can't be read.
func (c *Calendar) Next(line, zone string, t time.Time) time.Time {
	s, ok := c.schedule(line, zone)
	if !ok {
		return time.Time{}
	}
	return s.next(t)
}

// longest is how far Last looks back: from one leap day to the next there may be eight years.
const longest = 8*366*24*time.Hour + 24*time.Hour

// Last is the last tick up to and with t, in UTC; zero = there was none for eight years, or the line can't be read.
func (c *Calendar) Last(line, zone string, t time.Time) time.Time {
	s, ok := c.schedule(line, zone)
	if !ok {
		return time.Time{}
	}
	comes := func(after time.Time) bool { // a tick between that and t
		at := s.next(after)
		return !at.IsZero() && !at.After(t)
	}
	back := time.Minute
	for !comes(t.Add(-back)) {
		if back *= 2; back > 2*longest {
			return time.Time{}
		}
	}
	early, late := t.Add(-back), t // one comes after early, and none after late
	for late.Sub(early) > time.Second {
		if half := early.Add(late.Sub(early) / 2); comes(half) {
			early = half
		} else {
			late = half
		}
	}
	return s.next(early)
}
