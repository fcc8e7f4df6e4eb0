package store

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// fsm applies committed entries to the state and publishes views of it. Raft calls it from one goroutine at a time.
type fsm struct {
	state     *state.State
	applied   uint64                     // index of the last applied entry
	format    int                        // log format after that entry
	view      atomic.Pointer[state.View] // the last published view
	halt      atomic.Pointer[error]
	idleClock idleClock

	saveApplied func(*raft.Log) // receives the last entry of a batch before its view is published; may be nil

	since atomic.Uint64 // index that the newest snapshot ends at
	bytes atomic.Int64  // of the commands applied after it
	// raised is the index of the last entry that raised the log format.
	raised atomic.Uint64

	stateMu sync.Mutex // held while the state changes or a request is looked up in it

	mu   sync.Mutex
	wake chan struct{} // closed at the next change; nil if there are no waiters
}

func newFSM(now func() time.Time) *fsm {
	f := &fsm{state: state.New(), format: 1, idleClock: idleClock{now: now}}
	f.view.Store(f.state.View())
	return f
}

// applyResult is the FSM's response to an entry, which Raft returns to Propose.
type applyResult struct {
	res state.Result
	err error
}

// applyEntry applies one entry. After an entry that this version does not understand, the FSM halts.
func (f *fsm) applyEntry(entry *raft.Log) applyResult {
	if entry.Type != raft.LogCommand || entry.Index <= f.applied {
		return applyResult{}
	}
	if err := f.halted(); err != nil {
		return applyResult{err: err}
	}
	f.stateMu.Lock()
	res, err := f.state.Apply(entry.Index, entry.Term, entry.Data)
	f.stateMu.Unlock()
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrHalted, err)
		f.halt.Store(&err)
		return applyResult{err: err}
	}
	f.applied = entry.Index
	if format := f.state.View().Format; format > f.format {
		f.format = format
		f.raised.Store(entry.Index)
	}
	f.bytes.Add(int64(len(entry.Data)))
	return applyResult{res: res}
}

func (f *fsm) halted() error {
	if err := f.halt.Load(); err != nil {
		return *err
	}
	return nil
}

// publish stores the new view before it wakes the waiters, so every waiter sees that view.
func (f *fsm) publish() {
	view := f.state.View()
	if view.At.After(f.view.Load().At) {
		f.idleClock.reset(view.At)
	}
	f.view.Store(view)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wake != nil {
		close(f.wake)
		f.wake = nil
	}
}

var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func (f *fsm) changed(after uint64) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.view.Load().Index > after {
		return closed
	}
	if f.wake == nil {
		f.wake = make(chan struct{})
	}
	return f.wake
}

// Apply implements raft.FSM.
func (f *fsm) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies entries and publishes one view for all of them.
func (f *fsm) ApplyBatch(entries []*raft.Log) []any {
	results := make([]any, len(entries))
	before := f.applied
	for i, e := range entries {
		results[i] = f.applyEntry(e)
	}
	if hasAdvanced := f.applied > before; hasAdvanced && f.saveApplied != nil {
		f.saveApplied(entries[len(entries)-1])
	}
	f.publish()
	return results
}

// Snapshot freezes the state. It fails after a halt, because Raft would record the snapshot as covering entries that
// were not applied.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.halted(); err != nil {
		return nil, err
	}
	f.bytes.Store(0)
	return fsmSnapshot{f.state.Freeze()}, nil
}

// Restore replaces the state by a snapshot.
func (f *fsm) Restore(file io.ReadCloser) error {
	defer file.Close()
	var readErr error
	s, err := state.Restore(func(yield func([]byte) bool) {
		r := bufio.NewReaderSize(file, 64<<10)
		for {
			line, err := r.ReadBytes('\n')
			if len(line) > 0 && !yield(line) {
				return
			}
			if err != nil {
				if !errors.Is(err, io.EOF) {
					readErr = err
				}
				return
			}
		}
	})
	if readErr != nil {
		return fmt.Errorf("read the snapshot: %w", readErr)
	}
	if err != nil {
		return err
	}
	f.stateMu.Lock()
	f.state, f.applied, f.format = s, s.View().Index, s.View().Format
	f.stateMu.Unlock()
	f.halt.Store(nil)
	f.bytes.Store(0)
	f.publish()
	return nil
}

// fsmSnapshot writes a snapshot while further entries are applied.
type fsmSnapshot struct{ *state.Snapshot }

func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	for line := range s.Lines() {
		if _, err := sink.Write(append(line, '\n')); err != nil {
			return errors.Join(err, sink.Cancel())
		}
	}
	return sink.Close()
}

func (fsmSnapshot) Release() {}
