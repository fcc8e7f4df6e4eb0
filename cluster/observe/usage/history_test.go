package usage

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

var epoch = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func at(minute int) time.Time { return epoch.Add(time.Duration(minute) * time.Minute) }

func TestHistoryKeepsGaps(t *testing.T) {
	var h history
	web := func(task string, started, cpuSeconds int) reading {
		return reading{
			series: "shop/web", counter: task, started: at(started).Add(time.Second),
			cpu: time.Duration(cpuSeconds) * time.Second, memory: 100,
		}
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

func TestLimitsAddUpOnlyIfAllContainersHaveOne(t *testing.T) {
	limited := reading{series: "shop/web", cpuLimit: 0.1, memoryLimit: 96 << 20}
	unlimited := reading{series: "shop/web"}
	for _, c := range []struct {
		readings []reading
		want     string
	}{
		{[]reading{limited}, "0.1 96"},
		{[]reading{limited, limited}, "0.2 192"},
		{[]reading{limited, unlimited, limited}, "0 0"},
		{[]reading{unlimited, limited}, "0 0"},
	} {
		var h history
		h.record(at(0), c.readings)
		p := h.points("shop/web", at(0))[0]
		if got := fmt.Sprint(p.CPULimit, p.MemoryLimit>>20); got != c.want {
			t.Errorf("%+v: limits %s, want %s", c.readings, got, c.want)
		}
	}
}

func TestHistorySurvivesRestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "history")
	web := []reading{{series: "shop/web", counter: "a", memory: 100, memoryLimit: 200}}
	var before, after, damaged history
	before.record(at(0), web)
	before.record(at(1), web)
	if err := before.save(file); err != nil {
		t.Fatal(err)
	}
	if err := after.load(file); err != nil {
		t.Fatal(err)
	}
	after.record(at(5), web)
	got := after.points("shop/web", at(5))
	if len(got) != 3 || !reflect.DeepEqual(got[:2], before.points("shop/web", at(5))) || got[2].Cores != nil {
		t.Errorf("got %+v, want the two saved points, and one with unknown CPU use", got)
	}

	if err := os.Truncate(file, 150); err != nil {
		t.Fatal(err)
	}
	if err := damaged.load(file); err == nil || len(damaged.series) > 0 {
		t.Errorf("a damaged file gave %v, %v", damaged.series, err)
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
