package logs

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
)

// ReadAhead is the number of lines buffered per log.
const ReadAhead = 16

// bufferedLog is one input of a merge.
type bufferedLog struct {
	lines chan api.LogLine // closed at the end
	err   error            // valid once lines is closed
	next  api.LogLine
	start func() // fills lines
}

// readMerged reads local and remote logs in time order, with bounded memory. The former peers have no task, so
// their errors are ignored.
func (rd *Reader) readMerged(
	ctx context.Context, dirs []logDir, others, former []string, q api.LogQuery, line func(api.LogLine) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	var logs []*bufferedLog
	open := func(begins time.Time, read func(line func(api.LogLine) error) error) {
		l := &bufferedLog{lines: make(chan api.LogLine, ReadAhead), next: api.LogLine{Time: begins}}
		logs = append(logs, l)
		fill := func() {
			defer close(l.lines)
			l.err = read(func(one api.LogLine) error {
				select {
				case l.lines <- one:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		}
		l.start = sync.OnceFunc(func() { reading.Go(fill) })
		if begins.IsZero() {
			l.start()
		}
	}
	for _, d := range dirs {
		open(d.begins, func(line func(api.LogLine) error) error {
			err := tasklog.Read(ctx, d.path, rd.localQuery(d, q), func(e tasklog.Entry) error {
				if q.Masked && !rd.mask(d.task, &e) {
					return nil
				}
				return line(logLine(d, e))
			})
			if err != nil {
				return fmt.Errorf("read the log of %s: %w", d.task, err)
			}
			return nil
		})
	}
	for _, id := range slices.Concat(others, former) {
		open(time.Time{}, func(line func(api.LogLine) error) error {
			err := rd.readPeer(ctx, id, q, line)
			if api.KindOf(err) == api.NotFound || slices.Contains(former, id) {
				return nil // the peer has no logs yet
			}
			return err
		})
	}
	return merge(logs, line)
}

// merge calls line in time order for the lines of several sorted logs. It opens each only when its time has come, because
// a service may have hundreds.
func merge(waiting []*bufferedLog, line func(api.LogLine) error) error {
	byTime := func(a, b *bufferedLog) int { return a.next.Time.Compare(b.next.Time) }
	waiting = slices.SortedStableFunc(slices.Values(waiting), byTime)
	var open []*bufferedLog
	for len(open)+len(waiting) > 0 {
		var l *bufferedLog
		if len(open) > 0 {
			l = slices.MinFunc(open, byTime)
		}
		if len(waiting) > 0 && (l == nil || byTime(waiting[0], l) <= 0) {
			l = waiting[0]
			waiting = waiting[1:]
			open = append(open, l)
			l.start()
		} else if err := line(l.next); err != nil {
			return err
		}
		var ok bool
		if l.next, ok = <-l.lines; ok {
			continue
		}
		if l.err != nil {
			return l.err
		}
		open = slices.DeleteFunc(open, func(other *bufferedLog) bool { return other == l })
	}
	return nil
}
