// Package console connects a client to the process of `gitopsctl run` or `exec`, and lets that process outlive it.
//
// The streams are named pipes in a directory, from which a restarted agent resumes. While the client is connected,
// only it gets the output. Afterward, the output and the exit code go to a task log.
package console

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Process is a started process in a container.
type Process interface {
	Wait(ctx context.Context) (code int, err error)
	Signal(ctx context.Context, name string) error
	Resize(ctx context.Context, size [2]uint16) error
	// CloseInput closes the runtime's own end of the input pipe. The process sees no end of its input before that.
	CloseInput(ctx context.Context) error
	// Release frees what the runtime holds for a process that has exited.
	Release(ctx context.Context)
}

// Pipes are the paths of a process's streams. A stream that it lacks is empty.
type Pipes struct {
	Stdin, Stdout, Stderr string
	Size                  [2]uint16 // columns and rows of a terminal
}

// Command describes a process. It is stored beside the pipes, and has no arguments or variables.
type Command struct {
	ID        string        `json:"id"` // the name of its log, in the form of a task ID
	Task      string        `json:"task"`
	Service   string        `json:"service"`
	Container string        `json:"container"`
	Exec      string        `json:"exec,omitempty"` // empty for the container's first process
	LogDir    string        `json:"logDir"`
	Grace     time.Duration `json:"grace"` // from the first signal to the kill
	TTY       bool          `json:"tty,omitempty"`
	HasInput  bool          `json:"hasInput,omitempty"`
}

// Client is the other end of a console.
type Client struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Resize         <-chan [2]uint16
	Signals        <-chan string
	// Gone is closed when the client disconnects. Nil means that there is no client.
	Gone <-chan struct{}
	// StopsCommand ends the command with the client in any case.
	StopsCommand bool
	// OnContinue, if set, is called when the command continues without its client.
	OnContinue func()
}

// Console holds the pipes of one command.
type Console struct {
	Command
	dir     string
	outputs []*os.File // standard output, and standard error unless there is a terminal
}

const commandFile = "command.json"

// Create creates a console in a new directory.
func Create(dir string, cmd Command) (*Console, error) {
	c := &Console{Command: cmd, dir: dir}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return nil, err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	text, err := json.Marshal(cmd)
	pipes := c.Pipes()
	for _, path := range []string{pipes.Stdin, pipes.Stdout, pipes.Stderr} {
		if err == nil && path != "" {
			err = unix.Mkfifo(path, 0o600)
		}
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, commandFile), text, 0o600)
	}
	if err != nil {
		c.Remove()
		return nil, err
	}
	return Open(dir)
}

// Open opens an existing console. It removes one that is incomplete.
func Open(dir string) (*Console, error) {
	c := &Console{dir: dir}
	if err := c.open(); err != nil {
		c.Remove()
		return nil, err
	}
	return c, nil
}

func (c *Console) open() error {
	text, err := os.ReadFile(filepath.Join(c.dir, commandFile))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &c.Command); err != nil {
		return err
	}
	for _, path := range []string{c.Pipes().Stdout, c.Pipes().Stderr} {
		if path == "" {
			continue
		}
		pipe, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		c.outputs = append(c.outputs, pipe)
	}
	return nil
}

// Pipes returns the paths to start the process with.
func (c *Console) Pipes() Pipes {
	p := Pipes{Stdout: filepath.Join(c.dir, "stdout")}
	if c.HasInput || c.TTY {
		p.Stdin = filepath.Join(c.dir, "stdin")
	}
	if !c.TTY {
		p.Stderr = filepath.Join(c.dir, "stderr")
	}
	return p
}

func (c *Console) closeOutputs() {
	for _, pipe := range c.outputs {
		pipe.Close()
	}
}

// Remove deletes a console that will not be served.
func (c *Console) Remove() {
	c.closeOutputs()
	_ = os.RemoveAll(c.dir) // otherwise the next agent does
}

// Result is how a command ended.
type Result struct {
	Code int
	Err  error
	// Summary is the last line of the log. It is empty if the client stayed, or the command still runs.
	Summary string
}

// Serve carries the streams until the process has exited and its output is delivered, and removes the console. If ctx
// ends first, the process keeps running, and [Open] can resume.
func (c *Console) Serve(ctx context.Context, p Process, client Client) Result {
	defer context.AfterFunc(ctx, c.closeOutputs)()
	out := &output{dir: c.LogDir}
	defer out.close()
	if client.Gone == nil {
		out.switchToLog()
	}
	var copying sync.WaitGroup
	for i, pipe := range c.outputs {
		copying.Go(func() { out.copy(pipe, streams[i], []io.Writer{client.Stdout, client.Stderr}[i]) })
	}
	s := supervisor{Console: c, process: p, client: client, out: out}
	res := s.run(ctx)
	out.drain(c.outputs)
	copying.Wait()
	if ctx.Err() != nil {
		out.switchToLog()
		return Result{Err: errors.New("the node's agent has stopped")}
	}
	if summary := s.summarize(res); out.note(summary) {
		res.Summary = summary
	}
	p.Release(ctx)
	c.Remove()
	return res
}
