package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// runningCheck is a check that runs for one attempt of a task.
type runningCheck struct {
	attempt int
	pids    []int // of the probed containers; they change when one restarts alone
	spec    manifest.Health
	probe   *manifest.Probe
	cancel  context.CancelFunc
}

func (c *runningCheck) stop() { c.cancel() }

// checkKind identifies one of a task's checks.
type checkKind struct {
	isReadiness bool   // a failure stops traffic, whereas a failed health check restarts the task
	sidecar     string // the container, if not the main one
}

var healthCheck, readinessCheck = checkKind{}, checkKind{isReadiness: true}

// stopChecks stops all checks of a task.
func (m *taskMemory) stopChecks() {
	for k := range m.checks {
		m.stopCheck(k)
	}
}

func (m *taskMemory) stopCheck(k checkKind) {
	if c := m.checks[k]; c != nil {
		c.stop()
		delete(m.checks, k)
	}
}

// recordHealth records the result of a check.
func (m *taskMemory) recordHealth(k checkKind, h state.Health, why string, neverPassed bool) {
	if k != readinessCheck {
		marks := map[string]bool{} // a copy, because converge may hold the old map
		maps.Copy(marks, m.NeverPassed)
		marks[k.sidecar] = neverPassed
		if why != "" { // a sidecar's error also becomes Why
			marks[""] = neverPassed
		}
		m.NeverPassed = marks
	}
	switch {
	case k == readinessCheck:
		m.Takes, m.TakeWhy = h, why
		if neverPassed {
			m.TakeWhy = sentence.NeverPassed + why
		}
	case k == healthCheck:
		m.Health, m.Why = h, why
	default:
		beside := map[string]state.Health{k.sidecar: h} // a copy, because converge may hold the old map
		for name, other := range m.Beside {
			if name != k.sidecar {
				beside[name] = other
			}
		}
		m.Beside, m.BesideWhy = beside, maps.Clone(m.BesideWhy)
		if m.BesideWhy == nil {
			m.BesideWhy = map[string]string{}
		}
		m.BesideWhy[k.sidecar] = why
		if why != "" {
			m.Why = why
		}
	}
}

// reconcileChecks starts the checks of running attempts and stops the others. A task without a health check is healthy
// while it runs.
func (w *Worker) reconcileChecks(ctx context.Context, group *sync.WaitGroup, assigned []converge.Assignment) {
	type place struct{ task, container string }
	newest := make(map[place]converge.Container, len(w.containers))
	for _, c := range w.containers { // ordered by attempt
		newest[place{c.Task, c.Name}] = c
	}
	for i := range assigned {
		a := &assigned[i]
		m := w.memoryOf(a.ID)
		if a.Desired != state.DesiredRun {
			m.stopChecks()
			continue
		}
		keep := func(container string, k checkKind, wanted bool) {
			if c := newest[place{a.ID, container}]; wanted && c.Phase == converge.Running {
				w.ensureCheck(ctx, group, a, m, c, k)
			} else {
				m.stopCheck(k)
			}
		}
		keep(a.Spec.Main().Name, healthCheck, true)
		keep(a.Spec.Main().Name, readinessCheck, true)
		for _, beside := range a.Spec.Containers[1:] {
			isAwaited := slices.ContainsFunc(a.Spec.Containers, func(c manifest.Container) bool {
				return newest[place{a.ID, c.Name}].Phase == converge.Created &&
					slices.Contains(c.DependsOn, manifest.Dependency{Service: beside.Name, Condition: manifest.Healthy})
			})
			isChecked := isAwaited || a.Spec.IsPod() || converge.RestartsAlone(&a.Spec, beside.Name)
			keep(beside.Name, checkKind{sidecar: beside.Name}, isChecked)
		}
	}
}

// ensureCheck starts a check for an attempt, or restarts it if its spec has changed.
func (w *Worker) ensureCheck(
	ctx context.Context, group *sync.WaitGroup, a *converge.Assignment, m *taskMemory, c converge.Container, k checkKind,
) {
	name := cmp.Or(k.sidecar, a.Spec.Main().Name)
	spec, probe, has := w.checkOf(a, m, name)
	if k == readinessCheck {
		spec, probe, has = readinessOf(a)
	}
	id := taskrun.ContainerID(a.ID, name, a.Spec.Name, c.Attempt)
	image, pid := m.images[name].Config, w.containersByID[id].PID
	var pids []int
	for i := range a.Spec.Containers {
		own := &a.Spec.Containers[i]
		isProbed := own.Name == name || k == readinessCheck && own.Readiness != nil
		if isProbed && converge.RestartsAlone(&a.Spec, own.Name) {
			pids = append(pids, w.containersByID[taskrun.ContainerID(a.ID, own.Name, a.Spec.Name, c.Attempt)].PID)
		}
	}
	if was := m.checks[k]; was != nil {
		if was.attempt == c.Attempt && slices.Equal(was.pids, pids) &&
			reflect.DeepEqual(was.spec, spec) && reflect.DeepEqual(was.probe, probe) {
			return
		}
		was.stop()
	}
	cctx, cancel := context.WithCancel(ctx)
	check := &runningCheck{attempt: c.Attempt, pids: pids, spec: spec, probe: probe, cancel: cancel}
	m.checks[k] = check
	from := state.HealthHealthy
	switch last := a.Last; {
	case !has:
	case isPodLiveness(&a.Spec, a.Spec.Container(name), probe) && a.Spec.Container(name).Startup == nil:
	case k.sidecar != "", k == healthCheck && c.Renewals > 0 && !last.Ready():
		from = state.HealthStarting
	// An adopted task keeps its health until a check changes it.
	case last.Attempt == c.Attempt && (last.Ready() || k == healthCheck && last.Health == state.HealthUnready):
	case last.Attempt == c.Attempt && last.Health == state.HealthUnready:
		from = state.HealthUnhealthy
	case last.Attempt == c.Attempt && last.Health == state.HealthUnhealthy && !a.RestartsUnhealthy():
		from = state.HealthUnhealthy
	default:
		from = state.HealthStarting
	}
	m.recordHealth(k, from, "", false)
	if !has {
		return
	}
	if k == healthCheck {
		m.Timing = spec
	}
	// The check outlives this pass. It must not retain the pass's other assignments, or its view of the state.
	a = new(*a)
	a.MayMigrate = nil
	first := converge.NewStartupCheck(spec, withMonotonicClock(c.Started), from, a.Spec.Update.Deadline.Std())
	var probers []func(context.Context) error
	for i := range a.Spec.Containers {
		own, ownProbe := &a.Spec.Containers[i], probe
		if k == readinessCheck {
			ownProbe = own.Readiness
		}
		if ownProbe != nil && (k == readinessCheck || own.Name == name) {
			probers = append(probers, w.newPodProber(a, own, ownProbe, c.Attempt, withMonotonicClock(c.Started),
				from == state.HealthStarting))
		}
	}
	probeOnce := allOf(probers)
	if probe == nil {
		probeOnce = w.newProber(a, id, spec, nil, image.Shell)
	}
	probeOnce = w.pauses.excuse(cctx, id, first.Spec.Timeout.Std(), probeOnce)
	canProbeEarly := func() bool {
		return probe != nil || isListening(fmt.Sprintf("/proc/%d/net", pid), image.Ports, a.Spec.NetworkMode == "host")
	}
	group.Go(func() {
		w.runCheckLoop(cctx, first, probeOnce, canProbeEarly, func(h state.Health, why string, neverPassed bool) {
			if m := w.memory[a.ID]; m != nil && m.checks[k] == check {
				m.recordHealth(k, h, a.Spec.MaskValues(why), neverPassed)
			}
		})
	})
}

// isPodLiveness reports whether a probe is the liveness probe of a pod's container, which counts as alive until the
// probe fails.
func isPodLiveness(spec *manifest.Service, c *manifest.Container, probe *manifest.Probe) bool {
	return spec.IsPod() && probe == c.Probe && probe != nil
}

// withMonotonicClock returns t with a monotonic reading, so that setting the clock does not affect it. Otherwise a
// start period would end as soon as a machine without a hardware clock learns the time.
func withMonotonicClock(t time.Time) time.Time {
	now := time.Now() // has a monotonic reading, which Add preserves
	return now.Add(t.Sub(now))
}

// readinessStartLimit is the start period of a readiness probe. It is practically unlimited, because rollouts have
// their own deadlines.
const readinessStartLimit = manifest.Duration(1000 * time.Hour)

// readinessOf returns the first readiness probe of a task. The probes of all containers run at its interval, and at
// its start interval until their first success.
func readinessOf(a *converge.Assignment) (spec manifest.Health, probe *manifest.Probe, has bool) {
	for i := range a.Spec.Containers {
		switch c := &a.Spec.Containers[i]; {
		case c.Readiness == nil:
		case probe == nil:
			probe, spec = c.Readiness, withStartup(c.Readiness.Timing, c)
			spec.StartPeriod = max(spec.StartPeriod, readinessStartLimit)
		default:
			spec.Timeout += withStartup(c.Readiness.Timing, c).Timeout
		}
	}
	return spec, probe, probe != nil
}

// withStartup adds the time that a container's startup probe may take to the timing of another probe.
func withStartup(timing manifest.Health, c *manifest.Container) manifest.Health {
	if p := c.Startup; p != nil {
		timing.Timeout += p.Timing.Timeout
		timing.StartPeriod += p.Delay + p.Timing.Interval*manifest.Duration(p.Timing.Retries)
	}
	return timing
}

// checkOf returns the check of a container: the probe of its spec, its health check, or the image's. has is false if
// there is none.
func (w *Worker) checkOf(
	a *converge.Assignment, m *taskMemory, name string,
) (spec manifest.Health, probe *manifest.Probe, has bool) {
	c := &a.Spec.Containers[slices.IndexFunc(a.Spec.Containers, func(c manifest.Container) bool {
		return c.Name == name
	})]
	if probe = cmp.Or(c.Probe, c.Startup); probe != nil {
		return withStartup(probe.Timing.WithDefaults(nil), c), probe, true
	}
	if h := c.Health; h != nil {
		spec = *h
	}
	image := m.images[name].Config.Health
	if spec.Disabled || c.Health == nil && image != nil && image.Disabled {
		return manifest.Health{}, nil, false
	}
	spec = spec.WithDefaults(image)
	if len(spec.Test) == 0 || spec.Test[0] == "NONE" {
		return manifest.Health{}, nil, false
	}
	return spec, nil, true
}

// runCheckLoop repeats a check until ctx is done, and posts changes and failures to the loop.
func (w *Worker) runCheckLoop(ctx context.Context, c converge.Check, probeOnce func(context.Context) error,
	canProbeEarly func() bool, onResult func(h state.Health, why string, neverPassed bool),
) {
	timer := time.NewTimer(time.Until(c.Next))
	defer timer.Stop()
	neverHealthy := c.Health == state.HealthStarting
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		early := c.IsEarly()
		if early && !canProbeEarly() {
			c = c.Result(false, time.Now())
			timer.Reset(time.Until(c.Next))
			continue
		}
		actx, cancel := context.WithTimeout(ctx, c.Spec.Timeout.Std())
		err := probeOnce(actx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, runtime.ErrUnavailable) { // an unavailable runtime is no evidence about the task
			timer.Reset(c.Spec.Interval.Std())
			continue
		}
		was := c.Health
		c = c.Result(err == nil, time.Now())
		neverHealthy = neverHealthy && err != nil
		if c.Health != was || (err != nil && !early) {
			message := ""
			if err != nil {
				message = err.Error()
			}
			neverPassed := neverHealthy && c.Failed >= max(c.Spec.Retries, 1) && !errors.Is(err, runtime.ErrPermanent)
			h := c.Health
			w.post(ctx, func() { onResult(h, message, neverPassed) })
		}
		timer.Reset(max(time.Until(c.Next), 10*time.Millisecond))
	}
}
