package worker

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// taskMemory is converge's memory of a task, with its running checks.
type taskMemory struct {
	converge.Memory
	gate        state.Reason // of the last pass
	isSuccessor bool         // the node runs it without a further log entry

	checks    map[checkKind]*runningCheck
	images    map[string]runtime.Image
	sources   map[string]taskrun.Sources // by container name
	sockets   *socketWatch               // nil unless the task runs and its sockets are reported
	keeps     *state.Traffic             // nil until the task stops
	renewal   renewalWait
	imageGens map[string]int // the [state.Renewal.Gen] of each of the images
	ended     int            // newest attempt whose exit is in Ends
	// troubledSpec is the spec for which a joined service could not be replaced, if that is the trouble.
	troubledSpec string
	// joinedOOM is when a joined service last ran out of memory.
	joinedOOM time.Time
	// hookWarning is the failure of a post_start hook that did not end the attempt.
	hookWarning state.Reason

	preparing       *preparation // nil unless a pull or create is in progress
	stopPlanVersion [2]string    // spec and release of the stop plan on disk
	maintainedSpec  string       // see Worker.maintain
	credentials     uint64       // see state.Report.Credentials
	hostNames       *string      // service names in /etc/hosts of a host-network task; nil until computed
}

// memoryOf returns the memory of a task, creating it if needed.
func (w *Worker) memoryOf(task string) *taskMemory {
	m := w.memory[task]
	if m == nil {
		m = &taskMemory{images: map[string]runtime.Image{}, checks: map[checkKind]*runningCheck{}}
		m.sources, m.imageGens = map[string]taskrun.Sources{}, map[string]int{}
		w.memory[task] = m
	}
	return m
}

// forgetUnassigned drops the memory of tasks that are no longer assigned.
func (w *Worker) forgetUnassigned(assigned map[string]*converge.Assignment) {
	for id, m := range w.memory {
		if assigned[id] == nil && !m.Busy && !m.Network { // kept until the task is reaped
			m.stopChecks()
			m.stopSocketWatch()
			delete(w.memory, id)
			w.health.forget(id)
		}
	}
}

// recordExits records when attempts exited, for restart policies with a window.
func (w *Worker) recordExits(assigned map[string]*converge.Assignment) {
	for _, c := range w.containers {
		m, a := w.memoryOf(c.Task), assigned[c.Task]
		if a != nil && converge.RestartsAlone(&a.Spec, c.Name) {
			if c.OOM && c.Exited.After(m.joinedOOM) {
				m.joinedOOM = c.Exited
				w.health.countOOMKills(c.Task, 1)
			}
		} else if a != nil && c.Attempt > m.ended && c.Ends(&a.Spec) {
			m.ended, m.Ends = c.Attempt, append(m.Ends, c.Exited)
			if c.OOM {
				w.health.countOOMKills(c.Task, 1)
			}
			m.NoteExit(c)
		}
	}
}

// adoptImages reads the health checks and stop signals of the images of adopted containers.
func (w *Worker) adoptImages(ctx context.Context, assigned map[string]*converge.Assignment) {
	for _, c := range w.containers {
		a, m := assigned[c.Task], w.memoryOf(c.Task)
		if _, known := m.images[c.Name]; known || a == nil || c.Digest == "" {
			continue
		}
		at := slices.IndexFunc(a.Spec.Containers, func(s manifest.Container) bool { return s.Name == c.Name })
		if at < 0 {
			continue
		}
		ref, _, _ := strings.Cut(a.Spec.Containers[at].Image, "@")
		m.imageGens[c.Name] = c.Gen
		img, err := w.cfg.Images.Local(ctx, ref+"@"+c.Digest, a.Spec.Containers[at].Platform)
		if err != nil && !errors.Is(err, runtime.ErrNotFound) {
			continue // retried in the next pass
		}
		m.images[c.Name] = img
	}
}
