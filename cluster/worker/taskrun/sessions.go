package taskrun

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/runtime/console"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	sessionTimeout = 30 * time.Second // how long a one-off task waits for its client
	sessionPoll    = 20 * time.Millisecond
)

// ErrNoSession fails a one-off task that has no client.
var ErrNoSession = &maskedError{"the client of this one-off task has disconnected", runtime.ErrPermanent}

// awaitSession returns the session that waits for the job's task.
func (j *Job) awaitSession(ctx context.Context) (*ActiveSession, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	for j.Action.Attempt == 1 && ctx.Err() == nil {
		s := cmp.Or(j.FindSession(j.Task.ID), &ActiveSession{})
		select {
		case <-s.Offers:
			return s, nil
		case <-time.After(sessionPoll):
		}
	}
	return nil, ErrNoSession
}

// applySession gives the container of a one-off task its command, and returns its pipes. Other tasks have none.
func (j *Job) applySession(ctx context.Context, c *manifest.Container, img runtime.Image) (console.Pipes, error) {
	if !converge.IsOneOff(&j.Task.Task) {
		return console.Pipes{}, nil
	}
	s, err := j.awaitSession(ctx)
	if err != nil {
		return console.Pipes{}, err
	}
	overrides := operate.Overrides{
		Entrypoint: s.Entrypoint, Command: s.Command, Env: s.Env, User: s.User, WorkingDir: s.WorkingDir,
	}
	overrides.Apply(c, j.Task.Spec.IsPod())
	c.TTY = s.TTY
	err = checkNonRoot(c, img)
	if err == nil && !s.Force {
		stored := *j.Task.Spec.Main() // with placeholders, like the specs that it is compared with
		overrides.Apply(&stored, j.Task.Spec.IsPod())
		image := operate.OneOffImage{ProcessOf: img.Config.ProcessOf, Volumes: img.Config.Volumes}
		err = operate.CheckOneOffProcess(j.cfg.Log.View(), &j.Task.Task, image, slices.Concat(image.ProcessOf(&stored)))
	}
	if err != nil {
		return console.Pipes{}, &maskedError{err.Error(), runtime.ErrPermanent}
	}
	return s.Pipes, nil
}

// startContainer starts a container. That of a one-off task starts only while its client waits.
func (j *Job) startContainer(ctx context.Context, id string) error {
	if !converge.IsOneOff(&j.Task.Task) {
		return j.cfg.Runtime.Start(ctx, id)
	}
	s := j.FindSession(j.Task.ID)
	if s == nil {
		return ErrNoSession
	}
	result := make(chan error, 1)
	select {
	case s.Starts <- result:
	case <-s.Gone:
		return ErrNoSession
	case <-ctx.Done():
		return ctx.Err()
	}
	err := j.cfg.Runtime.Start(ctx, id)
	result <- j.MaskError(&j.Task, err)
	return err
}

// Session is an operator's command.
type Session struct {
	runtime.ExecRequest
	// ID names the command and its log. If it equals Task, the command is the first process of that one-off task.
	ID        string
	Task      string
	Container string    // ID of the running container; empty for a one-off task
	Size      [2]uint16 // of the terminal at the start
	// Entrypoint replaces that of a one-off task, and Force lets it be a second copy of a service.
	Entrypoint *[]string
	Force      bool
	// Outlives lets the command continue without its client. Detach returns as soon as it has started.
	Outlives, Detach bool
}

// ActiveSession is a [Session] in progress.
type ActiveSession struct {
	Session
	Gone    <-chan struct{}
	Signals chan string
	Results chan console.Result // gets the start of a detached command, and the end of each
	Pipes   console.Pipes
	// A one-off task's actions receive from offers before they read the session, and send the channel for the result
	// of their start to starts. Neither succeeds once the client has given up.
	Offers chan struct{}
	Starts chan chan error
}

// FindSession returns the session with an ID, or nil.
func (h *Host) FindSession(id string) *ActiveSession {
	stored, _ := h.Sessions.Load(id)
	s, _ := stored.(*ActiveSession)
	return s
}
