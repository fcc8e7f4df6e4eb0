package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/console"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes the command of a session the first process of a one-off task. The command may hold secrets, so it is
// not in the Raft log, and the task's actions wait for the session. The command therefore never runs twice.

const (
	sessionTimeout = 30 * time.Second // how long a one-off task waits for its client
	sessionPoll    = 20 * time.Millisecond
)

var errNoSession = &maskedError{"the client of this one-off task has disconnected", ErrPermanent}

// ExecOneOff runs a command in a running container, after the entrypoint if that is not nil.
//
// Deprecated: the command is now the first process of its one-off task. Use [Worker.RunSession].
func (w *Worker) ExecOneOff(ctx context.Context, c Container, entrypoint *string, req ExecRequest) (code int, err error) {
	if entrypoint != nil {
		req.Command = append(strings.Fields(*entrypoint), req.Command...)
	}
	return w.Exec(ctx, c.ID, req)
}

// awaitOneOffStart waits until the task of a session has started. It returns the first failure, because a user is waiting.
func (w *Worker) awaitOneOffStart(ctx context.Context, s *session) error {
	for {
		view := w.cfg.Log.View()
		task, exists := view.Tasks.Get(s.Task)
		entry, _ := view.Reports.Get(s.Task)
		report := &entry.Value
		isRemoved := !exists || task.Value.Desired == state.DesiredStop
		if isRemoved || report.HasEnded() || report.Retry || converge.Gated(report.Reason) {
			return errors.New(cmp.Or(report.Reason.Message, report.Ended.Message, "its task was removed"))
		}
		select {
		case <-w.cfg.Log.Changed(view.Index):
		case s.offers <- struct{}{}:
		case result := <-s.starts:
			return <-result
		case signal := <-s.signals:
			return errors.New("it received " + signal)
		case <-s.gone:
			return errNoSession
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// awaitSession returns the session that waits for the job's task.
func (j *job) awaitSession(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	for j.action.Attempt == 1 && ctx.Err() == nil {
		s := cmp.Or(j.findSession(j.task.ID), &session{})
		select {
		case <-s.offers:
			return s, nil
		case <-time.After(sessionPoll):
		}
	}
	return nil, errNoSession
}

// applySession gives the container of a one-off task its command, and returns its pipes. Other tasks have none.
func (j *job) applySession(ctx context.Context, c *manifest.Container, img Image) (console.Pipes, error) {
	if !converge.IsOneOff(&j.task.Task) {
		return console.Pipes{}, nil
	}
	s, err := j.awaitSession(ctx)
	if err != nil {
		return console.Pipes{}, err
	}
	overrides := reconcile.Overrides{
		Entrypoint: s.Entrypoint, Command: s.Command, Env: s.Env, User: s.User, WorkingDir: s.WorkingDir,
	}
	overrides.Apply(c, j.task.Spec.IsPod())
	c.TTY = s.TTY
	err = checkNonRoot(c, img)
	if err == nil && !s.Force {
		stored := *j.task.Spec.Main() // with placeholders, like the specs that it is compared with
		overrides.Apply(&stored, j.task.Spec.IsPod())
		image := reconcile.OneOffImage{ProcessOf: img.Config.ProcessOf, Volumes: img.Config.Volumes}
		err = reconcile.CheckOneOffProcess(j.cfg.Log.View(), &j.task.Task, image, slices.Concat(image.ProcessOf(&stored)))
	}
	if err != nil {
		return console.Pipes{}, &maskedError{err.Error(), ErrPermanent}
	}
	return s.pipes, nil
}

// startContainer starts a container. That of a one-off task starts only while its client waits.
func (j *job) startContainer(ctx context.Context, id string) error {
	if !converge.IsOneOff(&j.task.Task) {
		return j.cfg.Runtime.Start(ctx, id)
	}
	s := j.findSession(j.task.ID)
	if s == nil {
		return errNoSession
	}
	result := make(chan error, 1)
	select {
	case s.starts <- result:
	case <-s.gone:
		return errNoSession
	case <-ctx.Done():
		return ctx.Err()
	}
	err := j.cfg.Runtime.Start(ctx, id)
	result <- j.maskError(&j.task, err)
	return err
}
