package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxProbeBody bounds what is read of a probe's answer or a check's output.
const maxProbeBody = 4096

// slowStartHint follows the error of a check that has used up its retries without ever passing.
const slowStartHint = "; it has never passed: fix the check, or raise start_period and progressDeadline"

// checking is a check that runs for one attempt of a task.
type checking struct {
	attempt int
	spec    manifest.Health
	probe   *manifest.Probe
	cancel  context.CancelFunc
}

func (c *checking) stop() { c.cancel() }

// kind is what a check is about.
type kind struct {
	requests bool   // the readiness probe: what fails it gets no requests; else the health check: what fails it is restarted
	beside   string // the container, if not the main one
}

var alive, takes = kind{}, kind{requests: true}

// stopChecks ends all checks of a task.
func (m *memory) stopChecks() {
	for k := range m.check {
		m.stopCheck(k)
	}
}

func (m *memory) stopCheck(k kind) {
	if c := m.check[k]; c != nil {
		c.stop()
		delete(m.check, k)
	}
}

// learn takes in what a check says.
func (m *memory) learn(k kind, h state.Health, why string) {
	switch {
	case k == takes:
		m.Takes, m.TakeWhy = h, why
	case k == alive:
		m.Health, m.Why = h, why
	default:
		beside := map[string]state.Health{k.beside: h} // a new one: converge may hold the old
		for name, other := range m.Beside {
			if name != k.beside {
				beside[name] = other
			}
		}
		m.Beside = beside
		if why != "" {
			m.Why = why
		}
	}
}

// checks begins the checks of attempts that run, and ends those of attempts that don't. A task without a health check is healthy because it runs.
func (w *Worker) checks(ctx context.Context, group *sync.WaitGroup, assigned []converge.Assignment) {
	type place struct{ task, container string }
	newest := make(map[place]converge.Container, len(w.containers))
	for _, c := range w.containers { // ordered by attempt
		newest[place{c.Task, c.Name}] = c
	}
	for i := range assigned {
		a := &assigned[i]
		m := w.remember(a.ID)
		if a.Desired != state.DesiredRun {
			m.stopChecks()
			continue
		}
		keep := func(container string, k kind, wanted bool) {
			if c := newest[place{a.ID, container}]; wanted && c.Phase == converge.Running {
				w.keepCheck(ctx, group, a, m, c, k)
			} else {
				m.stopCheck(k)
			}
		}
		keep(a.Spec.Main().Name, alive, true)
		keep(a.Spec.Main().Name, takes, true)
		for _, beside := range a.Spec.Containers[1:] { // only while others wait for it
			keep(beside.Name, kind{beside: beside.Name}, slices.ContainsFunc(a.Spec.Containers, func(c manifest.Container) bool {
				return newest[place{a.ID, c.Name}].Phase == converge.Created &&
					slices.Contains(c.DependsOn, manifest.Dependency{Service: beside.Name, Condition: manifest.Healthy})
			}))
		}
	}
}

// keepCheck has the check of a kind run for an attempt, as its spec says now.
func (w *Worker) keepCheck(ctx context.Context, group *sync.WaitGroup, a *converge.Assignment, m *memory, c converge.Container, k kind) {
	name := cmp.Or(k.beside, a.Spec.Main().Name)
	spec, probe, has := w.checkOf(a, m, name)
	if k == takes {
		spec, probe, has = readinessOf(a)
	}
	if was := m.check[k]; was != nil {
		if was.attempt == c.Attempt && reflect.DeepEqual(was.spec, spec) && reflect.DeepEqual(was.probe, probe) {
			return
		}
		was.stop()
	}
	cctx, cancel := context.WithCancel(ctx)
	check := &checking{attempt: c.Attempt, spec: spec, probe: probe, cancel: cancel}
	m.check[k] = check
	from := state.HealthHealthy
	switch last := a.Last; {
	case !has:
	case last.Attempt == c.Attempt && (last.Ready() || k == alive && last.Health == state.HealthUnready): // an adopted task stays what it was until a check says otherwise
	case last.Attempt == c.Attempt && last.Health == state.HealthUnready:
		from = state.HealthUnhealthy
	case last.Attempt == c.Attempt && last.Health == state.HealthUnhealthy && !converge.RestartsUnhealthy(&a.Spec):
		from = state.HealthUnhealthy
	default:
		from = state.HealthStarting
	}
	m.learn(k, from, "")
	if !has {
		return
	}
	id := containerID(a.ID, name, a.Spec.Name, c.Attempt)
	first := converge.NewStartupCheck(spec, steady(c.Started), from, a.Spec.Update.Deadline.Std())
	image, pid := m.images[name].Config, w.runtime[id].PID
	ask := w.asker(a, id, spec, probe, image.Shell)
	canProbeEarly := func() bool {
		return probe != nil || isListening(fmt.Sprintf("/proc/%d/net", pid), image.Ports, a.Spec.NetworkMode == "host")
	}
	group.Go(func() {
		w.check(cctx, first, ask, canProbeEarly, func(h state.Health, why string) {
			if m := w.memory[a.ID]; m != nil && m.check[k] == check {
				m.learn(k, h, a.Spec.MaskValues(why))
			}
		})
	})
}

// steady is a time as the clock tells it now, and goes on to tell it when somebody sets it: else a start period would be over as soon as a machine without a clock of its
// own learns the time.
func steady(t time.Time) time.Time {
	now := time.Now() // with the reading of the monotonic clock, which goes by then
	return now.Add(t.Sub(now))
}

// startLimit is how long a task may take until it is ready first, as far as its readiness probe goes: rollouts have their own deadlines.
const startLimit = manifest.Duration(1000 * time.Hour)

// readinessOf is the readiness probe of a task. Until the first success it is asked at the pace of a start.
func readinessOf(a *converge.Assignment) (spec manifest.Health, probe *manifest.Probe, has bool) {
	probe = a.Spec.Main().Readiness
	if probe == nil {
		return manifest.Health{}, nil, false
	}
	spec = probe.Timing
	spec.StartPeriod = max(spec.StartPeriod, startLimit)
	return spec, probe, true
}

// checkOf is the check of a container: the probe of its spec, its health check, or the image's. has is false when there is none.
func (w *Worker) checkOf(a *converge.Assignment, m *memory, name string) (spec manifest.Health, probe *manifest.Probe, has bool) {
	c := &a.Spec.Containers[slices.IndexFunc(a.Spec.Containers, func(c manifest.Container) bool { return c.Name == name })]
	if c.Probe != nil {
		return c.Probe.Timing, c.Probe, true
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

// check asks again and again until ctx ends, and has the loop learn of changes and failures.
func (w *Worker) check(ctx context.Context, c converge.Check, ask func(context.Context) error,
	canProbeEarly func() bool, learn func(state.Health, string),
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
		err := ask(actx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, ErrUnavailable) { // the runtime could not be asked: that says nothing of the task
			timer.Reset(c.Spec.Interval.Std())
			continue
		}
		was := c.Health
		c = c.Result(err == nil, time.Now())
		neverHealthy = neverHealthy && err != nil
		if c.Health != was || (err != nil && !early) {
			said := ""
			if err != nil {
				said = err.Error()
			}
			if neverHealthy && c.Failed >= max(c.Spec.Retries, 1) && !errors.Is(err, ErrPermanent) {
				said += slowStartHint
			}
			h := c.Health
			w.post(ctx, func() { learn(h, said) })
		}
		timer.Reset(max(time.Until(c.Next), 10*time.Millisecond))
	}
}

// asker makes the function that asks once.
func (w *Worker) asker(a *converge.Assignment, id string, spec manifest.Health, probe *manifest.Probe,
	shell []string,
) func(context.Context) error {
	if probe == nil {
		command := spec.Test[1:]
		if spec.Test[0] == "CMD-SHELL" {
			if len(shell) == 0 {
				shell = []string{"/bin/sh", "-c"}
			}
			command = slices.Concat(shell, command)
		}
		return func(ctx context.Context) error { return w.checkExec(ctx, a, id, command, spec.Timeout.Std()) }
	}
	host := "127.0.0.1"
	if addr := probeAddr(a); addr.IsValid() {
		host = addr.String()
	}
	at := net.JoinHostPort(host, fmt.Sprint(probe.Port))
	if probe.HTTP == "" {
		return func(ctx context.Context) error { return probeTCP(ctx, at) }
	}
	return func(ctx context.Context) error { return probeHTTP(ctx, "http://"+at+probe.HTTP) }
}

func probeAddr(a *converge.Assignment) netip.Addr {
	for _, at := range a.Spec.Networks {
		if addr, err := netip.ParseAddr(a.Addrs[at.Network]); err == nil {
			return addr
		}
	}
	return netip.Addr{}
}

func (w *Worker) checkExec(
	ctx context.Context, a *converge.Assignment, id string, command []string, timeout time.Duration,
) error {
	var out tail
	code, err := w.execSealed(ctx, a, id, ExecRequest{Command: command, Stdout: &out, Stderr: &out, Timeout: timeout})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the health check timed out after %s", timeout)
	case errors.Is(err, ErrPermanent):
		return fmt.Errorf("%w; fix `healthcheck:`, or turn it off with `healthcheck: {disable: true}`", err)
	case err != nil:
		return err
	case code != 0:
		return fmt.Errorf("the health check exited with %d%s", code, out.said())
	}
	return nil
}

// tail keeps the end of what a check prints.
type tail struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - maxProbeBody; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

// said is the last line of the output, for a reason.
func (t *tail) said() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := bytes.TrimSpace(t.buf)
	if i := bytes.LastIndexByte(b, '\n'); i >= 0 {
		b = b[i+1:]
	}
	if len(b) == 0 {
		return ""
	}
	return ": " + strings.ToValidUTF8(string(b[:min(len(b), 200)]), "?")
}

func probeTCP(ctx context.Context, at string) error {
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", at)
	if err != nil {
		return err
	}
	return c.Close()
}

// probeClient follows no redirect and keeps no connection: each probe is one new request.
var probeClient = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, Proxy: nil},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func probeHTTP(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := probeClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProbeBody))
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("GET %s: status %s", url, resp.Status)
	}
	return nil
}
