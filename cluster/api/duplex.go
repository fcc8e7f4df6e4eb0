package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
)

// Session is a route that carries bytes in both directions after its JSON request, in the frames of
// an exec session.
type Session[In any] struct{ declared *declaredEndpoint }

// Transfer is the server side of a session. Its input reports io.EOF only if the client sent all of it.
type Transfer func(ctx context.Context, in io.Reader, out io.Writer) error

func newSession[In any](pattern string, least Role, scoped bool, summary string) Session[In] {
	summary += " (Upgrade: " + execProtocol + ")"
	return Session[In]{declareEndpoint(pattern, least, scoped, summary, (*In)(nil), (*Stream)(nil))}
}

// Handle returns the route that checks a request with accept, and then runs the transfer.
func (e Session[In]) Handle(accept func(context.Context, Reader, In) (Transfer, error)) Route {
	return e.declared.handleSession(func(ctx context.Context, r Reader, in any) (Transfer, error) {
		return accept(ctx, r, *in.(*In))
	})
}

//go:noinline
func (e *declaredEndpoint) handleSession(accept func(context.Context, Reader, any) (Transfer, error)) Route {
	return e.route(func(s *Server, w http.ResponseWriter, r *http.Request, reader Reader, in any) error {
		if r.Header.Get("Upgrade") != execProtocol {
			return Invalidf("%s needs the header Upgrade: %s", e.pattern, execProtocol)
		}
		ctx, cancel := s.untilClosing(r)
		defer cancel()
		transfer, err := accept(ctx, reader, in)
		if err != nil {
			return err
		}
		return upgradeToSession(ctx, cancel, w, r, ExecRequest{Stdin: true}, transferCommand{run: transfer})
	})
}

// transferCommand runs a transfer as the command of an exec session, which calls only Exec.
type transferCommand struct {
	Live
	run Transfer
}

func (t transferCommand) Exec(ctx context.Context, _ ExecRequest, streams ExecStreams) (int, error) {
	if in, ok := streams.Stdin.(io.Closer); ok {
		defer context.AfterFunc(ctx, func() { in.Close() })()
	}
	if err := t.run(ctx, streams.Stdin, streams.Stdout); err != nil {
		return 0, newError(KindOf(err), err.Error())
	}
	return 0, nil
}

// Run sends in, which may be nil, and copies the response to out until the server ends the session.
// A read of in may still be in progress when it returns.
func (e Session[In]) Run(ctx context.Context, c *Client, request In, in io.Reader, out io.Writer) error {
	return e.declared.runSession(ctx, c, request, in, out)
}

func (e *declaredEndpoint) runSession(ctx context.Context, c *Client, request any, in io.Reader, out io.Writer) error {
	method, path, query, body := e.request(request)
	resp, err := c.do(ctx, method, path, query, body, http.Header{"Connection": {"Upgrade"}, "Upgrade": {execProtocol}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok {
		return fmt.Errorf("%s: unexpected response %s from the daemon", path, resp.Status)
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if in != nil {
		go func() {
			frames := frameWriter{kind: FrameStdin, mu: new(sync.Mutex), w: conn}
			if _, err := io.Copy(frames, abortingReader{in, abort}); err == nil {
				_ = frames.send(Frame{Kind: FrameStdin}) // receive reports a broken connection
			}
		}()
	}
	if _, err = receive(ctx, conn, ClientStreams{Stdout: out, Stderr: io.Discard}); err != nil {
		return cmp.Or(context.Cause(ctx), errors.Unwrap(err), err) // unwrapping drops the prefix "exec"
	}
	return nil
}

// abortingReader ends a session whose input fails, so that a part is never taken for the whole.
type abortingReader struct {
	io.Reader
	abort context.CancelCauseFunc
}

func (r abortingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		r.abort(err)
	}
	return n, err
}
