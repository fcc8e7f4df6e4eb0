package hook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/gitopsd/gitopsd/cluster/internal/program"
)

// Command is the program of a command hook. It runs with the agent's privileges, so only the agent's own
// configuration can name it, and neither the API nor Git.
type Command struct {
	Path string // empty if this server has none
	// Log is the file that receives the output of the latest run. It may hold secrets, so it stays on the machine.
	Log string
}

// resolve returns the program's real path, if nobody but root and the agent's user can replace it.
func (c Command) resolve() (string, error) { return program.Resolve("hook", c.Path) }

// run passes a message to the program on standard input. When ctx ends, it kills the program's process group.
func (c Command) run(ctx context.Context, message []byte) error {
	path, err := c.resolve()
	if err != nil {
		return err
	}
	var output program.Tail
	cmd := program.Command(ctx, path)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(append(message, '\n')), &output, &output
	err = cmd.Run()
	_ = os.WriteFile(c.Log, output.Data, 0o600) // a full disk must not fail the hook
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // it succeeded and left a process in the background
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("%s did not finish within %s; see %s", c.Path, callTimeout, c.Log)
	}
	return fmt.Errorf("%s: %w; see %s", c.Path, err, c.Log)
}
