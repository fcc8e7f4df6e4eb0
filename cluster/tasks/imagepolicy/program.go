package imagepolicy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/program"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxCause  = 300 // characters
	maxStderr = 64 << 10
)

// tail keeps the end of what is written to it.
type tail struct {
	data  []byte
	limit int // 0 is maxStderr
}

func (t *tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	t.data = t.data[max(0, len(t.data)-cmp.Or(t.limit, maxStderr)):]
	return len(p), nil
}

// noise matches colors, and the queries of URLs, which may be temporary credentials.
var noise = regexp.MustCompile(`\x1b\[[0-9;]*m|(https?://[^\s"?]+)\?[^\s"]*`)

// runProgram runs a program in dir with additional variables. Its error has the program's own explanation.
func runProgram(ctx context.Context, dir string, env []string, stdout io.Writer, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr tail
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, append(os.Environ(), env...), stdout, &stderr
	cmd.WaitDelay, cmd.SysProcAttr = time.Second, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Start()
	if err == nil {
		program.Unprotect(cmd.Process.Pid)
		err = cmd.Wait()
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return fmt.Errorf("%s is not in the PATH of gitopsd; install it on every node", name)
	case ctx.Err() != nil:
		return fmt.Errorf("%s did not finish: %w", name, ctx.Err())
	case len(bytes.TrimSpace(stderr.data)) == 0:
		return fmt.Errorf("%s: %w", name, err)
	}
	text := noise.ReplaceAllString(string(stderr.data), "$1")
	for _, start := range []string{"error during command execution:", "FATAL", "ERROR"} {
		if at := strings.LastIndex(text, start); at >= 0 {
			text = text[at+len(start):]
			break
		}
	}
	return fmt.Errorf("%s: %s", name, oneLine(manifest.MaskText(text), maxCause))
}

// oneLine returns one line of at most limit bytes.
func oneLine(text string, limit int) string {
	return clip.Bytes(strings.Join(strings.Fields(text), " "), limit)
}
