package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Client talks to a daemon. It is safe for concurrent use. Its errors are of type *Error where the daemon refused.
type Client struct {
	where        string
	http         *http.Client
	token        string      // the access token; empty if the connection identifies the caller
	hasResponded atomic.Bool // the daemon has responded at least once
	isConsistent atomic.Bool // every read is confirmed by the leader
	age          atomic.Int64

	needsAgentCheck atomic.Bool // see RefuseOutdatedAgent
}

// NewClient returns a client of the daemon on a Unix socket. It connects at the first request.
func NewClient(socket string) *Client {
	return NewClientTo(socket, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "unix", socket)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = errors.New("the socket does not exist; start gitopsd, or set --socket, GITOPSCTL_SOCKET or --context")
		case errors.Is(err, syscall.ECONNREFUSED):
			err = errors.New("connection refused; gitopsd is not running: start it and check its log")
		case errors.Is(err, fs.ErrPermission):
			err = errors.New("permission denied; run the command with sudo")
		}
		return conn, err
	})
}

// NewClientTo returns a client that opens its connections with dial. where names the daemon in errors. The messages of
// dial's errors are shown to users, and errors of type *Error are returned unchanged.
func NewClientTo(where string, dial func(ctx context.Context) (net.Conn, error)) *Client {
	t := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := dial(ctx)
			if err != nil {
				return nil, &dialError{err}
			}
			return conn, nil
		},
		DisableCompression:  true,
		MaxIdleConnsPerHost: 8,
		IdleConnTimeout:     time.Minute, // before the server's own
	}
	return &Client{where: where, http: &http.Client{Transport: t}}
}

// dialError means that no request was sent.
type dialError struct{ error }

func (e *dialError) Unwrap() error { return e.error }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// AskLeader makes all later reads consistent: they include everything that was committed before, as confirmed by the
// leader.
func (c *Client) AskLeader() { c.isConsistent.Store(true) }

// Age returns the staleness of the last response: the time since its node's last contact with the leader. It is 0 if
// the node did not report it.
func (c *Client) Age() time.Duration { return time.Duration(c.age.Load()) * time.Millisecond }

// NewRequestID generates an ID for an operation.
func NewRequestID() string {
	var b [12]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// HasToken reports whether the client signs in with an access token, and not through the local socket.
func (c *Client) HasToken() bool { return c.token != "" }

// Ping is [Client.Version] without the hash, for which the daemon reads its whole state.
func (c *Client) Ping(ctx context.Context) (Version, error) {
	return ask[Version](ctx, c, "GET", versionPath, params("hash", "false"), nil)
}

// Version returns the daemon's version and identity.
func (c *Client) Version(ctx context.Context) (Version, error) {
	return ask[Version](ctx, c, "GET", versionPath, nil, nil)
}

// Status returns the status of a stack, or of all stacks if the name is empty.
func (c *Client) Status(ctx context.Context, stack string) (Status, error) {
	return ask[Status](ctx, c, "GET", "/v1/status", params("stack", stack), nil)
}

// History returns the outcomes of a stack's revisions, newest first.
func (c *Client) History(ctx context.Context, stack string) (StackHistory, error) {
	return ask[StackHistory](ctx, c, "GET", "/v1/history", params("stack", stack), nil)
}

// Node is one node, by its id or its name.
func (c *Client) Node(ctx context.Context, ref string) (NodeInfo, error) {
	return ask[NodeInfo](ctx, c, "GET", "/v1/node", url.Values{"node": {ref}}, nil)
}

// Nodes lists the nodes of the cluster, by name.
func (c *Client) Nodes(ctx context.Context) ([]NodeInfo, error) {
	return ask[[]NodeInfo](ctx, c, "GET", "/v1/nodes", nil, nil)
}

// Volumes lists the data that tasks left on nodes.
func (c *Client) Volumes(ctx context.Context) ([]VolumeInfo, error) {
	return ask[[]VolumeInfo](ctx, c, "GET", "/v1/volumes", nil, nil)
}

// Registries lists the registries that all nodes log in to.
func (c *Client) Registries(ctx context.Context) ([]RegistryInfo, error) {
	return ask[[]RegistryInfo](ctx, c, "GET", "/v1/registries", nil, nil)
}

// Secrets lists the names of the secrets.
func (c *Client) Secrets(ctx context.Context) ([]SecretInfo, error) {
	return ask[[]SecretInfo](ctx, c, "GET", "/v1/secrets", nil, nil)
}

// Usage returns the recent resource usage of the containers of a stack, or of all stacks.
func (c *Client) Usage(ctx context.Context, stack string) ([]ContainerUse, error) {
	return ask[[]ContainerUse](ctx, c, "GET", "/v1/usage", params("stack", stack), nil)
}

// Drift compares the running tasks of a stack, or of all stacks, with their desired state.
func (c *Client) Drift(ctx context.Context, stack string) ([]TaskDrift, error) {
	return ask[[]TaskDrift](ctx, c, "GET", "/v1/drift", params("stack", stack), nil)
}

// Inspect is the runtime's record of a task.
func (c *Client) Inspect(ctx context.Context, task string) (json.RawMessage, error) {
	return ask[json.RawMessage](ctx, c, "GET", "/v1/inspect", params("task", task), nil)
}

// Tokens lists the join tokens, including used ones.
func (c *Client) Tokens(ctx context.Context) ([]TokenInfo, error) {
	return ask[[]TokenInfo](ctx, c, "GET", "/v1/tokens", nil, nil)
}

// Access lists the access tokens by name.
func (c *Client) Access(ctx context.Context) ([]AccessInfo, error) {
	return ask[[]AccessInfo](ctx, c, "GET", "/v1/access", nil, nil)
}

// Operate does one write.
func (c *Client) Operate(ctx context.Context, op Operation) (Result, error) {
	return ask[Result](ctx, c, "POST", "/v1/operations", nil, op)
}

// PlanRevision plans a ref of a source; an empty source is the only one, an empty ref what the source follows.
func (c *Client) PlanRevision(ctx context.Context, source, ref string) (Preview, error) {
	return ask[Preview](ctx, c, "POST", "/v1/plan/revision", nil, wireRef{Source: source, Ref: ref})
}

// TestSource checks a source. A spec with only a name selects an existing source.
func (c *Client) TestSource(ctx context.Context, s SourceSpec) (SourceReport, error) {
	return ask[SourceReport](ctx, c, "POST", "/v1/sources/test", nil, s)
}

// Events lists events, oldest first.
func (c *Client) Events(ctx context.Context, q EventQuery) ([]EventInfo, error) {
	return ask[[]EventInfo](ctx, c, "GET", "/v1/events", q.params(), nil)
}

func (q EventQuery) params() url.Values {
	v := params("stack", q.Stack, "actor", q.Actor, "after", q.After, "tail", strconv.Itoa(q.Tail))
	if q.Audit {
		v.Set("audit", "1")
	}
	if q.Watch {
		v.Set("watch", "1")
	}
	if !q.Since.IsZero() {
		v.Set("since", q.Since.UTC().Format(time.RFC3339))
	}
	return v
}

// WatchEvents calls each for the stored events and then for new ones, until ctx ends or each fails.
func (c *Client) WatchEvents(ctx context.Context, q EventQuery, each func(EventInfo) error) error {
	q.Watch = true
	return c.follow(ctx, "/v1/events", q.params(), func(_ string, data []byte) error {
		return with(data, each)
	})
}

// WatchChanges calls each at once and after every change of the cluster state, until ctx ends or each fails.
func (c *Client) WatchChanges(ctx context.Context, each func(Change) error) error {
	return c.follow(ctx, "/v1/changes", nil, func(_ string, data []byte) error { return with(data, each) })
}

// WatchProgress follows a stack, or all stacks of a source, from the index in a sync's Result until they finish. It
// returns the final progress of each stack.
func (c *Client) WatchProgress(ctx context.Context, source, stack string, after uint64, each func(Progress) error) ([]Progress, error) {
	var ends []Progress
	finished := false
	q := params("source", source, "stack", stack, "after", strconv.FormatUint(after, 10))
	err := c.follow(ctx, "/v1/progress", q, func(event string, data []byte) error {
		if event == "done" {
			finished = true
			return json.Unmarshal(data, &ends)
		}
		return with(data, each)
	})
	if finished && errors.Is(err, ErrGone) {
		err = nil
	}
	return ends, err
}

// Logs calls each for every line, until the end, ctx ends or each fails.
func (c *Client) Logs(ctx context.Context, q LogQuery, each func(LogLine) error) error {
	b, err := json.Marshal(q)
	if err != nil {
		return err
	}
	resp, err := c.do(ctx, "GET", "/v1/logs", params("query", string(b)), nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	d := json.NewDecoder(resp.Body)
	for {
		var rec logRecord
		switch err := d.Decode(&rec); {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, io.EOF) && !q.Follow:
			return nil
		case err != nil:
			return broken(err)
		case rec.Error != nil:
			rec.Error.Kind = rec.Kind
			return rec.Error
		case rec.LogLine != nil:
			if err := each(*rec.LogLine); err != nil {
				return err
			}
		}
	}
}

// ClientStreams are the client's streams of a session. Stdin may be nil. It is read until it or the session ends, and
// one read may still be in progress when Exec returns.
type ClientStreams struct {
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Resize <-chan Size
}

// Exec runs a command in a task and returns its exit code.
func (c *Client) Exec(ctx context.Context, req ExecRequest, s ClientStreams) (int, error) {
	req.Stdin = s.Stdin != nil
	query := params("actor", req.Actor, "session", req.Session)
	resp, err := c.do(ctx, "POST", "/v1/exec", query, req, http.Header{"Connection": {"Upgrade"}, "Upgrade": {execProtocol}})
	if err != nil {
		return 0, err
	}
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok || resp.StatusCode != http.StatusSwitchingProtocols {
		_ = resp.Body.Close()
		return 0, fmt.Errorf("exec: unexpected response %s from the daemon", resp.Status)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	done := make(chan struct{})
	defer close(done)
	var mu sync.Mutex
	out := frameWriter{kind: FrameStdin, mu: &mu, w: conn}
	if s.Stdin != nil {
		// This goroutine may be blocked reading the terminal when the session ends. That input is discarded.
		go func() {
			if _, err := io.Copy(out, s.Stdin); err == nil {
				_ = out.send(Frame{Kind: FrameStdin})
			}
		}()
	}
	if s.Resize != nil {
		go func() {
			for {
				select {
				case size, ok := <-s.Resize:
					if !ok || out.send(resizeFrame(size)) != nil {
						return
					}
				case <-done:
					return
				}
			}
		}()
	}
	return receive(ctx, conn, s)
}

// receive copies a session's output until the exit or error frame.
func receive(ctx context.Context, conn io.Reader, s ClientStreams) (int, error) {
	in := bufio.NewReader(conn)
	for {
		f, err := ReadFrame(in)
		switch {
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case err != nil:
			return 0, fmt.Errorf("exec: %w", broken(err))
		}
		w := s.Stdout
		switch f.Kind {
		case FrameExit:
			return f.exitCode()
		case FrameError:
			return 0, f.err()
		case FrameStderr:
			w = s.Stderr
		case FrameStdout:
		default:
			return 0, fmt.Errorf("exec: unexpected frame kind %d from the daemon", f.Kind)
		}
		if _, err := w.Write(f.Payload); err != nil {
			return 0, fmt.Errorf("exec: write the output: %w", err)
		}
	}
}

func params(kv ...string) url.Values {
	v := url.Values{}
	for i := 0; i < len(kv); i += 2 {
		if kv[i+1] != "" {
			v.Set(kv[i], kv[i+1])
		}
	}
	return v
}

func with[T any](data []byte, each func(T) error) error {
	var v T
	if err := json.Unmarshal(data, &v); err != nil {
		return fmt.Errorf("read the stream: %w", err)
	}
	return each(v)
}

func ask[T any](ctx context.Context, c *Client, method, path string, q url.Values, body any) (T, error) {
	var out T
	err := c.decodeResponse(ctx, method, path, q, body, &out)
	return out, err
}

// decodeResponse sends a request, and decodes the response into out.
func (c *Client) decodeResponse(ctx context.Context, method, path string, q url.Values, body, out any) error {
	resp, err := c.do(ctx, method, path, q, body, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(out); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return broken(err)
	}
	return nil
}

// do is send with the check of the agent. The response to a read usually makes that check unnecessary.
func (c *Client) do(ctx context.Context, method, path string, q url.Values, body any, header http.Header) (*http.Response, error) {
	if method != "GET" {
		if err := c.checkAgent(ctx); err != nil {
			return nil, err
		}
	}
	resp, err := c.send(ctx, method, path, q, body, header)
	if path == versionPath || !c.hasResponded.Load() {
		return resp, err
	}
	if refusal := c.checkAgent(ctx); refusal != nil {
		if err == nil {
			_ = resp.Body.Close()
		}
		return nil, refusal
	}
	return resp, err
}

// send sends a request and turns a refusal into an *Error.
func (c *Client) send(ctx context.Context, method, path string, q url.Values, body any, header http.Header) (*http.Response, error) {
	var in io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return nil, fmt.Errorf("encode the request: %w", err)
		}
		in = bytes.NewReader(b)
	}
	if c.isConsistent.Load() {
		q = maps.Clone(q)
		if q == nil {
			q = url.Values{}
		}
		q.Set("consistent", "1")
	}
	u := url.URL{Scheme: "http", Host: "gitopsd", Path: path, RawQuery: q.Encode()}
	r, err := http.NewRequestWithContext(ctx, method, u.String(), in)
	if err != nil {
		return nil, err
	}
	for k, v := range header {
		r.Header[k] = v
	}
	if c.token != "" {
		r.Header.Set("Authorization", bearer+" "+c.token)
	}
	resp, err := c.http.Do(r)
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	c.hasResponded.Store(true)
	if isFromSupportedAgent(resp) {
		c.needsAgentCheck.Store(false)
	}
	age, _ := strconv.ParseInt(resp.Header.Get(headerAge), 10, 64) // absent: 0
	c.age.Store(age)
	if resp.StatusCode < http.StatusBadRequest {
		return resp, nil
	}
	defer resp.Body.Close()
	e := &Error{Kind: Kind(resp.StatusCode)}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxBody)).Decode(e); err != nil || e.Message == "" {
		return nil, newError(Internal, "unexpected response from the daemon: "+resp.Status)
	}
	return nil, e
}

// ErrUnreachable is wrapped by errors that mean that no daemon responds.
var ErrUnreachable = errors.New("cannot connect to gitopsd")

// ErrGone is wrapped by errors that mean that a daemon stopped in the middle of a response, or after it had responded
// earlier. It may be restarting.
var ErrGone = errors.New("the daemon stopped or restarted")

// broken returns the error for a response that cannot be read to its end: it is either malformed or truncated.
func broken(err error) error {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	if errors.As(err, &syntax) || errors.As(err, &kind) || errors.Is(err, bufio.ErrTooLong) {
		return fmt.Errorf("decode the daemon's response: %w", err)
	}
	return ErrGone
}

func (c *Client) unreachable(ctx context.Context, err error) error {
	unsent, _ := errors.AsType[*dialError](err)
	switch {
	case ctx.Err() != nil && unsent != nil:
		return &dialError{ctx.Err()}
	case ctx.Err() != nil:
		return ctx.Err()
	}
	if apiErr, ok := errors.AsType[*Error](err); ok { // returned by dial
		return apiErr
	}
	if ue, ok := errors.AsType[*url.Error](err); ok {
		err = ue.Err
	}
	if c.hasResponded.Load() {
		return fmt.Errorf("%w: %w on %s: %w", ErrGone, ErrUnreachable, c.where, err)
	}
	return fmt.Errorf("%w on %s: %w", ErrUnreachable, c.where, err)
}

// maxEvent bounds one server-sent event, in bytes.
const maxEvent = 4 << 20

// follow reads server-sent events until ctx ends, each fails or the daemon closes the stream.
func (c *Client) follow(ctx context.Context, path string, q url.Values, each func(event string, data []byte) error) error {
	resp, err := c.do(ctx, "GET", path, q, nil, http.Header{"Accept": {"text/event-stream"}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	sc := bufio.NewScanner(resp.Body)
	sc.Buffer(nil, maxEvent)
	event := ""
	for sc.Scan() {
		line := sc.Text()
		if e, ok := strings.CutPrefix(line, "event: "); ok {
			event = e
		}
		data, ok := strings.CutPrefix(line, "data: ")
		if !ok {
			continue
		}
		if event == "error" {
			e := &Error{Kind: Internal}
			if err := json.Unmarshal([]byte(data), e); err != nil {
				return fmt.Errorf("read the stream: %w", err)
			}
			return e
		}
		if err := each(event, []byte(data)); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return broken(sc.Err())
}
