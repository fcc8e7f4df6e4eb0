package usage

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

var epoch = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func at(minute int) time.Time { return epoch.Add(time.Duration(minute) * time.Minute) }

func TestHistoryKeepsGaps(t *testing.T) {
	var h history
	web := func(task string, started, cpuSeconds int) reading {
		return reading{"shop/web", task, at(started).Add(time.Second), time.Duration(cpuSeconds) * time.Second, 100}
	}
	h.record(at(0), []reading{web("a", -9, 600)})
	h.record(at(1), []reading{web("a", -9, 630), web("b", 0, 30)})
	h.record(at(2), []reading{web("a", 1, 15)}) // restarted
	h.record(at(3), nil)                        // not measured
	h.record(at(4), []reading{web("a", 1, 90), web("c", 3, 6)})
	h.record(at(9), []reading{web("a", 1, 99)}) // the machine was suspended
	var got []string
	for _, p := range h.points("shop/web", at(9)) {
		cores := "?"
		if p.Cores != nil {
			cores = fmt.Sprint(*p.Cores)
		}
		got = append(got, fmt.Sprint((p.Time-epoch.Unix())/60, ":", cores, ":", p.Memory))
	}
	if want := "0:?:100 1:1:200 2:0.25:100 4:?:200 9:?:100"; strings.Join(got, " ") != want {
		t.Errorf("points %q, want %q", got, want)
	}
	h.record(at(1), []reading{web("a", 1, 99)})
	if points := h.points("shop/web", at(1)); len(points) != 2 {
		t.Errorf("%d points after the clock was set back, want 2", len(points))
	}
}

func TestHistoryIsBounded(t *testing.T) {
	var h history
	const end = retainedMinutes + 100
	for minute := range end + 1 {
		h.record(at(minute), []reading{{series: machineSeries}, {series: fmt.Sprint("job/", minute), counter: "j"}})
	}
	if n := len(h.series[machineSeries]); n != retainedMinutes || len(h.series) != maxSeries {
		t.Errorf("%d points and %d series", n, len(h.series))
	}
	if len(h.points(fmt.Sprint("job/", end), at(end))) != 1 {
		t.Error("the newest series did not replace one that had ended")
	}
}

func TestMeasureMachine(t *testing.T) {
	use, err := measureMachine(t.Context(), t.TempDir())
	isPlausible := use.Cores <= float64(use.TotalCores) && use.TotalCores > 0 &&
		use.Memory > 0 && use.Memory < use.TotalMemory && use.Disk <= use.TotalDisk && use.TotalDisk > 0
	if err != nil || !isPlausible {
		t.Errorf("%+v, %v", use, err)
	}
}
