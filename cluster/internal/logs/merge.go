package logs

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/tasklog"
)

// ReadAhead is the number of lines buffered per log.
const ReadAhead = 16

// bufferedLog is one input of a merge.
type bufferedLog struct {
	lines chan api.LogLine // closed at the end
	err   error            // valid once lines is closed
	next  api.LogLine
}

// readMerged reads local and remote logs in time order, with bounded memory.
func (rd *Reader) readMerged(
	ctx context.Context, dirs []logDir, others []string, q api.LogQuery, line func(api.LogLine) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	var logs []*bufferedLog
	open := func(read func(line func(api.LogLine) error) error) {
		l := &bufferedLog{lines: make(chan api.LogLine, ReadAhead)}
		logs = append(logs, l)
		reading.Go(func() {
			defer close(l.lines)
			l.err = read(func(one api.LogLine) error {
				select {
				case l.lines <- one:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
		})
	}
	for _, d := range dirs {
		open(func(line func(api.LogLine) error) error {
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
	for _, id := range others {
		open(func(line func(api.LogLine) error) error {
			c, err := rd.cfg.Peers.Client(id)
			if err == nil {
				err = c.Logs(ctx, q, line)
			}
			if api.KindOf(err) == api.NotFound {
				return nil // the peer has no logs yet
			}
			return err
		})
	}
	return merge(logs, line)
}

// merge calls line in time order for the lines of several sorted logs.
func merge(logs []*bufferedLog, line func(api.LogLine) error) error {
	var left []*bufferedLog
	for _, l := range logs {
		if next, ok := <-l.lines; ok {
			l.next = next
			left = append(left, l)
		} else if l.err != nil {
			return l.err
		}
	}
	for len(left) > 0 {
		first := 0
		for i, l := range left {
			if l.next.Time.Before(left[first].next.Time) {
				first = i
			}
		}
		l := left[first]
		if err := line(l.next); err != nil {
			return err
		}
		var ok bool
		if l.next, ok = <-l.lines; ok {
			continue
		}
		if l.err != nil {
			return l.err
		}
		left = slices.Delete(left, first, first+1)
	}
	return nil
}
