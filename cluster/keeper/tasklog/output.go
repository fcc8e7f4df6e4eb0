package tasklog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// An output's directory holds its setting, beside the pipes, which are named as their streams. The keeper renames the setting when it reads them.
const (
	offered = "offered.json"
	taken   = "taken.json"
)

// hidden begins the names of outputs that are being made.
const hidden = "."

// keeperTime is how long an output waits for its keeper: one that was killed runs again after two seconds.
const keeperTime = 10 * time.Second

// ErrNoKeeper says that nobody would read what a container writes.
var ErrNoKeeper = errors.New("the log collector (gitops-keeper) is not running")

// setting tells the keeper what to do with an output.
type setting struct {
	Format   int    `json:"format"`        // 1
	Dir      string `json:"dir,omitempty"` // of the log; empty = read what comes and keep nothing
	Attempt  int    `json:"attempt,omitempty"`
	MaxSize  int64  `json:"maxSize,omitempty"`
	MaxFiles int    `json:"maxFiles,omitempty"`
}

// Output is where one attempt of a container writes: a named pipe for each stream.
type Output struct {
	Stdout, Stderr string // paths; Stderr is empty for a terminal, which has one stream

	held []*os.File
}

// Offer begins a new attempt of the log in dir and makes its pipes in the directory at, for the keeper that serves it: see [Keep]. The name is for people who look there.
// Without a dir the output is read, so that nobody waits who writes it, and not kept.
//
// It returns when the keeper reads the pipes: what a container says that ends at once would be gone with it. An error that is [ErrNoKeeper] says that none did until ctx ended,
// or for some seconds.
func Offer(ctx context.Context, at, name, dir string, o Options, terminal bool) (out *Output, err error) {
	s := setting{Format: 1, Dir: dir, MaxSize: o.MaxSize, MaxFiles: o.MaxFiles}
	if dir != "" {
		w, err := Create(dir, o)
		if err != nil {
			return nil, err
		}
		s.Attempt = w.now.attempt
		if err := w.Close(); err != nil {
			return nil, fmt.Errorf("create a log: %w", err)
		}
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("create container output pipes: %w", err)
		}
	}()
	if err := os.MkdirAll(at, 0o700); err != nil {
		return nil, err
	}
	// The keeper sees it when it is whole.
	making, err := os.MkdirTemp(at, hidden+name+"-")
	if err != nil {
		return nil, err
	}
	made := filepath.Join(at, strings.TrimPrefix(filepath.Base(making), hidden))
	out = &Output{}
	defer func() {
		if err != nil {
			out.Release()
			os.RemoveAll(making)
		}
	}()
	text, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(making, offered), text, 0o600); err != nil {
		return nil, err
	}
	if out.Stdout, err = out.pipe(making, made, Stdout); err != nil {
		return nil, err
	}
	if !terminal {
		if out.Stderr, err = out.pipe(making, made, Stderr); err != nil {
			return nil, err
		}
	}
	if err := os.Rename(making, made); err != nil {
		return nil, err
	}
	making = made
	return out, untilTaken(ctx, made)
}

// pipe makes that of a stream, opens it, and returns where it will be.
func (o *Output) pipe(making, made string, s Stream) (string, error) {
	path := filepath.Join(making, string(s))
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return "", &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0) // with both ends held, neither the shim nor the keeper waits for the other, or finds the end before the beginning
	if err != nil {
		return "", err
	}
	o.held = append(o.held, f)
	return filepath.Join(made, string(s)), nil
}

func untilTaken(ctx context.Context, made string) error {
	ctx, cancel := context.WithTimeout(ctx, keeperTime)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		if _, err := os.Stat(filepath.Join(made, offered)); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ErrNoKeeper
		}
	}
}

// Sweep removes what an agent that was killed left of outputs that it was making in the directory at. That takes a moment, so one of before keeperTime is nobody's.
func Sweep(at string) error {
	left, err := filepath.Glob(filepath.Join(at, hidden+"*"))
	for _, dir := range left {
		if info, gone := os.Stat(dir); gone == nil && time.Since(info.ModTime()) > keeperTime {
			removeErr := os.RemoveAll(dir)
			err = errors.Join(err, removeErr)
		}
	}
	return err
}

// Release is called when the shim has the pipes, or will never have them: without a writer they are at their end, and the keeper removes them.
func (o *Output) Release() {
	for _, f := range o.held {
		f.Close()
	}
	o.held = nil
}
