package taskops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// attachLinger is how long the output is still shown after the end of the input.
	attachLinger = time.Second
	attachPoll   = 250 * time.Millisecond
	// terminalBacklog keeps the input below the 4 KiB that a terminal buffers.
	terminalBacklog = 2048
	terminalMajor   = 136 // of /dev/pts
)

// attach writes to the standard input of a container's process, and follows its log. The input stays open afterward,
// so detaching does not end the process.
func (h handlers) attach(ctx context.Context, r api.Reader, req api.TaskAccess) (api.Transfer, error) {
	remote, pid, err := h.locate(ctx, r, req, "attach")
	if remote != nil || err != nil {
		return relay(api.Attach, remote, req), err
	}
	v := h.View()
	task, _ := v.Tasks.Get(req.Task)
	name := cmp.Or(req.Container, task.Value.Service)
	if c := v.ServiceSpec(task.Value.Spec).Container(name); c == nil || !c.StdinOpen {
		return nil, api.Conflictf("%s has no open standard input; set `stdin_open: true`, or run `gitopsctl logs -f %[1]s`",
			task.Value.Key())
	}
	query := api.LogQuery{Stack: task.Value.Stack, Task: req.Task, Container: name, Follow: true, Since: time.Now(), Tail: -1}
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		input, err := openInput(ctx, pid)
		if err != nil {
			return fmt.Errorf("open the input of %s: %w", req.Task, err)
		}
		defer input.Close()
		go func() {
			_, err := io.Copy(input, in)
			ctxtime.Sleep(ctx, attachLinger)
			end(err)
		}()
		go func() {
			for unix.Kill(pid, 0) == nil && ctxtime.Sleep(ctx, attachPoll) { // the condition waits
			}
			ctxtime.Sleep(ctx, attachLinger)
			end(nil)
		}()
		err = h.Live.Logs(ctx, query, func(line api.LogLine) error {
			if !line.Partial {
				line.Text = append(line.Text, '\n')
			}
			_, err := out.Write(line.Text)
			return err
		})
		if err = cmp.Or(context.Cause(ctx), err); errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	}, nil
}

// openInput opens the standard input of a process. The container controls what that is, so anything but a pipe or a
// pseudoterminal is refused before it is opened.
func openInput(ctx context.Context, pid int) (io.WriteCloser, error) {
	handle, err := unix.Open(fmt.Sprintf("/proc/%d/fd/0", pid), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(handle)
	var info unix.Stat_t
	if err := unix.Fstat(handle, &info); err != nil {
		return nil, err
	}
	isTerminal := info.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(info.Rdev) == terminalMajor
	if !isTerminal && info.Mode&unix.S_IFMT != unix.S_IFIFO {
		return nil, errors.New("the program has replaced it")
	}
	file, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", handle), os.O_WRONLY|unix.O_NOCTTY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if isTerminal {
		return terminalInput{ctx, file}, nil
	}
	return file, nil
}

// terminalInput types into a terminal. Its other end belongs to the runtime, which offers no input.
type terminalInput struct {
	ctx  context.Context
	file *os.File
}

func (t terminalInput) Close() error { return t.file.Close() }

func (t terminalInput) Write(p []byte) (n int, err error) {
	conn, err := t.file.SyscallConn()
	for err == nil && n < len(p) {
		var pending int
		var failure error
		err = conn.Control(func(fd uintptr) {
			if pending, failure = unix.IoctlGetInt(int(fd), unix.TIOCINQ); failure == nil && pending < terminalBacklog {
				failure = unix.IoctlSetPointerInt(int(fd), unix.TIOCSTI, int(p[n])*0x01010101) // in either byte order
				n++
			}
		})
		if err = cmp.Or(err, failure); pending >= terminalBacklog && !ctxtime.Sleep(t.ctx, attachPoll) {
			err = t.ctx.Err()
		}
	}
	return n, err
}
