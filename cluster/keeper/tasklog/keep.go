package tasklog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"
)

// Keep writes the logs of all containers whose outputs are in dir, see [Offer], and of those that come. It returns when ctx has ended or dir is gone, and all outputs
// are at their ends: at a shutdown, what containers say last is kept too. It fails where another keeper serves dir, or it can't be watched.
//
// What a pipe holds stays in it while its container runs, so a new keeper goes on where the last was killed.
func Keep(ctx context.Context, dir string, log *slog.Logger) error {
	lock, err := os.OpenFile(dir+".lock", os.O_RDWR|os.O_CREATE, 0o600) // beside it: an open directory is not gone for who watches it
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("collect logs: %w", err)
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("collect logs from %s: another keeper is already running: %w", dir, err)
	}
	watch, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("collect logs: %w", err)
	}
	defer watch.Close()
	if err := watch.Add(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("collect logs: watch %s: %w", dir, err)
	}
	k := &keeper{dir: dir, log: log, reads: map[string]bool{}, ended: make(chan string)}
	if err := k.look(); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("collect logs: %w", err)
	}
	end := ctx.Done()
	for end != nil || len(k.reads) > 0 {
		select {
		case <-end:
			end = nil
		case name := <-k.ended:
			delete(k.reads, name)
		case ev := <-watch.Events:
			switch {
			case ev.Has(fsnotify.Create):
				k.read(filepath.Base(ev.Name))
			case ev.Has(fsnotify.Remove) && ev.Name == dir:
				end = nil
			}
		case err := <-watch.Errors: // events were lost
			log.Warn("failed to watch container output", "error", err)
			if err := k.look(); err != nil {
				log.Error("failed to list container output", "error", err)
			}
		}
	}
	return nil
}

// keeper reads each output in a goroutine of its own. Its fields are of Keep's.
type keeper struct {
	dir   string
	log   *slog.Logger
	reads map[string]bool // the outputs that are read, by name
	ended chan string     // those whose reading has ended
}

func (k *keeper) look() error {
	all, err := os.ReadDir(k.dir)
	for _, e := range all {
		k.read(e.Name())
	}
	return err
}

func (k *keeper) read(name string) {
	if k.reads[name] || strings.HasPrefix(name, hidden) {
		return
	}
	k.reads[name] = true
	go func() {
		at := filepath.Join(k.dir, name)
		if err := keep(at); err != nil {
			k.log.Error("failed to store container output", "output", name, "error", err)
		}
		if err := os.RemoveAll(at); err != nil {
			k.log.Error("failed to remove the pipes of a container", "output", name, "error", err)
		}
		k.ended <- name
	}()
}

// keep reads the output in the directory at to its end.
func keep(at string) error {
	stdout, err := openPipe(at, Stdout)
	if err != nil {
		return err
	}
	defer stdout.Close()
	stderr, err := openPipe(at, Stderr)
	switch {
	case err == nil:
		defer stderr.Close()
	case !errors.Is(err, fs.ErrNotExist): // a terminal has none
		return err
	}
	s, err := take(at)
	var log *journal // without one, what comes is read all the same: who writes must not wait
	if err == nil && s.Dir != "" {
		log = &journal{w: resume(s.Dir, s.Attempt, Options{MaxSize: s.MaxSize, MaxFiles: s.MaxFiles})}
	}
	var reading sync.WaitGroup
	if stderr != nil {
		reading.Go(func() { log.copy(Stderr, stderr) })
	}
	log.copy(Stdout, stdout)
	reading.Wait()
	if log != nil {
		err = log.w.Close()
	}
	return err
}

func openPipe(at string, s Stream) (*os.File, error) {
	return os.OpenFile(filepath.Join(at, string(s)), os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// take reads the setting of an output and tells who offers it that its pipes are read. A keeper before this one may have done so.
func take(at string) (s setting, err error) {
	if err := os.Rename(filepath.Join(at, offered), filepath.Join(at, taken)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	text, err := os.ReadFile(filepath.Join(at, taken))
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return s, err
}

// journal is a log that both streams of a container write. A nil one keeps nothing.
type journal struct {
	mu sync.Mutex
	w  *Writer
}

func (j *journal) copy(stream Stream, f io.Reader) {
	if j == nil {
		io.Copy(io.Discard, f) //nolint:errcheck // a pipe ends, however it does
		return
	}
	split := NewSplitter(j.w, stream)
	for {
		n, err := f.Read(split.Space())
		j.mu.Lock()
		if split.Take(time.Now(), n); err != nil {
			split.End(time.Now())
		}
		j.w.Flush()
		j.mu.Unlock()
		if err != nil {
			return
		}
	}
}
