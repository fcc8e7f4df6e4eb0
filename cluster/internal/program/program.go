// Package program runs the programs that an agent's own configuration names. They have the agent's privileges, so
// neither the API nor Git can name one.
package program

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxOutput  = 64 << 10
	searchPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// Resolve returns the real path of the program of the flag --KIND-command, if nobody but root and the agent's user
// can replace it.
func Resolve(kind, name string) (string, error) {
	if !filepath.IsAbs(name) {
		return "", fmt.Errorf("gitopsd has no %s command; start every server with --%[1]s-command /ABSOLUTE/PATH", kind)
	}
	program, err := filepath.EvalSymlinks(name)
	if err != nil {
		return "", fmt.Errorf("--%s-command: %w", kind, err)
	}
	for path := program; ; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		if err != nil {
			return "", fmt.Errorf("--%s-command: %w", kind, err)
		}
		owner := int(info.Sys().(*syscall.Stat_t).Uid)
		isShared := info.Mode()&0o022 != 0 && (!info.IsDir() || info.Mode()&fs.ModeSticky == 0)
		switch {
		case isShared || owner != 0 && owner != os.Geteuid():
			return "", fmt.Errorf("other users can change the %s command; run `chown root %s` and `chmod go-w %[2]s`",
				kind, manifest.ShellWord(path))
		case path == program && (!info.Mode().IsRegular() || info.Mode()&0o100 == 0):
			return "", fmt.Errorf("the %s command %s is not an executable file", kind, path)
		case path == "/":
			return program, nil
		}
	}
}

// Command prepares a resolved program. When ctx ends, its process group is killed.
func Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Dir = []string{searchPath, "HOME=/root"}, "/" // the agent's environment can hold a join token
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// Tail keeps the last 64 KiB that are written to it.
type Tail struct {
	Data  []byte
	IsCut bool // there was more
}

func (t *Tail) Write(p []byte) (int, error) {
	t.Data = append(t.Data, p...)
	if extra := len(t.Data) - maxOutput; extra > 0 {
		t.Data, t.IsCut = t.Data[extra:], true
	}
	return len(p), nil
}
