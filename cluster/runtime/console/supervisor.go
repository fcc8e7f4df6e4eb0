package console

import (
	"context"
	"fmt"
	"time"
)

// supervisor applies a client's signals and its departure to a process.
type supervisor struct {
	*Console
	process Process
	client  Client
	out     *output

	kill    <-chan time.Time // set by the first signal
	stopped string           // why the command was stopped for its client
}

// run returns when the process has exited or ctx has ended.
func (s *supervisor) run(ctx context.Context) Result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	exited := make(chan Result, 1)
	go func() {
		code, err := s.process.Wait(ctx)
		exited <- Result{Code: code, Err: err}
	}()
	in := &input{Console: s.Console, process: s.process}
	gone := s.client.Gone
	if gone == nil {
		s.leave(ctx, in)
	} else if s.client.Stdin != nil {
		go in.forward(ctx, s.client.Stdin)
	}
	for {
		select {
		case res := <-exited:
			if s.kill != nil { // a child must not see the end of a partial input
				s.signal(ctx, "SIGKILL")
			}
			return res
		case size := <-s.client.Resize:
			_ = s.process.Resize(ctx, size) // a failed resize must not end the session
		case name := <-s.client.Signals:
			s.signal(ctx, name)
		case <-s.kill:
			s.signal(ctx, "SIGKILL")
		case <-gone:
			gone = nil
			s.leave(ctx, in)
		}
	}
}

func (s *supervisor) signal(ctx context.Context, name string) {
	_ = s.process.Signal(ctx, name) // it may have just exited
	if s.kill == nil {
		s.kill = time.After(s.Grace)
	}
}

// leave continues the command without its client, unless it has received a part of its input. That input is never
// closed, because the command would take it for complete, and might commit half an import.
func (s *supervisor) leave(ctx context.Context, in *input) {
	s.out.switchToLog()
	switch isPartial := in.abandon(); {
	case s.kill != nil: // it is stopping already
	case s.TTY && (isPartial || s.client.StopsCommand):
		s.stopped = "its terminal was closed"
		s.signal(ctx, "SIGHUP")
	case isPartial:
		s.stopped = "its input was incomplete"
		s.signal(ctx, "SIGTERM")
	case s.client.StopsCommand:
		s.stopped = "its client disconnected"
		s.signal(ctx, "SIGTERM")
	default:
		go in.end(ctx)
		if s.client.OnContinue != nil {
			s.client.OnContinue()
		}
	}
}

func (s *supervisor) summarize(res Result) string {
	switch {
	case res.Err != nil:
		return "the command's exit code is unknown: " + res.Err.Error()
	case s.stopped != "":
		return fmt.Sprintf("the command was stopped because %s, and exited with code %d", s.stopped, res.Code)
	}
	return fmt.Sprintf("the command exited with code %d", res.Code)
}
