package logship

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	sourceFile = "shipping.json"
	batchBytes = 256 << 10
	// maxUnconfirmed bounds the bytes that a slow receiver must read within callTimeout.
	maxUnconfirmed = 1 << 20

	pollInterval = 500 * time.Millisecond
	// A session is confirmed when the log is idle or the session is old. Its lines may be sent twice.
	sessionIdle = 2 * time.Second
	sessionAge  = 10 * time.Second
	maxBackoff  = 8 * time.Second
	// rejectionLasts is how long rejected lines are reported if the task writes no others.
	rejectionLasts = 15 * time.Minute
	stopGrace      = time.Second
	// abandonAfter is how long the receiver may fail before the log of a removed task is given up.
	abandonAfter = 24 * time.Hour
)

// stream ships the log of one container.
type stream struct {
	source
	dir     string
	log     *slog.Logger
	totals  *totals
	connect func(context.Context) (session, error)
	isGone  func() bool

	cancel  context.CancelFunc
	done    chan struct{}
	failure atomic.Pointer[failure]
	// rejection is set if the receiver rejected the latest lines, which are not sent again.
	rejection atomic.Pointer[failure]

	delivered, saved tasklog.Cursor
	hasState         bool // the source and a cursor are on disk
}

// failure is the first of consecutive errors.
type failure struct {
	since time.Time
	cause string
}

// problem returns why lines are not delivered, or "". Failures that are retried count once they are as old as after.
func (s *stream) problem(after time.Duration) string {
	if f := s.failure.Load(); f != nil && time.Since(f.since) >= after {
		return f.cause
	}
	if f := s.rejection.Load(); f != nil && time.Since(f.since) < rejectionLasts {
		return f.cause
	}
	return ""
}

func (s *stream) start(ctx context.Context) {
	ctx, s.cancel = context.WithCancel(ctx)
	s.done = make(chan struct{})
	go func() {
		defer close(s.done)
		defer s.cancel()
		s.run(ctx)
	}()
}

func (s *stream) stop() {
	s.cancel()
	<-s.done
}

func (s *stream) isDone() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

func (s *stream) run(ctx context.Context) {
	s.delivered, _ = tasklog.LoadCursor(s.dir)
	s.saveState()
	var goneFor time.Duration // the keeper may still be writing the last lines
	for pause := time.Duration(0); ctxtime.Sleep(ctx, pause); {
		batch, err := tasklog.ReadFrom(s.dir, s.delivered, batchBytes)
		if err == nil && len(batch.Entries) > 0 {
			err = s.runSession(ctx, batch)
			s.saveState()
		}
		switch {
		case ctx.Err() != nil:
		case err != nil:
			if s.failure.CompareAndSwap(nil, &failure{time.Now(), err.Error()}) {
				s.log.Warn("failed to ship logs; retrying", "err", err)
			}
			if s.isGone() && time.Since(s.failure.Load().since) > abandonAfter {
				s.recordLoss(err)
				s.removeState()
				return
			}
			pause = min(2*pause+pollInterval, maxBackoff)
			if busy, ok := errors.AsType[*retryLater](err); ok {
				pause = max(pause, busy.after)
			}
		case len(batch.Entries) > 0:
			pause = 0
		case goneFor >= sessionIdle:
			s.removeState()
			return
		default:
			s.failure.Store(nil)
			pause = pollInterval
			if s.isGone() {
				goneFor += pause
			}
		}
	}
}

// runSession sends the batch and what follows it. After an error, s.delivered is where to resume.
func (s *stream) runSession(ctx context.Context, batch tasklog.Batch) error {
	// Calls outlive ctx briefly, so that a clean stop repeats no line.
	calls, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopGrace, cancel) })()
	receiver, err := s.connect(calls)
	if err != nil {
		return err
	}
	defer receiver.close()
	var sent progress
	for started, active := time.Now(), time.Now(); ; {
		if len(batch.Entries) > 0 {
			if err := s.send(calls, receiver, batch, &sent); err != nil {
				return err
			}
			active = time.Now()
		}
		if !batch.More {
			ctxtime.Sleep(ctx, pollInterval)
		}
		isDue := time.Since(active) >= sessionIdle || time.Since(started) >= sessionAge
		if isDue || sent.bytes >= maxUnconfirmed || ctx.Err() != nil {
			break
		}
		if batch, err = tasklog.ReadFrom(s.dir, sent.next, batchBytes); err != nil {
			return err
		}
	}
	if err := receiver.confirm(calls); err != nil {
		return err
	}
	s.commit(&sent)
	return nil
}

// progress is what a session has sent without confirmation.
type progress struct {
	next  tasklog.Cursor
	lines int
	bytes int
	gap   bool
}

func (s *stream) send(ctx context.Context, receiver session, batch tasklog.Batch, sent *progress) error {
	confirmed, err := receiver.send(ctx, batch.Entries)
	switch {
	case errors.Is(err, errRejected):
		s.recordLoss(err)
		s.rejection.Store(&failure{time.Now(), err.Error()})
		confirmed, batch.Entries = true, nil
	case err != nil:
		return err
	default:
		s.rejection.Store(nil)
	}
	*sent = progress{batch.Next, sent.lines + len(batch.Entries), sent.bytes + batch.Size, sent.gap || batch.Gap}
	if confirmed {
		s.commit(sent)
	}
	return nil
}

func (s *stream) commit(sent *progress) {
	if sent.gap {
		s.recordLoss(errors.New("they were rotated away; raise max-size or max-file"))
	}
	s.totals.lines.Add(int64(sent.lines))
	s.delivered, *sent = sent.next, progress{next: sent.next}
	if s.failure.Swap(nil) != nil {
		s.log.Info("log shipping resumed")
	}
}

func (s *stream) recordLoss(cause error) {
	s.totals.losses.Add(1)
	s.log.Warn("failed to ship some log lines; skipping them", "err", cause)
}

// saveState only logs errors: on a full disk, shipping continues from memory.
func (s *stream) saveState() {
	if s.hasState && s.saved == s.delivered {
		return
	}
	var err error
	if !s.hasState {
		err = os.MkdirAll(s.dir, 0o750)
		if err == nil {
			err = renameio.WriteFile(filepath.Join(s.dir, sourceFile),
				manifest.Canonical(s.source), 0o600, renameio.WithTempDir(s.dir))
		}
	}
	if err == nil {
		err = tasklog.SaveCursor(s.dir, s.delivered)
	}
	if err != nil {
		s.log.Warn("failed to save the log shipping position", "err", err)
		return
	}
	s.hasState, s.saved = true, s.delivered
}

func (s *stream) removeState() {
	err := tasklog.RemoveCursor(s.dir)
	if err == nil {
		err = os.RemoveAll(filepath.Join(s.dir, sourceFile))
	}
	if err != nil {
		s.log.Warn("failed to remove the log shipping position", "err", err)
	}
}
