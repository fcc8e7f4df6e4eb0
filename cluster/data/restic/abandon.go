package restic

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"sync"
	"time"
)

// This file gives up on a restic that the kernel does not let exit, as on a frozen file system or a dead NFS mount.
// SIGKILL stays pending for such a process, so it ends as soon as its system call returns.

// killGrace is how long a killed process gets to exit.
const killGrace = time.Second

var errAbandoned = errors.New("restic hangs in the kernel; check the file system of the repository")

// waitOrAbandon waits for a command that was created with ctx. After ctx ends, it waits only until the command should
// have been killed.
func waitOrAbandon(ctx context.Context, cmd *exec.Cmd) error {
	exited, limit := make(chan error, 1), cmd.WaitDelay+killGrace
	go func() { exited <- cmd.Wait() }()
	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-exited:
		return err
	case <-time.After(limit):
		_ = cmd.Process.Kill() // in case Wait is late; an error means that the process has exited
		return errAbandoned
	}
}

// detachableWriter keeps the output of an abandoned process from a caller that has returned.
type detachableWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *detachableWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.to.Write(p)
}

func (w *detachableWriter) detach() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.to = io.Discard
}
