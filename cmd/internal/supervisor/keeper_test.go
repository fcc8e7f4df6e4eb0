package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// A keeper of logs goes on while a container writes that could not be removed; that must not hold up a teardown.
func TestKeeperThatDoesNotEndIsStopped(t *testing.T) { // not in parallel: a program can't be started while another test forks with its file open
	dir := t.TempDir()
	program := filepath.Join(dir, "keeper")
	if err := os.WriteFile(program, []byte("#!/bin/sh\ntrap '' TERM\n: > \"$2\"\nwhile :; do sleep 0.1; done\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	k := &Keeper{
		Program: program, Job: "logs", Input: filepath.Join(dir, "ready"),
		PIDFile: filepath.Join(dir, "pid"), LogFile: filepath.Join(dir, "log"),
		Logger: slog.New(slog.DiscardHandler), stopTimeout: 100 * time.Millisecond,
	}
	if err := k.start(nil); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, 10*time.Second, "the table, after which the keeper ignores SIGTERM", k.needed)
	if err := k.Stop(t.Context()); err != nil {
		t.Error(err)
	}
	if _, alive := k.alive(); alive {
		t.Error("it still runs")
	}
}

// A restart of the agent leaves a keeper as it is. After an upgrade it is the new program that runs, else what the release mends stays as it was until the machine restarts.
func TestKeeperIsUpgraded(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cat, err := exec.LookPath("cat") // it waits for who writes into the table
	if err != nil {
		t.Skip(err)
	}
	program, err := os.ReadFile(cat)
	if err != nil {
		t.Fatal(err)
	}
	k := &Keeper{
		Program: filepath.Join(dir, "keeper"), Job: "names", Input: filepath.Join(dir, "table"),
		PIDFile: filepath.Join(dir, "pid"), LogFile: filepath.Join(dir, "log"),
		Logger: slog.New(slog.DiscardHandler), stopTimeout: 100 * time.Millisecond,
	}
	install := func(program []byte) {
		t.Helper()
		if err := errors.Join(os.WriteFile(k.Program+".new", program, 0o700), os.Rename(k.Program+".new", k.Program)); err != nil {
			t.Fatal(err)
		}
	}
	agent := func(was int) int { // starts, has a keeper that is another one than that, and ends
		t.Helper()
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- k.Run(ctx) }()
		var pid int
		wait.Until(t, 10*time.Second, "a new keeper", func() (alive bool) {
			pid, alive = k.alive()
			return alive && pid != was
		})
		stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		return pid
	}
	if err := syscall.Mkfifo(k.Input, 0o600); err != nil {
		t.Fatal(err)
	}
	install(program)
	first := agent(0)
	defer func() { _ = k.Stop(context.Background()) }()
	install(program) // the same release once more
	if again := agent(0); again != first {
		t.Error("it was replaced by a restart of the agent")
	}
	install(append(program, 0))
	if next := agent(first); next == first {
		t.Error("the old program runs on after an upgrade")
	}
}

func TestFailureOfAKeeperIsLogged(t *testing.T) {
	dir := t.TempDir()
	agentLog, err := os.Create(filepath.Join(dir, "agent"))
	if err != nil {
		t.Fatal(err)
	}
	defer agentLog.Close()
	k := &Keeper{
		Program: "false", Job: "tunnel", PIDFile: filepath.Join(dir, "pid"), LogFile: filepath.Join(dir, "log"),
		Logger: slog.New(slog.NewTextHandler(agentLog, nil)),
	}
	if err := k.start(nil); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, 10*time.Second, "the exit status and the keeper's log file", func() bool {
		text, _ := os.ReadFile(agentLog.Name())
		return strings.Contains(string(text), "exit status 1") && strings.Contains(string(text), k.LogFile)
	})
}
