// Package supervisor starts, adopts and stops the gitops-keeper processes of an agent.
//
// A [Keeper] runs in its own session and outlives the agent; the next agent adopts it through its PID
// file. A [CrashHelper] is tied to one run of the agent and acts when that run crashes.
package supervisor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// restartPause is the least time between two starts of a keeper.
	restartPause = time.Second
	// checkInterval is how often a keeper is checked if no event would say that it must be started.
	checkInterval = 2 * time.Second
)

// Keeper supervises one process of `gitops-keeper JOB INPUT`.
type Keeper struct {
	Program string // path of gitops-keeper
	Job     string // logs, names, tunnel, lease or vouch
	Input   string // a file or directory; except for names, the process only runs while it exists
	PIDFile string
	LogFile string
	Logger  *slog.Logger

	stopTimeout time.Duration // zero means the constant stopTimeout
}

// Run keeps the process running until ctx ends, and then leaves it running.
//
// A process of an earlier release is replaced, because it could not read newer input. The log keeper
// is the exception: stopping it would lose output, and it exits with the last container.
func (k *Keeper) Run(ctx context.Context) error {
	if pid, alive := k.alive(); alive && k.Job != "logs" && !sameProgram(fmt.Sprintf("/proc/%d/exe", pid), k.Program) {
		k.Logger.Info("replacing gitops-keeper with the installed version", "work", k.Job, "pid", pid)
		if err := k.Stop(ctx); err != nil && ctx.Err() == nil {
			k.Logger.Warn("failed to replace gitops-keeper", "work", k.Job, "err", err)
		}
	}
	events := newEvents()
	defer events.stop()
	return events.work(k.Job).Run(ctx, func(context.Context, *state.View) (time.Duration, error) {
		_, isAlive := k.alive()
		if !isAlive && !k.needed() {
			err := events.awaitFile(k.Input)
			if !k.needed() { // it may have appeared before the watch
				return intervalAfter(err), nil
			}
		}
		if !isAlive {
			if err := k.start(nil); err != nil {
				k.Logger.Error("failed to start gitops-keeper; retrying", "work", k.Job, "err", err)
			}
		}
		return intervalAfter(events.awaitExit(k)), nil
	})
}

// sameProgram reports whether two files have the same content. Unreadable files count as equal.
func sameProgram(runs, installed string) bool {
	a, err := os.Stat(runs)
	b, failed := os.Stat(installed)
	if err != nil || failed != nil || os.SameFile(a, b) {
		return true
	}
	var sums [2][sha256.Size]byte
	for i, path := range []string{runs, installed} {
		f, err := os.Open(path)
		if err != nil {
			return true
		}
		h := sha256.New()
		_, err = io.Copy(h, f)
		if errors.Join(err, f.Close()) != nil {
			return true
		}
		h.Sum(sums[i][:0])
	}
	return sums[0] == sums[1]
}

func (k *Keeper) needed() bool {
	_, err := os.Stat(k.Input)
	return k.Job == "names" || err == nil
}

// alive finds the running keeper: the process of the pid file, if it is what we started.
func (k *Keeper) alive() (int, bool) {
	b, err := os.ReadFile(k.PIDFile)
	if err != nil {
		return 0, false
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0, false
	}
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return pid, err == nil && bytes.Contains(line, []byte(k.Job+"\x00"+k.Input+"\x00"))
}

func (k *Keeper) start(stdin io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(k.PIDFile), 0o711); err != nil {
		return err
	}
	out, err := os.OpenFile(k.LogFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	cmd := exec.Command(k.Program, k.Job, k.Input)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	k.Logger.Info("started gitops-keeper", "work", k.Job, "pid", cmd.Process.Pid)
	go func() {
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() > 0 { // a signal may be our own
			k.Logger.Error("gitops-keeper failed", "work", k.Job, "err", err, "log", k.LogFile)
		}
	}()
	return os.WriteFile(k.PIDFile, []byte(strconv.Itoa(cmd.Process.Pid)+"\n"), 0o600)
}

// stopTimeout is how long a keeper may take to exit. The log keeper continues while a container that
// could not be removed still writes.
const stopTimeout = 5 * time.Second

// Stop terminates the process, kills it after a timeout, and waits until it has exited.
func (k *Keeper) Stop(ctx context.Context) error {
	pid, alive := k.alive()
	if !alive {
		return nil
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("stop gitops-keeper: %w", err)
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	limit := time.NewTimer(cmp.Or(k.stopTimeout, stopTimeout))
	defer limit.Stop()
	for {
		if _, alive := k.alive(); !alive {
			return os.Remove(k.PIDFile)
		}
		select {
		case <-limit.C:
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may be gone by now
		case <-ctx.Done():
			return fmt.Errorf("stop gitops-keeper: %w", ctx.Err())
		case <-tick.C:
		}
	}
}
