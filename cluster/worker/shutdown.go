package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// shutdownDrainLimit bounds a drain command during [StopAll]. The service manager does not wait
// indefinitely, and the databases that stop last need their share of the time.
const shutdownDrainLimit = 30 * time.Second

// stopPlan is what it takes to stop a task gracefully. It is a file among the task's runtime files, so
// that [StopAll] needs neither the agent nor the Raft log.
type stopPlan struct {
	Stack      string            `json:"stack"`
	Service    string            `json:"service"`
	Services   []string          `json:"dependsOn,omitempty"`
	Stacks     []string          `json:"dependsOnStacks,omitempty"`
	StartOrder []string          `json:"startOrder"`
	Signals    map[string]string `json:"signals"` // by container; empty = the image's
	Grace      manifest.Duration `json:"grace"`
	Drain      manifest.Drain    `json:"drain,omitzero"`
	Exclusive  bool              `json:"exclusive,omitzero"`

	PreStop    map[string][]manifest.LifecycleHook `json:"preStop,omitempty"`    // by container
	Delays     map[string]manifest.Duration        `json:"delays,omitempty"`     // by container
	Concurrent []string                            `json:"concurrent,omitempty"` // see concurrentStops
}

func stopPlanFile(runDir, task string) string {
	return filepath.Join(runDir, "tasks", taskrun.FileName(task), "stop.json")
}

// writeStopPlans updates the stop plans of tasks that have containers, including adopted ones.
func (w *Worker) writeStopPlans(view *state.View, assigned map[string]*converge.Assignment) {
	for _, c := range w.containers {
		a, m := assigned[c.Task], w.memoryOf(c.Task)
		if a == nil || a.Desired == state.DesiredStop {
			continue
		}
		var release string
		if st, ok := view.Stacks.Get(a.Stack); ok && st.Value.Applied != nil {
			release = st.Value.Applied.Release
		}
		version := [2]string{a.Task.Spec, release}
		if m.stopPlanVersion == version {
			continue
		}
		m.stopPlanVersion = version
		rel, _ := view.Releases.Get(release)
		if err := writeStopPlan(w.cfg.RunDir, a, rel.Value.Stack.DependsOn); err != nil {
			w.log.Warn("failed to save stop settings; a host shutdown will use defaults", "task", a.ID, "err", err)
		}
	}
}

func writeStopPlan(runDir string, a *converge.Assignment, stacks []string) error {
	plan := stopPlan{
		Stack: a.Stack, Service: a.Service, Stacks: stacks, Signals: map[string]string{},
		Grace: a.Spec.StopGrace, Drain: a.Spec.Drain, Exclusive: a.Spec.Exclusive,
		PreStop: map[string][]manifest.LifecycleHook{}, Delays: map[string]manifest.Duration{},
		Concurrent: taskrun.ConcurrentStops(&a.Spec),
	}
	for _, dep := range a.Spec.DependsOn {
		plan.Services = append(plan.Services, dep.Service)
	}
	for _, c := range a.Spec.StartOrder() {
		plan.StartOrder = append(plan.StartOrder, c.Name)
		plan.Signals[c.Name] = c.StopSignal
		plan.Delays[c.Name] = c.StopDelay
		if len(manifest.Placeholders(string(manifest.Canonical(c.PreStop)))) == 0 { // only the agent can unseal them
			plan.PreStop[c.Name] = c.PreStop
		}
	}
	file := stopPlanFile(runDir, a.ID)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, manifest.Canonical(plan), 0o600) // no fsync: the file is void after a reboot
}

// readStopPlan returns a task's plan, or Compose's defaults for a task started by an earlier version.
func readStopPlan(runDir, task string) stopPlan {
	var plan stopPlan
	if data, err := os.ReadFile(stopPlanFile(runDir, task)); err != nil || json.Unmarshal(data, &plan) != nil {
		return stopPlan{Grace: manifest.DefaultStopGrace}
	}
	return plan
}

func (p *stopPlan) dependsOn(other *stopPlan) bool {
	if p.Stack == other.Stack {
		return slices.Contains(p.Services, other.Service)
	}
	return slices.Contains(p.Stacks, other.Stack)
}

// stopCallLimit bounds the runtime calls of [StopAll], in addition to any grace period.
const stopCallLimit = time.Minute

// stoppingTask is a running task during [StopAll].
type stoppingTask struct {
	plan       stopPlan
	containers []runtime.Container
	visited    bool
	stopped    chan struct{} // nil until the stop is scheduled
	err        error
}

// StopAll gracefully stops every running task on the node. A task stops after the tasks that depend on
// it; unrelated tasks stop concurrently. No worker may be running. The next one restarts the tasks as
// after a reboot, whatever their restart policies and exit codes.
func StopAll(ctx context.Context, rt runtime.Stopper, runDir string) error {
	listCtx, cancel := context.WithTimeout(ctx, stopCallLimit)
	defer cancel()
	all, err := rt.List(listCtx)
	if err != nil {
		return err
	}
	tasks := map[string]*stoppingTask{}
	for _, c := range all {
		if c.Phase != runtime.Running && c.Phase != runtime.Paused {
			continue
		}
		id := c.Labels[taskrun.LabelTask]
		if tasks[id] == nil {
			tasks[id] = &stoppingTask{plan: readStopPlan(runDir, id)}
		}
		tasks[id].containers = append(tasks[id].containers, c)
	}
	for _, t := range tasks {
		t.schedule(ctx, rt, tasks)
	}
	var errs []error
	for _, t := range tasks {
		<-t.stopped
		errs = append(errs, t.err)
	}
	return errors.Join(errs...)
}

// schedule starts a goroutine that stops the task after its dependents. It waits only for tasks that
// are already scheduled, which breaks cycles between tasks of different revisions.
func (t *stoppingTask) schedule(ctx context.Context, rt runtime.Stopper, tasks map[string]*stoppingTask) {
	if t.visited {
		return
	}
	t.visited = true
	var dependents []chan struct{}
	for _, other := range tasks {
		// An exclusive task cannot wait: without the agent its lease expires, and the keeper kills it.
		if t.plan.Exclusive || !other.plan.dependsOn(&t.plan) {
			continue
		}
		if other.schedule(ctx, rt, tasks); other.stopped != nil {
			dependents = append(dependents, other.stopped)
		}
	}
	t.stopped = make(chan struct{})
	go func() {
		defer close(t.stopped)
		for _, stopped := range dependents {
			<-stopped
		}
		t.err = t.stop(ctx, rt)
	}()
}

// stop runs the drain command and stops the containers.
func (t *stoppingTask) stop(ctx context.Context, rt runtime.Stopper) error {
	grace, drain := t.plan.Grace.Std(), t.plan.Drain
	ctx, cancel := context.WithTimeout(ctx, shutdownDrainLimit+time.Duration(2*len(t.containers))*grace+stopCallLimit)
	defer cancel()
	for _, c := range t.containers {
		if len(drain.Command) > 0 && c.Labels[taskrun.LabelContainer] == t.plan.Service {
			limit := min(cmp.Or(drain.Deadline.Std(), shutdownDrainLimit), shutdownDrainLimit)
			_, _ = rt.Exec(ctx, c.ID, runtime.ExecRequest{Command: drain.Command, Timeout: limit, Once: "drain"}) // best effort
		}
	}
	position := func(c runtime.Container) int {
		return slices.Index(t.plan.StartOrder, c.Labels[taskrun.LabelContainer])
	}
	t.containers = slices.Clone(t.containers)
	slices.SortFunc(t.containers, func(a, b runtime.Container) int { return position(b) - position(a) })
	var all []taskrun.ContainerStop
	for _, c := range t.containers {
		container := c.Labels[taskrun.LabelContainer]
		signal := t.plan.Signals[container]
		if signal == "" {
			name, _, _ := strings.Cut(c.Image, "@")
			img, _ := rt.Local(ctx, name+"@"+c.Digest, "") // without the image, the runtime sends SIGTERM
			signal = img.Config.StopSignal
		}
		hooks := taskrun.HookRun{Exec: rt.Exec, Kind: "pre_stop", Container: c.ID, Limit: grace}
		all = append(all, taskrun.ContainerStop{
			Name: container,
			Hook: func() {
				_ = hooks.Run(ctx, t.plan.PreStop[container]) // best effort
				_ = ctxtime.Sleep(ctx, t.plan.Delays[container].Std())
			},
			Stop: func(left time.Duration) error {
				if err := rt.Stop(ctx, c.ID, signal, left); err != nil {
					return err
				}
				return rt.DiscardExit(ctx, c.ID)
			},
		})
	}
	return taskrun.StopInOrder(all, t.plan.Concurrent, grace)
}
