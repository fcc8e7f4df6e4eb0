package lease

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file pauses containers for a bounded time. A pause is in the table before it begins, so that the keeper ends it
// if the agent dies or hangs.

// pauseGrace is how long after its limit the keeper ends a pause.
const pauseGrace = 500 * time.Millisecond

// ErrPauseEnded reports that the containers did not stay paused until they were no longer needed.
var ErrPauseEnded = errors.New("the pause ended early")

// freezer is the freezer of one control group.
type freezer struct {
	control, frozen, thawed string // the file to write, and its values
	status, done            string // the file to read, and its line once all processes are frozen
}

func freezerOf(root, group string) freezer {
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err == nil {
		dir := filepath.Join(root, group)
		return freezer{dir + "/cgroup.freeze", "1", "0", dir + "/cgroup.events", "frozen 1"}
	}
	state := filepath.Join(root, "freezer", group, "freezer.state")
	return freezer{state, "FROZEN", "THAWED", state, "FROZEN"}
}

func (f freezer) freeze() error { return os.WriteFile(f.control, []byte(f.frozen), 0) }

func (f freezer) thaw() error {
	if err := os.WriteFile(f.control, []byte(f.thawed), 0); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (f freezer) isFrozen() bool {
	raw, _ := os.ReadFile(f.status) // a group that is gone is not frozen
	return slices.Contains(strings.Split(string(raw), "\n"), f.done)
}

// endPauses resumes the groups whose pause should have ended by a time, and returns them.
func (t table) endPauses(root string, by time.Duration) (ended []string, err error) {
	for group, until := range t.Paused {
		if until <= by {
			ended = append(ended, group)
			thawErr := freezerOf(root, group).thaw()
			err = errors.Join(err, thawErr)
		}
	}
	return ended, err
}

// Pause freezes control groups, calls f, and resumes them. They resume after limit even if f has not returned; its
// context ends then. Without an error, they were frozen throughout f.
func (b *Book) Pause(
	ctx context.Context, groups []string, limit time.Duration, f func(context.Context) error,
) (err error) {
	if err := b.notePause(groups, Now()+limit+pauseGrace); err != nil {
		return err
	}
	var freezers []freezer
	for _, group := range groups {
		freezers = append(freezers, freezerOf(cgroups, group))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resume := sync.OnceValue(func() (err error) {
		for _, z := range freezers {
			thawErr := z.thaw()
			err = errors.Join(err, thawErr)
		}
		return err
	})
	defer func() {
		if failed := resume(); failed != nil { // the keeper keeps trying
			err = errors.Join(err, fmt.Errorf("resume the containers: %w", failed))
		} else {
			err = errors.Join(err, b.forgetPause(groups))
		}
	}()
	if err := freezeAll(ctx, freezers); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = resume() })() // the deferred call reports its error
	if err := f(ctx); err != nil || ctx.Err() != nil {
		return errors.Join(ctx.Err(), err)
	}
	if slices.ContainsFunc(freezers, func(z freezer) bool { return !z.isFrozen() }) {
		return ErrPauseEnded
	}
	return nil
}

// freezeAll repeats the request, because cgroup v1 can miss a process that is being created.
func freezeAll(ctx context.Context, freezers []freezer) error {
	for {
		waiting := false
		for _, z := range freezers {
			if err := z.freeze(); err != nil {
				return fmt.Errorf("pause a container: %w", err)
			}
			waiting = waiting || !z.isFrozen()
		}
		if !waiting {
			return nil
		}
		if !ctxtime.Sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
}

func (b *Book) notePause(groups []string, until time.Duration) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(groups) == 0 {
		return nil
	}
	if !b.kept() {
		return ErrNoKeeper
	}
	if slices.ContainsFunc(groups, func(group string) bool { return b.table.Paused[group] > Now() }) {
		return errors.New("a container is already paused")
	}
	if b.table.Paused == nil {
		b.table.Paused = map[string]time.Duration{}
	}
	for _, group := range groups {
		b.table.Paused[group] = until
	}
	return b.write()
}

func (b *Book) forgetPause(groups []string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(groups) == 0 {
		return nil
	}
	for _, group := range groups {
		delete(b.table.Paused, group)
	}
	return b.write()
}

// ExpectPause has the keeper started and kept for a while, even if no task has a lease. It reports whether one runs.
func (b *Book) ExpectPause(within time.Duration) bool {
	return b.Renew([]string{"pause"}, Now()+within) == nil && b.kept()
}
