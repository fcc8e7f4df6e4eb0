package logs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// PollInterval is how often a following query checks for new tasks.
const PollInterval = time.Second

// maxClockSkew is how far the clock of a peer may be behind without a loss of lines.
const maxClockSkew = time.Minute

// followedLog is a local log that is being followed.
type followedLog struct {
	task string
	gone time.Time   // when the task was first seen removed
	over atomic.Bool // no more output is expected
}

// followTasks streams the output of current and future tasks until ctx ends. Later tasks are read
// from their first line.
func (rd *Reader) followTasks(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	if err := rd.readEarlier(ctx, q, line); err != nil {
		return err
	}
	began := time.Now()
	var mu sync.Mutex
	each := func(l api.LogLine) error {
		mu.Lock()
		defer mu.Unlock()
		return line(l)
	}
	local, remote := map[string]*followedLog{}, map[string]bool{} // by path and by node
	g, gctx := errgroup.WithContext(ctx)
	poll := time.NewTicker(PollInterval)
	defer poll.Stop()
	for isLater := false; gctx.Err() == nil; isLater = true {
		v := rd.View()
		for _, d := range rd.logDirs(v, q) {
			if local[d.path] != nil {
				continue
			}
			f := &followedLog{task: d.task}
			local[d.path] = f
			read := tasklog.Query{Since: q.Since, Tail: q.Tail, Follow: true, Over: f.over.Load}
			if q.Tail == 0 { // tasklog treats 0 as all lines
				read.Since = time.Now()
			}
			g.Go(func() error {
				return tasklog.Read(gctx, d.path, read, func(e tasklog.Entry) error { return each(logLine(d, e)) })
			})
		}
		for _, f := range local {
			if v.Tasks.Has(f.task) || isOfExec(f.task) {
				continue
			}
			if f.gone.IsZero() {
				f.gone = time.Now()
			} else if time.Since(f.gone) > PollInterval { // the final lines have been written by now
				f.over.Store(true)
			}
		}
		asked := q
		if isLater && includesEarlier(q) { // a node that gets a task again must not send those of its past
			asked.Since = slices.MaxFunc([]time.Time{q.Since, began.Add(-maxClockSkew)}, time.Time.Compare)
		}
		for _, id := range rd.peersFor(ctx, v, q) {
			if !remote[id] {
				remote[id] = true
				g.Go(func() error { return rd.followPeer(gctx, id, asked, each) })
			}
		}
		q.Tail = -1 // read later tasks from the start
		select {
		case <-gctx.Done():
		case <-poll.C:
		}
	}
	err := g.Wait()
	if ctx.Err() == nil {
		return err
	}
	return nil
}

// readEarlier reads the logs of removed tasks, which come before those that a query follows.
func (rd *Reader) readEarlier(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	v := rd.View()
	q.Follow = false
	dirs := rd.earlierLogs(ctx, v, q, rd.logDirs(v, q))
	return rd.readMerged(ctx, dirs, nil, rd.formerPeers(ctx, v, q, rd.peersFor(ctx, v, q)), q, line)
}

// followPeer streams logs from one peer. It retries while the peer does not know the tasks yet, and
// resumes after the peer restarts.
func (rd *Reader) followPeer(ctx context.Context, id string, q api.LogQuery, line func(api.LogLine) error) error {
	last := time.Now()
	each := func(l api.LogLine) error {
		if l.Time.After(last) {
			last = l.Time
		}
		return line(l)
	}
	for {
		err := rd.readPeer(ctx, id, q, each)
		switch _, known := rd.View().Nodes.Get(id); {
		case err == nil || ctx.Err() != nil || !known:
			return ctx.Err()
		case errors.Is(err, api.ErrUnreachable): // retry the same query
		case errors.Is(err, api.ErrGone):
			q.Since, q.Tail = last.Add(1), -1
		case api.KindOf(err) == api.NotFound:
			q.Tail = -1 // read tasks that the peer learns of later from the start
		default:
			return err
		}
		if !ctxtime.Sleep(ctx, PollInterval) {
			return ctx.Err()
		}
	}
}
