package dockerapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// exit describes the container of a wait in one snapshot.
type exit struct {
	isListed  bool
	isRunning bool
	attempt   int
	code      int
}

func (s *snapshot) exitOf(id string) exit {
	at := slices.IndexFunc(s.containers, func(c *instance) bool { return c.id == id })
	if at < 0 {
		return exit{}
	}
	c := s.containers[at]
	report := &c.task.report.Value
	return exit{isListed: true, isRunning: c.isRunning(), attempt: report.Attempt, code: report.ExitCode}
}

// hasEnded reports whether the process that ran in an earlier snapshot has ended, even if another one runs now.
func (e exit) hasEnded(before exit) bool {
	return !e.isListed || before.isRunning && (!e.isRunning || e.attempt != before.attempt)
}

// waitConditions say when a wait is over, given the container in two successive snapshots.
var waitConditions = map[container.WaitCondition]func(before, now exit) bool{
	container.WaitConditionNotRunning: func(before, now exit) bool { return !now.isRunning || now.hasEnded(before) },
	container.WaitConditionNextExit:   func(before, now exit) bool { return now.hasEnded(before) },
	container.WaitConditionRemoved:    func(_, now exit) bool { return !now.isListed },
}

// waitForContainer responds with the exit code of a container. As with Docker, the header is sent at once, and the wait
// lasts as long as the client's connection.
func (r *request) waitForContainer() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	condition := cmp.Or(container.WaitCondition(r.FormValue("condition")), container.WaitConditionNotRunning)
	isOver := waitConditions[condition]
	if isOver == nil {
		return api.Invalidf("unknown condition %.20q; use not-running, next-exit or removed", condition)
	}
	if err := r.write(nil); err != nil {
		return err
	}
	s := r.snapshot
	before, now := s.exitOf(c.id), s.exitOf(c.id)
	for !isOver(before, now) {
		select {
		case <-r.Context().Done():
			return context.Cause(r.Context())
		case <-r.client.Changed(s.view.Index):
		}
		if s, err = r.client.current(r.Request); err != nil {
			return err
		}
		before = now
		now = s.exitOf(c.id)
	}
	if !now.isListed {
		now.code = before.code
	}
	return r.send(container.WaitResponse{StatusCode: int64(now.code)})
}
