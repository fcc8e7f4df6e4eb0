package processwatch

import (
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/tasks/processwatch/execs"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// originWait is how long an event waits for the runtime to name the process that the agent has just started.
	originWait     = 5 * time.Second
	maxWaiting     = 4096
	runtimeTimeout = 5 * time.Second
	// A container's program is reported once in repeatAfter, and a container has at most maxReports events in that time.
	repeatAfter = 10 * time.Minute
	maxReports  = 20
	maxCommand  = 400 // characters
	// initProgram is the agent's own first process for `init: true`.
	initProgram = "/sbin/gitops-init"
)

var taskCgroup = regexp.MustCompile(`\.\d|-[0-9a-f]{16}$`)

// container is what is known about a watched container.
type container struct {
	runtime.Container
	name     string
	task     state.Task
	spec     *manifest.Service // nil if it has no task, as in a restore rehearsal
	lookedUp time.Time
	isKilled bool
}

type pendingEvent struct {
	execs.Event
	at time.Time
}

func (a *agent) judgeAll(ctx context.Context, events []execs.Event, now time.Time) {
	all := a.waiting
	a.waiting = nil
	for _, e := range events {
		all = append(all, pendingEvent{e, now})
	}
	for _, e := range all {
		isLast := now.Sub(e.at) >= originWait
		switch {
		case a.judge(ctx, e, isLast):
		case isLast, len(a.waiting) >= maxWaiting:
			a.countLost(1)
		default:
			a.waiting = append(a.waiting, e)
		}
	}
}

// lookUp returns a container as it was at a time or later, or nil if the runtime does not know it.
func (a *agent) lookUp(ctx context.Context, id string, since time.Time) *container {
	c, isKnown := a.containers[id]
	if !isKnown || c.lookedUp.Before(since) {
		ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
		defer cancel()
		if found, task, name, err := a.Worker.Identify(ctx, id); err == nil || !isKnown {
			c = &container{Container: found, name: name}
			v := a.View()
			if t := v.Tasks.Ref(task); t != nil && v.Specs.Ref(t.Value.Spec) != nil {
				c.task, c.spec = t.Value, &v.Specs.Ref(t.Value.Spec).Value.Service
			}
		}
		c.lookedUp, a.containers[id] = time.Now(), c
	}
	if c.ID == "" {
		return nil
	}
	return c
}

// judge handles an event, and reports false if it cannot be attributed yet.
func (a *agent) judge(ctx context.Context, e pendingEvent, isLast bool) bool {
	args := e.Arguments()
	// The ID of a task's container has a dot or a hash after a dash. Builds have other cgroups here.
	if isRuntimeInit(e.Event, args, nil) || !taskCgroup.MatchString(e.Cgroup) {
		return true
	}
	c := a.lookUp(ctx, e.Cgroup, time.Time{})
	if c == nil || a.originOf(c, e.Event) == "" {
		// A joined service restarts under the same ID, and a stack can be removed and deployed again.
		if c = a.lookUp(ctx, e.Cgroup, e.at); c == nil {
			return false
		}
	}
	key := state.ServiceKey(c.task.Stack, c.name)
	rule, ok := a.rules[key]
	if !ok {
		key = c.task.Key()
		rule, ok = a.rules[key]
	}
	if !ok || c.spec == nil || c.isOwnInit(e.Event) || isRuntimeInit(e.Event, args, c.spec) || rule.Allows(e.Program) {
		return true
	}
	origin := a.originOf(c, e.Event)
	switch {
	case origin != "":
	case !isLast:
		return false
	case c.Phase == runtime.Exited: // its PID is no longer known
		origin = runtime.OriginTask
	default:
		origin = runtime.OriginUnknown
	}
	switch {
	case origin == runtime.OriginHealthCheck, origin == runtime.OriginHook:
	case rule.Action != policy.ProgramsLearn:
		a.report(ctx, c, e.Event, origin, rule.Action == policy.ProgramsStop && origin == runtime.OriginTask)
	case origin == runtime.OriginTask && len(a.learned[key]) < maxLearned:
		program := strings.ToValidUTF8(a.Worker.MaskCommand(c.spec, path.Clean(e.Program)), "")
		if !slices.Contains(a.learned[key], program) {
			a.learned[key] = append(a.learned[key], program)
		}
	}
	return true
}

// isOwnInit recognizes the agent's first process for `init: true`, also in a container that has exited and so has no PID.
func (c *container) isOwnInit(e execs.Event) bool {
	k := c.spec.Container(c.name)
	isFirst := len(e.Ancestors) > 0 && e.Ancestors[0] == c.PID
	return e.Program == initProgram && (isFirst || c.Phase == runtime.Exited && k != nil && k.Init)
}

// runtimeProgram matches the names under which runc starts itself, or the sealed copy of itself that 1.1 makes.
var runtimeProgram = regexp.MustCompile(`^(/proc/self/exe|(/proc/self|/dev)/fd/\d+)$`)

// isRuntimeInit recognizes the first stage of runc, which can be in the container's cgroup before it enters the
// namespaces. Any process can choose its name and arguments, so it must also be in a namespace of the host that the
// task's processes are not in. spec is nil if the task is not known yet.
func isRuntimeInit(e execs.Event, args []string, spec *manifest.Service) bool {
	hasOwnPIDs := spec != nil && spec.PID != "host" && !slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return c.PIDFrom != manifest.ContainerRef{}
	})
	isOutside := e.IsHostPID && (e.IsHostMounts || hasOwnPIDs)
	return isOutside && runtimeProgram.MatchString(e.Program) && len(args) == 2 && args[1] == "init"
}

// originOf finds the nearest ancestor that is the container's first process or a command of the agent. It returns ""
// if there is none.
func (a *agent) originOf(c *container, e execs.Event) runtime.Origin {
	if converge.IsOneOff(&c.task) { // its first process is the operator's command
		return runtime.OriginOperator
	}
	for _, pid := range e.Ancestors {
		if pid == c.PID {
			return runtime.OriginTask
		}
		if origin := a.cfg.ExecOrigin(c.ID, pid); origin != "" {
			return origin
		}
	}
	if e.IsDeep {
		return runtime.OriginTask
	}
	return ""
}

// report raises the event for a program that is not listed, after killing the container if stop is set.
func (a *agent) report(ctx context.Context, c *container, e execs.Event, origin runtime.Origin, stop bool) {
	mask := func(text string) string { return printable(a.Worker.MaskCommand(c.spec, text)) }
	outcome := ""
	if stop && !c.isKilled {
		a.kills.add(c.ID, fmt.Sprintf("%.*s", maxCommand, mask(e.Program))) // before the worker can see the exit
		limited, cancel := context.WithTimeout(ctx, runtimeTimeout)
		err := a.Worker.Signal(limited, c.ID, "SIGKILL")
		cancel()
		outcome, c.isKilled = "; the container was killed", err == nil
		if err != nil {
			outcome = "; the container could not be killed: " + err.Error()
		}
	}
	isKill := outcome != "" && c.isKilled // is always reported
	key := strings.Join([]string{c.ID, string(origin), e.Program}, "\x00")
	if _, isRepeat := a.reported[key]; isRepeat && !isKill {
		return
	}
	count := 0
	for other := range a.reported {
		if strings.HasPrefix(other, c.ID+"\x00") {
			count++
		}
	}
	if count >= maxReports && !isKill {
		a.countLost(1)
		return
	}
	a.reported[key] = time.Now()
	reason := state.Reason{ID: catalog.ProcessUnlisted}
	if origin == runtime.OriginOperator {
		reason.ID = ReasonExec
	}
	process := &state.EventProcess{
		User: e.UID, Image: c.Image, Severity: string(api.SeverityWarning),
		Command: fmt.Sprintf("%.*s", maxCommand, mask(strings.Join(e.Arguments(), " "))),
	}
	if stop {
		process.Severity = string(api.SeverityError)
	}
	reason.Message = fmt.Sprintf("%s ran %s as user %d in image %s (%.19s)%s: %s", origin, mask(e.Program), e.UID,
		c.Image, c.Digest, outcome, process.Command)
	a.Worker.RecordEvent(ctx, state.Event{
		Kind: api.EventSecurity, Stack: c.task.Stack, Service: c.task.Service, Task: c.task.ID,
		Revision: c.task.Revision, Reason: reason, Process: process,
	})
}

// printable replaces the control characters in a container's text.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}

func (a *agent) forgetOld(now time.Time) {
	maps.DeleteFunc(a.reported, func(_ string, at time.Time) bool { return now.Sub(at) > repeatAfter })
	maps.DeleteFunc(a.containers, func(_ string, c *container) bool { return now.Sub(c.lookedUp) > repeatAfter })
}
