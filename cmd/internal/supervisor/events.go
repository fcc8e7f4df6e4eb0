package supervisor

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/control"
)

// events wakes the supervision of one keeper when its process exits, or its input appears. Each wait replaces the last.
type events struct {
	woken   chan struct{}
	watched interface{ Close() error }
}

func newEvents() *events { return &events{woken: make(chan struct{}, 1)} }

func (e *events) work(job string) control.Periodic {
	return control.Periodic{
		Name: "keeper-" + job, Interval: time.Minute, Event: func() <-chan struct{} { return e.woken }, Pause: restartPause,
	}
}

// wake does not block, and may be called from any goroutine.
func (e *events) wake() {
	select {
	case e.woken <- struct{}{}:
	default:
	}
}

func (e *events) stop() {
	if e.watched != nil {
		_ = e.watched.Close() // nothing was written
		e.watched = nil
	}
}

// awaitExit watches the process of a keeper, which need not be a child.
func (e *events) awaitExit(k *Keeper) error {
	e.stop()
	pid, isAlive := k.alive()
	if !isAlive {
		return errors.New("it does not run")
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	err = unix.SetNonblock(fd, true) // so that Go's poller waits for it
	process := os.NewFile(uintptr(fd), "pidfd")
	e.watched = process
	conn, connErr := process.SyscallConn()
	if err = errors.Join(err, connErr); err != nil {
		return err
	}
	hasExited := func(fd uintptr) bool {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0) // the next sweep covers an error
		return n > 0
	}
	go func() {
		if conn.Read(hasExited) == nil {
			e.wake()
		}
	}()
	return nil
}

// awaitFile watches for the creation of a path. If its directory is missing too, it watches for that.
func (e *events) awaitFile(path string) error {
	e.stop()
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	e.watched = watcher
	for errors.Is(watcher.Add(filepath.Dir(path)), os.ErrNotExist) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	if len(watcher.WatchList()) == 0 {
		return errors.New("cannot watch " + filepath.Dir(path))
	}
	if _, err := os.Stat(path); err == nil { // a missing directory has appeared meanwhile
		e.wake()
	}
	go func() {
		for {
			select {
			case event, isOpen := <-watcher.Events:
				if !isOpen {
					return
				}
				if event.Name == path || event.Name == filepath.Dir(path) {
					e.wake()
				}
			case _, isOpen := <-watcher.Errors: // events were lost
				if !isOpen {
					return
				}
				e.wake()
			}
		}
	}()
	return nil
}

// intervalAfter returns the interval of the next check, which is short if a watch has failed.
func intervalAfter(watchErr error) time.Duration {
	if watchErr != nil {
		return checkInterval
	}
	return 0
}
