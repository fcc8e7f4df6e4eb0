package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestScheduleThatIgnoresTZGetsANotice(t *testing.T) {
	for _, c := range []struct {
		zone, schedule string
		want           bool
	}{
		{"Europe/Berlin", "'0 4 * * *'", true},
		{"Europe/Berlin", "'@daily'", true},
		{"Europe/Berlin", "{cron: '0 4 * * *', timezone: UTC}", false},
		{"Europe/Berlin", "'*/5 * * * *'", false},
		{"Europe/Berlin", "'@hourly'", false},
		{"Etc/UTC", "'0 4 * * *'", false},
		{"", "'0 4 * * *'", false},
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{"shop/compose.yaml": fmt.Sprintf(
			"services: {report: {image: a:1, environment: {TZ: '%s'}, x-gitops: {schedule: %s}}}", c.zone, c.schedule)})})
		if got := strings.Contains(fmt.Sprint(b.Problems), "schedule-zone"); got != c.want || len(b.Stacks) != 1 {
			t.Errorf("%+v: got %v", c, b.Problems)
		}
	}
}
