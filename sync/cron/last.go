package cron

import (
	"errors"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// This file adds Nomad's L: the last day of the month, or with a weekday, as in 5L, the last Friday.

// cutLast replaces an L in the five fields of a line with the days that it may stand for. It returns within how many
// days the month must end, or 0 without an L.
func cutLast(fields []string) (within int, _ error) {
	weekday, hasWeekday := strings.CutSuffix(strings.ToUpper(fields[4]), "L")
	isAny := func(field string) bool { return field == "*" || field == "?" }
	switch hasDay := strings.EqualFold(fields[2], "L"); {
	case hasDay && isAny(fields[4]):
		fields[2] = "28-31"
		return 1, nil
	case hasWeekday && isAny(fields[2]) && weekday != "" && !strings.ContainsAny(weekday, "*?,-/"):
		fields[4] = weekday
		return 7, nil
	case hasDay, hasWeekday:
		return 0, errors.New("the letter L must be alone in the day field, or follow one weekday as in 5L, and the other of the two must be *")
	}
	return 0, nil
}

// monthEnd keeps the ticks of the last days of each month.
type monthEnd struct {
	cron.Schedule
	within int
}

func (s monthEnd) Next(t time.Time) time.Time {
	for t = s.Schedule.Next(t); !t.IsZero() && t.AddDate(0, 0, s.within).Month() == t.Month(); {
		t = s.Schedule.Next(time.Date(t.Year(), t.Month(), t.Day(), 23, 59, 59, 0, t.Location()))
	}
	return t
}
