package hook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const (
	maxOutput  = 64 << 10
	searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// Command is the program of a command hook. It runs with the agent's privileges, so only the agent's own
// configuration can name it, and neither the API nor Git.
type Command struct {
	Path string // empty if this server has none
	// Log is the file that receives the output of the latest run. It may hold secrets, so it stays on the machine.
	Log string
}

// resolve returns the program's real path, if nobody but root and the agent's user can replace it.
func (c Command) resolve() (string, error) {
	if !filepath.IsAbs(c.Path) {
		return "", errors.New("gitopsd has no hook command; start every server with --hook-command /ABSOLUTE/PATH")
	}
	program, err := filepath.EvalSymlinks(c.Path)
	if err != nil {
		return "", fmt.Errorf("--hook-command: %w", err)
	}
	for path := program; ; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		if err != nil {
			return "", fmt.Errorf("--hook-command: %w", err)
		}
		owner := int(info.Sys().(*syscall.Stat_t).Uid)
		isShared := info.Mode()&0o022 != 0 && (!info.IsDir() || info.Mode()&fs.ModeSticky == 0)
		switch {
		case isShared || owner != 0 && owner != os.Geteuid():
			return "", fmt.Errorf("other users can change the hook command; run `chown root %s` and `chmod go-w %[1]s`", path)
		case path == program && (!info.Mode().IsRegular() || info.Mode()&0o100 == 0):
			return "", fmt.Errorf("the hook command %s is not an executable file", path)
		case path == "/":
			return program, nil
		}
	}
}

// run passes a message to the program on standard input. When ctx ends, it kills the program's process group.
func (c Command) run(ctx context.Context, message []byte) error {
	program, err := c.resolve()
	if err != nil {
		return err
	}
	var output tail
	cmd := exec.CommandContext(ctx, program)
	cmd.Env, cmd.Dir = []string{searchPath, "HOME=/root"}, "/" // the agent's environment can hold a join token
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(append(message, '\n')), &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	err = cmd.Run()
	_ = os.WriteFile(c.Log, output.data, 0o600) // a full disk must not fail the hook
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // it succeeded and left a process in the background
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s did not finish within %s; see %s", c.Path, callTimeout, c.Log)
	}
	return fmt.Errorf("%s: %w; see %s", c.Path, err, c.Log)
}

// tail keeps the end of what is written to it.
type tail struct{ data []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	t.data = t.data[max(0, len(t.data)-maxOutput):]
	return len(p), nil
}
