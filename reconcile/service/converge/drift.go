package converge

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The kinds of drift that a task can show.
const (
	DriftMissing = "missing"
	DriftStopped = "stopped"
	DriftExtra   = "extra"
	DriftPaused  = "paused"
	DriftLimits  = "limits"
	DriftImage   = "image"
	// DriftFile is a mounted repository file that was edited on the node. The worker finds it, and it is not corrected.
	DriftFile = "file"
	// DriftStranger is a link that another program attached to a managed network. It is never removed.
	DriftStranger = "stranger"
)

// findDrift compares the containers with their spec. A pause is listed first, because nothing else can
// be changed on a frozen container. specChanged reports that a commit changed the limits, which must
// be applied even if drift is ignored.
func (p *taskPlanner) findDrift() (out []state.Drift, specChanged bool) {
	add := func(kind, path, want, have string) {
		matches := func(ignored string) bool { return path == ignored || strings.HasSuffix(path, "."+ignored) }
		if !slices.ContainsFunc(p.a.Ignore, matches) {
			out = append(out, state.Drift{Kind: kind, Path: path, Want: want, Have: have})
		}
	}
	for _, c := range p.cur {
		if c.Phase == Paused {
			add(DriftPaused, c.Name, "running", "paused")
		}
	}
	for _, c := range p.cur {
		at := slices.IndexFunc(p.a.Spec.Containers, func(s manifest.Container) bool { return s.Name == c.Name })
		if at < 0 || p.awaitsRenewal(c.Name) {
			continue
		}
		want, have, before := p.a.Spec.Containers[at].Resources, c.Limits, len(out)
		asked := want.Live()
		changed := c.Asked != "" && c.Asked != asked
		lowersMemory := want.Memory > 0 && (have.Memory < 0 || want.Memory < have.Memory)
		if changed && p.a.Spec.Job() && lowersMemory {
			continue // a lower limit could kill the job, so it applies from the next attempt
		}
		if differs(int64(want.Memory), int64(have.Memory), memoryGrain) {
			add(DriftLimits, c.Name+".resources.memory", limit(want.Memory), limit(have.Memory))
		}
		if want.CPU > 0 {
			want.CPU = max(want.CPU, leastCPU)
		}
		if differs(int64(want.CPU), int64(have.CPU), cpuGrain) {
			add(DriftLimits, c.Name+".resources.cpu", limit(want.CPU), limit(have.CPU))
		}
		if differs(want.Pids, have.Pids, 0) {
			add(DriftLimits, c.Name+".resources.pids", limit(count(want.Pids)), limit(count(have.Pids)))
		}
		if changed && len(out) == before {
			add(DriftLimits, c.Name+".resources", asked, c.Asked)
		}
		specChanged = specChanged || changed
	}
	for _, c := range p.cur {
		_, isRenewed := p.a.Renewals[c.Name] // its digest may be newer than the last report
		if want := p.images()[c.Name]; !isRenewed && want != "" && c.Digest != "" && want != c.Digest {
			add(DriftImage, c.Name+".image", want, c.Digest)
		}
	}
	return out, specChanged
}

// The kernel rounds limits: memory to pages of up to 64 KiB, and CPU quotas to microseconds per 100 ms
// period, with a minimum of 1,000.
const (
	memoryGrain = 64<<10 - 1
	cpuGrain    = 1e9 / 1e5
	leastCPU    = 1000 * cpuGrain
)

// differs compares a limit of the spec (0 or less = none) with the kernel's (0 = unknown, less = none).
func differs(want, have, grain int64) bool {
	switch {
	case have == 0, want <= 0 && have < 0:
		return false
	case want <= 0 || have < 0:
		return true
	}
	return want-have > grain || have-want > grain
}

// count is a number of things.
type count int64

func (c count) String() string { return strconv.FormatInt(int64(c), 10) }

func limit[T interface {
	~int64
	fmt.Stringer
}](v T) string {
	if v <= 0 {
		return "none"
	}
	return v.String()
}

// Drifts returns the current drift of every task that should be running, including drift that the node
// is about to correct.
func Drifts(in Input) map[string][]state.Drift {
	out := map[string][]state.Drift{}
	byTask := map[string][]Container{}
	for _, c := range in.Containers {
		byTask[c.Task] = append(byTask[c.Task], c)
	}
	assigned := map[string]bool{}
	for i := range in.Assigned {
		a := &in.Assigned[i]
		assigned[a.ID] = true
		if a.Desired != state.DesiredRun || a.Last.Phase != state.PhaseRunning {
			continue
		}
		p := taskPlanner{in: &in, a: a, mem: in.Memory[a.ID], all: byTask[a.ID]}
		p.findAttempt()
		if d := p.findAllDrift(); len(d) > 0 {
			out[a.ID] = d
		}
	}
	for _, c := range in.Containers {
		if !assigned[c.Task] {
			out[c.Task] = append(out[c.Task], state.Drift{Kind: DriftExtra, Path: c.Name, Have: c.ID})
		}
	}
	return out
}

// findAllDrift is findDrift plus missing and stopped containers.
func (p *taskPlanner) findAllDrift() []state.Drift {
	var out []state.Drift
	for _, c := range p.a.Spec.Containers {
		at := slices.IndexFunc(p.cur, func(o Container) bool { return o.Name == c.Name })
		finished := slices.ContainsFunc(p.all, func(o Container) bool {
			return o.Name == c.Name && (p.isFinished(o) || p.a.Spec.Job() && o.hasSucceeded() && p.lacksCompletion())
		})
		switch {
		case c.InitContainer || finished || p.a.Joined[c.Name].Stopped && RestartsAlone(&p.a.Spec, c.Name):
		case at < 0:
			out = append(out, state.Drift{Kind: DriftMissing, Path: c.Name, Want: "running", Have: "none"})
		case !p.cur[at].isLive():
			phase := string(p.cur[at].Phase)
			out = append(out, state.Drift{Kind: DriftStopped, Path: c.Name, Want: "running", Have: phase})
		}
	}
	drift, _ := p.findDrift()
	return append(out, drift...)
}
