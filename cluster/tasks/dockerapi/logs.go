package dockerapi

import (
	"context"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	frameStdout     = 1
	frameStderr     = 2
	timestampLayout = "2006-01-02T15:04:05.000000000Z07:00 "
	// lastLinesDelay is how long a followed log stays open after its container has exited.
	lastLinesDelay = 2 * time.Second
)

func (c *client) authorizeLogs(v *state.View) error {
	if grant := grantOf(v, c.task); c.task == "" || grant == policy.DockerLogs || grant == policy.DockerControl {
		return nil
	}
	return api.Deniedf("", "stack %s may not read logs; grant it with `stacks: {%[1]s: {dockerAPI: logs}}` "+
		"in policy.yaml of the policy source", stackOf(c.task))
}

func (r *request) streamLogs() error {
	if err := r.client.authorizeLogs(r.view); err != nil {
		return err
	}
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	since, until, err := r.timeRange()
	if err != nil {
		return err
	}
	if !r.flag("stdout") && !r.flag("stderr") {
		return api.Invalidf("no stream is selected; set stdout=1 or stderr=1")
	}
	query := api.LogQuery{Stack: c.task.Stack, Task: c.task.ID, Container: c.spec.Name, Since: since, Tail: -1}
	if tail, err := strconv.Atoi(r.FormValue("tail")); err == nil && tail >= 0 {
		query.Tail = tail
	}
	r.w.Header().Set("Content-Type", "application/vnd.docker.multiplexed-stream")
	if c.spec.TTY {
		r.w.Header().Set("Content-Type", "application/vnd.docker.raw-stream")
	}
	isOpenEnded := until.IsZero() || until.After(time.Now())
	if query.Follow = r.flag("follow") && c.isRunning() && isOpenEnded; query.Follow {
		return r.followLogs(c, query, until)
	}
	err = r.client.Live.Logs(r.Context(), query, r.lineWriter(c, until))
	if api.KindOf(err) == api.NotFound { // nothing was logged
		return nil
	}
	return err
}

// followLogs ends when the container exits or the grant is revoked.
func (r *request) followLogs(c *instance, query api.LogQuery, until time.Time) error {
	if err := r.write(nil); err != nil {
		return err
	}
	ctx, cancel := withOptionalDeadline(r.Context(), until)
	defer cancel()
	go func() {
		defer cancel()
		for s := r.snapshot; s != nil && r.client.authorizeLogs(s.view) == nil; s, _ = r.next(ctx, s, nil) {
			if now, err := find(s.containers, "container", c.id); err != nil || !now.isRunning() {
				ctxtime.Sleep(ctx, lastLinesDelay)
				return
			}
		}
	}()
	return unlessEnded(ctx, r.client.Live.Logs(ctx, query, r.lineWriter(c, until)))
}

func unlessEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// lineWriter returns a function that sends a line in Docker's format: framed, unless there is a TTY.
func (r *request) lineWriter(c *instance, until time.Time) func(api.LogLine) error {
	selected := map[byte]bool{frameStdout: r.flag("stdout"), frameStderr: r.flag("stderr")}
	withTime, continues := r.flag("timestamps"), map[byte]bool{}
	return func(line api.LogLine) error {
		stream := byte(frameStderr)
		if line.Stream == "stdout" {
			stream = frameStdout
		}
		if !selected[stream] || (!until.IsZero() && line.Time.After(until)) {
			return nil
		}
		var text []byte
		if withTime && !continues[stream] {
			text = line.Time.UTC().AppendFormat(nil, timestampLayout)
		}
		text, continues[stream] = append(text, line.Text...), line.Partial
		if !line.Partial {
			text = append(text, '\n')
		}
		if !c.spec.TTY {
			text = frame(stream, text)
		}
		return r.write(text)
	}
}
