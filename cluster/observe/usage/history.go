package usage

import (
	"bytes"
	"encoding/gob"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/api"
)

const (
	retainedMinutes = 24 * 60
	// maxSeries bounds the history of a node to about 15 MB.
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

	cpuLimit, memoryLimit float32 // in cores and bytes; 0 means none
}

// point is stored under the names of its fields.
type point struct {
	Minute                int32 // since the Unix epoch
	Cores, Memory         float32
	CPULimit, MemoryLimit float32 // 0 means none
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
		p, hasOthers := added[r.series]
		p.CPULimit = addLimit(p.CPULimit, r.cpuLimit, hasOthers)
		p.MemoryLimit = addLimit(p.MemoryLimit, r.memoryLimit, hasOthers)
		p.Minute, p.Memory = minute, p.Memory+float32(r.memory)
		if cores, ok := h.coresOf(r, now); ok && p.Cores != unknownCores {
			p.Cores += cores
		} else {
			p.Cores = unknownCores // a partial sum would look like a drop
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

// addLimit adds the limit of a container to that of the others. One without a limit leaves the sum without any.
func addLimit(sum, limit float32, hasOthers bool) float32 {
	if limit <= 0 || hasOthers && sum == 0 {
		return 0
	}
	return sum + limit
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
	isOutside := func(p point) bool { return p.Minute <= minute-retainedMinutes || p.Minute >= minute }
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
		if _, isActive := active[name]; !isActive && points[len(points)-1].Minute < end {
			oldest, end = name, points[len(points)-1].Minute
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
		if p.Minute <= minuteOf(now)-retainedMinutes {
			continue
		}
		next := api.UsagePoint{
			Time: int64(p.Minute) * 60, Memory: int64(p.Memory),
			CPULimit: roundCores(p.CPULimit), MemoryLimit: int64(p.MemoryLimit),
		}
		if p.Cores != unknownCores {
			next.Cores = new(roundCores(p.Cores))
		}
		out = append(out, next)
	}
	return out
}

func roundCores(cores float32) float64 { return math.Round(float64(cores)*1e5) / 1e5 }

// save replaces the file with the points. It must not run concurrently with record.
func (h *history) save(file string) error {
	var data bytes.Buffer
	if err := gob.NewEncoder(&data).Encode(h.series); err != nil {
		return err
	}
	return renameio.WriteFile(file, data.Bytes(), 0o600, renameio.WithTempDir(filepath.Dir(file)))
}

// load reads what save has written. It keeps nothing of a damaged file. The next record expires old points.
func (h *history) load(file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var series map[string][]point
	if err := gob.NewDecoder(bytes.NewReader(data)).Decode(&series); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.series = series
	return nil
}
