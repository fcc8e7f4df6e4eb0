package tasklog

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// offer makes an output and opens what a shim would.
func offer(t *testing.T, at, log string, terminal bool) (stdout, stderr *os.File) {
	t.Helper()
	o, err := Offer(t.Context(), at, "app", log, Options{}, terminal)
	if err != nil {
		t.Fatal(err)
	}
	defer o.Release()
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR, 0) // as the shim, which holds both ends
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	stdout = open(o.Stdout)
	if !terminal {
		stderr = open(o.Stderr)
	}
	return stdout, stderr
}

func say(t *testing.T, f *os.File, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := f.WriteString(text); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// A keeper that is told to end reads what is open to its end: at a shutdown that is what containers say last.
func TestKeepReadsAllToTheEnd(t *testing.T) {
	at, logs := t.TempDir(), t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- Keep(ctx, at, slog.New(slog.DiscardHandler)) }()
	app, appErr := offer(t, at, filepath.Join(logs, "app"), false)
	say(t, app, "one\ntwo\nno end")

	tty, _ := offer(t, at, filepath.Join(logs, "tty"), true)
	say(t, tty, "a terminal\r\n")
	off, offErr := offer(t, at, "", false)
	say(t, off, strings.Repeat("x", 1<<20)) // more than a pipe holds: somebody reads
	say(t, offErr)

	cancel()
	say(t, appErr, "last ", "word\n")
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	got := strings.Join(read(t, filepath.Join(logs, "app"), Query{}), ",")
	if got != "1 one,1 two,1 no end,1 last word" {
		t.Errorf("the log is %s", got)
	}
	if got := read(t, filepath.Join(logs, "tty"), Query{}); len(got) != 1 || got[0] != "1 a terminal\r" {
		t.Errorf("the terminal's log is %q", got)
	}
	if left, err := os.ReadDir(at); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestKeepEndsWithItsDirectory(t *testing.T) {
	at := filepath.Join(t.TempDir(), "output")
	if err := Keep(t.Context(), at, slog.New(slog.DiscardHandler)); err != nil {
		t.Errorf("without one: %v", err)
	}
	if err := os.Mkdir(at, 0o700); err != nil {
		t.Fatal(err)
	}
	var said bytes.Buffer
	done := make(chan error, 1)
	go func() { done <- Keep(t.Context(), at, slog.New(slog.NewTextHandler(&said, nil))) }()
	out, errs := offer(t, at, t.TempDir(), false)
	if err := Keep(t.Context(), at, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "another keeper") {
		t.Errorf("a second keeper: %v", err)
	}
	if err := os.RemoveAll(at); err != nil {
		t.Fatal(err)
	}
	say(t, out, "bye\n")
	say(t, errs)
	if err := <-done; err != nil || said.Len() > 0 {
		t.Errorf("%v; said %s", err, &said)
	}
}

func TestOfferWithoutAKeeper(t *testing.T) {
	at := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Offer(ctx, at, "app", t.TempDir(), Options{}, false); !errors.Is(err, ErrNoKeeper) {
		t.Errorf("error %v", err)
	}
	killed := filepath.Join(at, hidden+"app-1") // as an agent leaves it that was killed
	if err := os.Mkdir(killed, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, age := range []time.Duration{0, time.Hour} {
		if _, err := os.Stat(killed); err != nil {
			t.Errorf("an output that is being made: %v", err)
		}
		if err := errors.Join(os.Chtimes(killed, time.Now(), time.Now().Add(-age)), Sweep(at)); err != nil {
			t.Fatal(err)
		}
	}
	if left, err := os.ReadDir(at); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

// A log that can't be written must not hold up its container, and says what is missing when it can be written again.
func TestResumedLogThatCannotBeWritten(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	w := resume(filepath.Join("/proc/no", dir), 3, Options{})
	w.Add(noon, Stdout, false, []byte("lost"))
	w.Flush()
	w.dir = dir
	w.Add(noon, Stdout, false, []byte("kept"))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	got := read(t, dir, Query{})
	if len(got) != 2 || !strings.HasPrefix(got[0], "3 1 lines lost") || got[1] != "3 kept" {
		t.Errorf("%q", got)
	}
}
