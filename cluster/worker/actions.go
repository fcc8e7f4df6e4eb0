package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons that actions give when they fail.
const (
	ReasonImageMissing = "image.missing"
	ReasonImageDenied  = "image.denied"
	ReasonRegistry     = "image.registry"
	ReasonImage        = "image.failed"
	ReasonPortTaken    = "port.taken"
	ReasonCreate       = "task.create"
	ReasonStart        = "task.start"
	ReasonStop         = "task.stop"
	ReasonDisk         = "disk.full"
	ReasonVolume       = "volume.missing"
	ReasonLink         = "volume.link"
	ReasonUndrained    = "task.undrained"
)

// Draining waits at most this long for a task's connections before it is told to stop; its stop_grace_period comes after that.
const (
	drainMax   = 5 * time.Second
	drainFirst = 50 * time.Millisecond  // before the first look; each pause is twice the one before it, since many tasks may drain at once
	drainPause = 400 * time.Millisecond // the longest
)

// job is an action with all that it needs, so that its goroutine touches nothing of the loop's.
type job struct {
	*Worker
	action converge.Action
	task   converge.Assignment
	stack  manifest.Stack
	source string
	policy string
	node   state.Node // this one's record
	images map[string]Image
	digest map[string]string // known digests by container
	nets   map[string]network.Network
	refuse map[string]error // networks that could not be made, with the reason
	secret func(manifest.SecretUse) (state.Secret, bool)
	ports  []network.Port // host ports of the service that are not published yet
	found  []state.Volume // of the images of its containers
}

// outcome is what an action leaves in the memory of its task.
type outcome struct {
	err       error
	images    map[string]Image
	undrained error // the task was stopped, and its drain command does not say that its work was done
}

// act starts an action of a task, unless one is under way.
func (w *Worker) act(ctx context.Context, group *sync.WaitGroup, view *state.View, a *converge.Assignment, action converge.Action) {
	m := w.remember(action.Task)
	if m.Busy || action.Verb == converge.Create && w.emptying(view, action.Task) {
		return
	}
	m.Busy = true
	j := job{Worker: w, action: action, images: maps.Clone(m.images), nets: maps.Clone(w.networks), refuse: w.refused}
	if a != nil {
		j.task = *a
		j.digest = w.last[a.ID].Images
		if st, ok := view.Stacks.Get(a.Stack); ok {
			j.source, j.policy = st.Value.Source, st.Value.Wanted.Verdict.Policy
			if st.Value.Applied != nil {
				j.stack = view.ReleaseOf(&st.Value, a.Service, a.Task.Spec).Stack
			}
		}
		e, _ := view.Nodes.Get(w.cfg.Node)
		j.node = e.Value
		j.secret = func(s manifest.SecretUse) (state.Secret, bool) {
			_, e, ok := view.SecretOf(s)
			if newest, _ := view.Secrets.Get(s.Secret); e.Value.Keys[w.cfg.Node] == nil && newest.Value.Keys[w.cfg.Node] != nil { // a leader of an older build knows of no other
				return newest.Value, true
			}
			return e.Value, ok
		}
		j.ports = w.newPorts(view, a)
	}
	if action.Verb == converge.Kill {
		m.Unwell(action.Attempt, &j.task.Spec)
	}
	touched := slices.Clone(action.Containers)
	for _, c := range j.task.Spec.Containers {
		touched = append(touched, containerID(j.task.ID, c.Name, j.task.Spec.Name, action.Attempt))
	}
	actionCtx := ctx
	if action.Verb == converge.Pull || action.Verb == converge.Create {
		actionCtx, m.preparing = newPreparation(ctx, w.last[action.Task].Reason)
	}
	group.Go(func() {
		out := j.perform(actionCtx)
		out.err = w.maskError(&j.task, out.err)
		if actionCtx.Err() != nil {
			out.err = nil // a canceled action is not a failure of the task
		}
		if ctx.Err() != nil {
			return
		}
		w.post(ctx, func() {
			w.performed(action, &j.task.Spec, m, out)
			if t := &j.task; out.undrained != nil {
				w.untold = append(w.untold, state.Event{Kind: converge.EventTrouble, Stack: t.Stack, Service: t.Service, Task: t.ID, Revision: t.Revision,
					Reason: state.Reason{ID: ReasonUndrained, Message: "was stopped before draining finished: " + t.Spec.MaskValues(out.undrained.Error())}})
			}
			w.note(j.found)
			w.touch(touched...)
		})
	})
}

// performed takes in how an action went.
func (w *Worker) performed(a converge.Action, spec *manifest.Service, m *memory, out outcome) {
	m.Busy = false
	if m.preparing != nil {
		m.preparing.cancel()
		m.preparing = nil
	}
	for name, img := range out.images {
		m.images[name] = img
		if m.Images == nil {
			m.Images = map[string]string{}
		}
		m.Images = maps.Clone(m.Images)
		m.Images[name] = img.Digest
	}
	switch a.Verb {
	case converge.Create:
		m.Network = true
		m.Health, m.Beside, m.Why, m.Takes, m.TakeWhy = state.HealthUnknown, nil, "", state.HealthUnknown, ""
	case converge.Remove, converge.Reap:
		m.Network = out.err != nil
	}
	if out.err == nil {
		m.Trouble = nil
		return
	}
	t := classify(a.Verb, out.err)
	t.Reason.Message = spec.MaskValues(t.Reason.Message)
	if m.Trouble != nil {
		t.Count = m.Trouble.Count
	}
	t.Count++
	t.At = time.Now()
	m.Trouble = &t
	w.log.Warn("task action failed", "task", a.Task, "action", string(a.Verb), "err", t.Reason.Message)
}

// classify turns an action's error into what converge and people need to know of it.
func classify(v converge.Verb, err error) converge.Trouble {
	t := converge.Trouble{Reason: state.Reason{Message: err.Error()}, Permanent: errors.Is(err, ErrPermanent)}
	// A runtime that does not answer in time says nothing of the task.
	answered := !errors.Is(err, ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded)
	var told *toldError
	switch {
	case errors.As(err, &told):
		t.Reason.ID, t.Fault = told.id, told.fault
	case errors.Is(err, errNoSpace):
		t.Reason.ID = ReasonDisk
	case errors.Is(err, ErrImageMissing) || v == converge.Pull && errors.Is(err, ErrNotFound):
		t.Reason.ID, t.Fault = ReasonImageMissing, true
	case errors.Is(err, ErrImageDenied):
		t.Reason.ID, t.Fault = ReasonImageDenied, true
	case v == converge.Pull && errors.Is(err, ErrUnavailable):
		t.Reason.ID = ReasonRegistry
	case v == converge.Pull:
		t.Reason.ID, t.Fault = ReasonImage, t.Permanent
	case v == converge.Start:
		t.Reason.ID, t.Fault = ReasonStart, answered
	case v == converge.Remove || v == converge.Kill || v == converge.Stop:
		t.Reason.ID = ReasonStop
	default:
		t.Reason.ID, t.Fault = ReasonCreate, answered
	}
	return t
}

// toldError is an error that knows its reason's id.
type toldError struct {
	id    string
	fault bool
	err   error
}

func (e *toldError) Error() string { return e.err.Error() }
func (e *toldError) Unwrap() error { return e.err }

func (j *job) perform(ctx context.Context) outcome {
	switch j.action.Verb {
	case converge.Pull:
		return j.pull(ctx)
	case converge.Create:
		return j.create(ctx)
	case converge.Start:
		return outcome{err: j.start(ctx)}
	case converge.Kill, converge.Stop:
		return outcome{err: j.stopContainers(ctx, j.action.Containers)}
	case converge.Remove:
		j.drainProxies(ctx)
		if !j.drainBalanced(ctx) {
			j.drain(ctx)
		}
		undrained := j.finishWork(ctx)
		if ctx.Err() != nil { // the agent ends, and the task's work goes on
			return outcome{err: ctx.Err()}
		}
		return outcome{err: j.remove(ctx), undrained: undrained}
	case verbMaintain:
		return outcome{err: j.maintainContainers(ctx)}
	case converge.Limit:
		return outcome{err: j.limit(ctx)}
	case converge.Resume:
		return outcome{err: j.each(j.action.Containers, func(id string) error { return j.cfg.Inspector.Resume(ctx, id) })}
	case converge.Reap:
		return outcome{err: j.reap(ctx)}
	}
	return outcome{err: fmt.Errorf("unknown action %s", j.action.Verb)}
}

func (j *job) each(ids []string, f func(string) error) error {
	var errs []error
	for _, id := range ids {
		errs = append(errs, f(id))
	}
	return errors.Join(errs...)
}

// create makes all containers of the next attempt.
func (j *job) create(ctx context.Context) (out outcome) {
	t := &j.task
	if err := j.each(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		out.err = fmt.Errorf("remove the previous attempt: %w", err)
		return out
	}
	var gateways []netip.Addr
	for _, n := range j.nets {
		gateways = append(gateways, n.Gateway)
	}
	if taken := network.PortsTaken(ctx, j.ports, gateways); len(taken) > 0 {
		out.err = &toldError{ReasonPortTaken, true, fmt.Errorf(
			"port %s is in use by another program on this node (%s); stop that program or publish a different port",
			taken[0].Port, taken[0].Reason)}
		return out
	}
	ns, err := j.attach(ctx)
	if err != nil {
		out.err = fmt.Errorf("attach networks: %w", err)
		return out
	}
	_ = os.RemoveAll(j.hookDir()) // of the previous attempt
	for _, c := range t.Spec.CreateOrder() {
		img := j.images[c.Name]
		if img.Digest == "" {
			if img, err = j.image(ctx, c); err != nil {
				out.err = fmt.Errorf("image %s: %w", c.Image, err)
				return out
			}
			if out.images == nil {
				out.images = map[string]Image{}
			}
			out.images[c.Name] = img
		}
		mounts, err := j.mounts(ctx, c, img)
		if err != nil {
			out.err = err
			return out
		}
		var profile string
		if digest := c.SeccompDigest(); digest != "" {
			beginCall(ctx, ReasonPreparing, "fetching the seccomp profile of %s", c.Name)
			if profile, err = j.cfg.Content.Materialise(ctx, digest, false, false); err != nil {
				out.err = fmt.Errorf("seccomp profile of %s: %w", c.Name, err)
				return out
			}
		}
		id := containerID(t.ID, c.Name, t.Spec.Name, j.action.Attempt)
		own := *c
		own.Env = j.environment(c.Env)
		if out.err = j.reveal(&own); out.err != nil {
			return out
		}
		spec := ContainerSpec{
			ID: id, Image: c.Image, Digest: img.Digest, Spec: own, Mounts: mounts, NetNS: ns, Hostname: j.hostname(), Domain: t.Spec.Domainname,
			PIDMode: t.Spec.PID, IPCMode: t.Spec.IPC, UserNS: t.Spec.UserNS, Sysctls: t.Spec.Sysctls,
			Seccomp: profile, Cgroup: j.cgroup(id), LogDir: j.logDir(t.ID, c.Name),
			Labels: map[string]string{
				labelCluster: j.cfg.Cluster, labelNode: j.cfg.Node, labelTask: t.ID, labelContainer: c.Name, labelSpec: t.Task.Spec,
				labelAttempt: strconv.Itoa(j.action.Attempt), labelStreak: strconv.Itoa(j.action.Streak), labelFailures: strconv.Itoa(j.action.Failures),
				labelSource: j.source, labelRevision: t.Revision.Commit, labelPolicy: j.policy,
			},
		}
		if out.err = j.joinNamespaces(ctx, c, &spec); out.err != nil {
			return out
		}
		if c.InitContainer {
			spec.Labels[labelInit] = "yes"
		}
		if replaceable(&t.Spec, c, img) {
			spec.Stack, spec.Service = t.Stack, t.Service
		}
		beginCall(ctx, ReasonPreparing, "creating container %s%s", c.Name, describeDevices(mounts))
		err = j.cfg.Runtime.Create(ctx, spec)
		if errors.Is(err, ErrNotFound) { // a person removed the image, or the node did for want of room
			if img, err = j.image(ctx, c); err == nil {
				maps.Copy(j.images, out.images)
				j.images[c.Name] = img // an image that was built again has a new digest
				spec.Digest, out.images = img.Digest, j.images
				err = j.cfg.Runtime.Create(ctx, spec)
			}
		}
		if err != nil {
			out.err = fmt.Errorf("create container %s: %w", c.Name, err)
			return out
		}
	}
	return out
}

// replaceable says whether a container leaves nothing behind that another one would miss, and mounts nothing that may hang, as a share of a dead server does.
func replaceable(s *manifest.Service, c *manifest.Container, img Image) bool {
	lasting := slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Kind != manifest.MountTmpfs && m.Kind != manifest.MountContent })
	return !lasting && len(img.Config.Volumes) == 0 && !s.Exclusive
}

func (j *job) hostname() string {
	if h := j.task.Spec.Hostname; h != "" {
		return j.filled(h)
	}
	if j.task.Spec.NetworkMode == "host" {
		h, _ := os.Hostname()
		return h
	}
	return fmt.Sprintf("%s-%d", j.task.Service, j.task.Slot)
}

// attach makes the task's network namespace; "" is the host's.
func (j *job) attach(ctx context.Context) (string, error) {
	t := &j.task
	if t.Spec.NetworkMode == "host" {
		return "", nil
	}
	e := network.Endpoint{Task: t.ID, Sysctls: netSysctls(t.Spec.Sysctls)}
	for i, at := range t.Spec.Networks {
		if t.Spec.NetworkMode == "none" {
			break
		}
		if err := j.refuse[at.Network]; err != nil {
			return "", err // it would only say that the network is not there
		}
		addr, err := netip.ParseAddr(t.Addrs[at.Network])
		if err != nil {
			return "", fmt.Errorf("network %s: the task has no address", at.Network)
		}
		e.Interfaces = append(e.Interfaces, network.Interface{Name: fmt.Sprintf("eth%d", i), Network: at.Network, Address: addr, MAC: at.MAC})
	}
	if err := j.addLANs(e.Interfaces); err != nil {
		return "", err
	}
	return j.cfg.Network.Attach(ctx, e)
}

// start runs the created containers, in order.
func (j *job) start(ctx context.Context) error {
	if j.task.Spec.Exclusive {
		if err := j.guarded(ctx); err != nil {
			return &toldError{converge.ReasonLease, false, fmt.Errorf("acquire exclusive lease: %w", err)}
		}
	}
	for _, c := range j.task.Spec.StartOrder() {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		if !slices.Contains(j.action.Containers, id) {
			continue
		}
		if err := j.cfg.Runtime.Start(ctx, id); err != nil {
			return fmt.Errorf("start container %s: %w", c.Name, err)
		}
		if err := j.postStart(ctx, c, id); err != nil {
			return err
		}
	}
	return nil
}

// stopContainers stops the task's containers, the last started first.
func (j *job) stopContainers(ctx context.Context, ids []string) error {
	var errs []error
	for _, c := range slices.Backward(j.task.Spec.StartOrder()) {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		for _, have := range ids {
			if have != id {
				continue
			}
			j.preStop(ctx, c, id)
			sig := c.StopSignal
			if sig == "" {
				sig = j.images[c.Name].Config.StopSignal
			}
			errs = append(errs, j.cfg.Runtime.Stop(ctx, id, sig, j.task.Spec.StopGrace.Std()))
		}
	}
	return errors.Join(errs...)
}

// remove takes the task down. Names and published ports do not lead to it any more: the loop saw to that before it started this.
func (j *job) remove(ctx context.Context) error {
	if err := j.stopContainers(ctx, j.action.Containers); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	if err := j.each(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if j.task.Spec.NetworkMode != "host" {
		if err := j.cfg.Network.Detach(ctx, j.task.ID); err != nil {
			return fmt.Errorf("detach networks: %w", err)
		}
	}
	return j.removeFiles()
}

// reap removes what is left of a task that is not assigned to this node.
func (j *job) reap(ctx context.Context) error {
	j.task.ID = j.action.Task
	err := j.each(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) })
	if err == nil && j.task.ID != "" {
		err = j.removeFiles()
	}
	return errors.Join(err, j.cfg.Network.Detach(ctx, j.task.ID))
}

func (j *job) removeFiles() error {
	UnmountShm(j.cfg.RunDir, j.task.ID)
	return errors.Join(os.RemoveAll(j.taskDir()), os.RemoveAll(j.secretDir()), os.RemoveAll(j.contentDir()))
}

// drain waits until nobody is connected to the task through a published port, or the time for that is over. It looks after a pause: a connection that was begun just before the
// port led elsewhere is not listed yet, and would be refused.
func (j *job) drain(ctx context.Context) {
	addr := j.published()
	if !addr.IsValid() || len(j.action.Containers) == 0 {
		return
	}
	var ports []uint16
	for _, p := range j.task.Spec.Ports {
		ports = append(ports, p.Target)
	}
	ctx, cancel := context.WithTimeout(ctx, min(drainMax, j.task.Spec.StopGrace.Std()))
	defer cancel()
	for pause := drainFirst; ; pause = min(2*pause, drainPause) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if n, err := j.cfg.Network.Established(ctx, addr, ports...); n == 0 || err != nil {
			return
		}
	}
}

// killed is the exit code of a command that SIGKILL ended.
const killed = 128 + 9

// finishWork runs the task's own drain command, as long as that may take. How it ends changes nothing, since the task is to stop: an error says why its work may not be done.
func (j *job) finishWork(ctx context.Context) error {
	drain := j.task.Spec.Drain
	if len(drain.Command) == 0 || len(j.action.Containers) == 0 {
		return nil
	}
	id := containerID(j.task.ID, j.task.Spec.Main().Name, j.task.Spec.Name, j.action.Attempt)
	var out tail
	code, err := 0, context.DeadlineExceeded
	left, over := j.workLeft()
	if over {
		return nil
	}
	if left > 0 {
		code, err = j.execSealed(ctx, &j.task, id,
			ExecRequest{Command: drain.Command, Stdout: &out, Stderr: &out, Timeout: left, Once: "drain"})
	}
	if ctx.Err() == nil && !errors.Is(err, ErrUnavailable) {
		_ = os.WriteFile(j.drainMark(), []byte("over"), 0o600) // else it runs again if the agent is restarted before the task has ended
	}
	switch {
	case err == nil && (code == 0 || code == killed), errors.Is(err, ErrNotFound): // a task that ends by itself when it is done takes the command with it
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("drain command timed out after %s; raise `x-gitops: drain: deadline`", drain.Deadline)
	case err != nil:
		return fmt.Errorf("drain command: %w", err)
	}
	return fmt.Errorf("drain command exited with %d%s", code, out.said())
}

// drainMark is a file among those of the task that tells when its drain command was begun, maybe by an agent that ended since, and whether it is over.
func (j *job) drainMark() string { return filepath.Join(j.taskDir(), "drain") }

// workLeft is how long the task's drain command may still take. Its time counts from when it was begun first.
func (j *job) workLeft() (left time.Duration, over bool) {
	limit := j.task.Spec.Drain.Deadline.Std()
	if begun, err := os.Stat(j.drainMark()); err == nil {
		return limit - max(0, time.Since(begun.ModTime())), begun.Size() > 0
	}
	err := os.MkdirAll(j.taskDir(), 0o755)
	if err == nil {
		err = os.WriteFile(j.drainMark(), nil, 0o600)
	}
	if err != nil { // it has all of its time again after a restart
		j.log.Warn("failed to record the start of a drain command", "task", j.task.ID, "err", err)
	}
	return limit, false
}

// published is the address of the task that published ports lead to; not valid when none do.
func (j *job) published() netip.Addr {
	if len(j.task.Spec.Ports) == 0 {
		return netip.Addr{}
	}
	return backend(&j.task.Task, &j.task.Spec, j.nets)
}

// limit sets the limits of the running containers as the spec has them.
func (j *job) limit(ctx context.Context) error {
	var errs []error
	for i := range j.task.Spec.Containers {
		c := &j.task.Spec.Containers[i]
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		if slices.Contains(j.action.Containers, id) { // an init container has ended
			errs = append(errs, j.cfg.Inspector.Update(ctx, id, c.Resources))
		}
	}
	return errors.Join(errs...)
}

func (w *Worker) logDir(task, container string) string {
	return filepath.Join(w.cfg.LogDir, filepath.FromSlash(task), container)
}
