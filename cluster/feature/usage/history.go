package usage

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
)

const (
	retainedMinutes = 24 * 60
	// maxSeries bounds the history of a node to about 10 MB.
	maxSeries     = 500
	machineSeries = ""
	unknownCores  = -1
)

// reading is the state of one container, or of the machine.
type reading struct {
	series  string // STACK/SERVICE, or machineSeries
	counter string // identifies the container
	started time.Time
	cpu     time.Duration // since it started
	memory  int64
}

type point struct {
	minute        int32 // since the Unix epoch
	cores, memory float32
}

// history keeps one point for each series and minute. It is safe for concurrent use.
type history struct {
	mu sync.Mutex
	//inplace:ok readers get copies
	series   map[string][]point // never empty, and ordered by minute
	last     time.Time
	counters map[string]reading // at the time last
}

func minuteOf(t time.Time) int32 { return int32(t.Unix() / 60) }

// record adds the readings of one moment.
func (h *history) record(now time.Time, readings []reading) {
	h.mu.Lock()
	defer h.mu.Unlock()
	minute, added, counters := minuteOf(now), map[string]point{}, map[string]reading{}
	for _, r := range readings {
		p := added[r.series]
		p.minute, p.memory = minute, p.memory+float32(r.memory)
		if cores, ok := h.coresOf(r, now); ok && p.cores != unknownCores {
			p.cores += cores
		} else {
			p.cores = unknownCores // a partial sum would look like a drop
		}
		added[r.series], counters[r.counter] = p, r
	}
	h.last, h.counters = now, counters
	h.expire(minute)
	for _, name := range slices.Sorted(maps.Keys(added)) {
		if h.series[name] != nil || h.makeRoom(added) {
			h.series[name] = append(h.series[name], added[name])
		}
	}
}

// coresOf returns the mean CPU use since the previous minute, if it is known.
func (h *history) coresOf(r reading, now time.Time) (float32, bool) {
	before, seen := h.counters[r.counter]
	if minuteOf(now)-minuteOf(h.last) != 1 {
		return 0, false
	}
	if isContinued := seen && before.started.Equal(r.started); !isContinued {
		if !r.started.After(h.last) {
			return 0, false
		}
		before.cpu = 0
	}
	elapsed := now.Sub(h.last)
	return float32((r.cpu - before.cpu).Seconds() / elapsed.Seconds()), r.cpu >= before.cpu && elapsed > time.Second
}

// expire deletes old points, and those that a clock that was set back has left in the future.
func (h *history) expire(minute int32) {
	if h.series == nil {
		h.series = map[string][]point{}
	}
	isOutside := func(p point) bool { return p.minute <= minute-retainedMinutes || p.minute >= minute }
	for name, points := range h.series {
		if h.series[name] = slices.DeleteFunc(points, isOutside); len(h.series[name]) == 0 {
			delete(h.series, name)
		}
	}
}

// makeRoom reports whether another series fits. If necessary, it deletes the one that ended first.
func (h *history) makeRoom(active map[string]point) bool {
	if len(h.series) < maxSeries {
		return true
	}
	oldest, end := "", int32(math.MaxInt32)
	for name, points := range h.series {
		if _, isActive := active[name]; !isActive && points[len(points)-1].minute < end {
			oldest, end = name, points[len(points)-1].minute
		}
	}
	if end == math.MaxInt32 {
		return false
	}
	delete(h.series, oldest)
	return true
}

func (h *history) points(series string, now time.Time) (out []api.UsagePoint) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.series[series] {
		if p.minute <= minuteOf(now)-retainedMinutes {
			continue
		}
		next := api.UsagePoint{Time: int64(p.minute) * 60, Memory: int64(p.memory)}
		if p.cores != unknownCores {
			next.Cores = new(math.Round(float64(p.cores)*1e5) / 1e5)
		}
		out = append(out, next)
	}
	return out
}
