package api

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"strings"
	"time"
)

// Endpoint is a typed route that a feature serves. Server, client and the OpenAPI description all
// derive from it. For GET, In is a struct of string fields, sent as query parameters under their
// JSON names; otherwise In is the JSON body.
type Endpoint[In, Out any] struct{ declared *declaredEndpoint }

// Stream is the Out of an endpoint whose response is not one JSON value.
type Stream struct{}

// StackQuery selects one stack, or all visible stacks if it is empty.
type StackQuery struct {
	Stack string `json:"stack"`
}

// declaredEndpoint does the work of an [Endpoint]. The compiler builds every method of a generic type three times for
// each instance, in each package that uses it, so those methods only convert types and are not inlined.
type declaredEndpoint struct {
	pattern, summary string
	least            Role
	scoped           bool
	in, out          reflect.Type
}

// declaredEndpoints is filled while the package variables are initialized.
var declaredEndpoints []declaredEndpoint

//go:noinline
func newEndpoint[In, Out any](pattern string, least Role, scoped bool, summary string) Endpoint[In, Out] {
	return Endpoint[In, Out]{declareEndpoint(pattern, least, scoped, summary, (*In)(nil), (*Out)(nil))}
}

// declareEndpoint takes the types of the request and the response as pointers.
func declareEndpoint(pattern string, least Role, scoped bool, summary string, in, out any) *declaredEndpoint {
	e := declaredEndpoint{pattern, summary, least, scoped, reflect.TypeOf(in).Elem(), reflect.TypeOf(out).Elem()}
	declaredEndpoints = append(declaredEndpoints, e)
	return &e
}

func (e *declaredEndpoint) hasBody() bool { return !strings.HasPrefix(e.pattern, http.MethodGet) }

func parameterName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

// route decodes the request and passes a pointer to it to h.
func (e *declaredEndpoint) route(h func(*Server, http.ResponseWriter, *http.Request, Reader, any) error) Route {
	handler := func(w http.ResponseWriter, r *http.Request, reader Reader) error {
		in := reflect.New(e.in).Interface()
		if !e.hasBody() {
			for field, value := range reflect.ValueOf(in).Elem().Fields() {
				value.SetString(r.URL.Query().Get(parameterName(field)))
			}
		} else if err := reader.server.read(w, r, maxBody, in); err != nil {
			return err
		}
		return h(reader.server, w, r, reader, in)
	}
	return Route{Pattern: e.pattern, Role: e.least, Scoped: e.scoped, Handler: handler}
}

// Handle returns the route that responds with the result of h.
//
//go:noinline
func (e Endpoint[In, Out]) Handle(h func(context.Context, Reader, In) (Out, error)) Route {
	return e.declared.handle(func(ctx context.Context, r Reader, in any) (any, error) { return h(ctx, r, *in.(*In)) })
}

//go:noinline
func (e *declaredEndpoint) handle(h func(context.Context, Reader, any) (any, error)) Route {
	return e.route(func(_ *Server, w http.ResponseWriter, r *http.Request, reader Reader, in any) error {
		out, err := h(r.Context(), reader, in)
		if err != nil {
			return err
		}
		return reply(w, out)
	})
}

// HandleStream returns the route that sends what h writes. Each write is flushed and has its own
// deadline. The context ends at shutdown and when the caller's token is revoked. An error after the
// first write aborts the connection, so the client cannot mistake a partial stream for a whole one.
//
//go:noinline
func (e Endpoint[In, Out]) HandleStream(h func(context.Context, Reader, In, io.Writer) error) Route {
	return e.declared.handleStream(func(ctx context.Context, r Reader, in any, w io.Writer) error {
		return h(ctx, r, *in.(*In), w)
	})
}

//go:noinline
func (e *declaredEndpoint) handleStream(h func(context.Context, Reader, any, io.Writer) error) Route {
	return e.route(func(s *Server, w http.ResponseWriter, r *http.Request, reader Reader, in any) error {
		ctx, stop := s.untilClosing(r)
		defer stop()
		w.Header().Set("Content-Type", "application/octet-stream")
		out := &streamWriter{w: w, timeout: s.writeTimeout}
		err := h(ctx, reader, in, out)
		if err == nil {
			_, err = out.Write(nil) // renews the deadline for the final chunk
		}
		if err != nil && out.started {
			s.cfg.Log.Debug("stream aborted", "route", e.pattern, "error", err)
			panic(http.ErrAbortHandler)
		}
		return err
	})
}

type streamWriter struct {
	w       http.ResponseWriter
	timeout time.Duration
	started bool
}

func (s *streamWriter) Write(p []byte) (int, error) {
	s.started = true
	rc := http.NewResponseController(s.w)
	if err := rc.SetWriteDeadline(time.Now().Add(s.timeout)); err != nil {
		return 0, err
	}
	n, err := s.w.Write(p)
	if err != nil {
		return n, err
	}
	return n, rc.Flush()
}

func (e *declaredEndpoint) request(in any) (method, path string, query url.Values, body any) {
	method, path, _ = strings.Cut(e.pattern, " ")
	if e.hasBody() {
		return method, path, nil, in
	}
	query = url.Values{}
	for field, value := range reflect.ValueOf(in).Fields() {
		if value.String() != "" {
			query.Set(parameterName(field), value.String())
		}
	}
	return method, path, query, nil
}

// Call sends a request and decodes the response.
//
//go:noinline
func (e Endpoint[In, Out]) Call(ctx context.Context, c *Client, in In) (Out, error) {
	var out Out
	err := e.declared.call(ctx, c, in, &out)
	return out, err
}

func (e *declaredEndpoint) call(ctx context.Context, c *Client, in, out any) error {
	method, path, query, body := e.request(in)
	return c.decodeResponse(ctx, method, path, query, body, out)
}

// Open sends a request and returns the response body, which the caller must close.
//
//go:noinline
func (e Endpoint[In, Out]) Open(ctx context.Context, c *Client, in In) (io.ReadCloser, error) {
	return e.declared.open(ctx, c, in)
}

func (e *declaredEndpoint) open(ctx context.Context, c *Client, in any) (io.ReadCloser, error) {
	method, path, query, body := e.request(in)
	resp, err := c.do(ctx, method, path, query, body, nil)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}
