package dockerapi

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
)

const (
	apiVersion      = "1.47"
	minMinorVersion = 24
	// engineVersion is the Docker release with apiVersion. Clients compare it to enable features.
	engineVersion = "27.5.0"

	maxConnections = 2048 // per socket; docker stats opens one per container
	maxHeaderBytes = 64 << 10
	ioTimeout      = time.Minute
	shutdownGrace  = time.Second
)

var versionPrefix = regexp.MustCompile(`^/v1\.(\d{1,4})/`)

// client is the caller behind one socket.
type client struct {
	*server
	task    string    // empty for root on the host
	resumed time.Time // when the socket was taken over from an earlier agent

	lifetime context.Context // of the socket; detached commands outlive their request
	execs    execTable
	refused  time.Time // when a refusal was last replicated; guarded by refusalMu

	maxHold                    time.Duration // 0 = the constant
	isKnown, isTraefik         atomic.Bool
	containerList, serviceList atomic.Pointer[listing] // the latest of each
}

// listing records what a client was shown.
type listing struct {
	*snapshot
	at time.Time
}

// request is one API call and the snapshot that answers it.
type request struct {
	*http.Request
	*snapshot
	client *client
	w      http.ResponseWriter
	sent   bool // the response has begun
}

var routes = map[string]func(*request) error{
	"/_ping":                 (*request).ping,
	"/version":               (*request).version,
	"/info":                  (*request).info,
	"/events":                (*request).streamEvents,
	"/containers/json":       (*request).listContainers,
	"/containers/{id}/json":  (*request).inspectContainer,
	"/containers/{id}/logs":  (*request).streamLogs,
	"/containers/{id}/stats": (*request).streamStats,
	"/images/json":           (*request).listImages,
	"/images/{rest...}":      (*request).inspectImage,
	"/networks":              (*request).listNetworks,
	"/networks/{id}":         (*request).inspectNetwork,
	"/swarm":                 (*request).inspectSwarm,
	"/services":              (*request).listServices,
	"/services/{id}":         (*request).inspectService,
	"/tasks":                 (*request).listTasks,
	"/tasks/{id}":            (*request).inspectTask,
	"/nodes":                 (*request).listNodes,
	"/nodes/{id}":            (*request).inspectNode,
	"/exec/{id}/json":        (*request).inspectExec,
	"/configs":               (*request).listNothing,
	"/secrets":               (*request).listNothing,
	"/containers/{id}/{rest...}": func(*request) error {
		return api.Deniedf("", "gitopsd's Docker API does not expose the files or processes of containers; "+
			"use `gitopsctl cp`, `top` or `exec`")
	},
	"/": (*request).unserved,
}

// controlRoutes are the POST requests that `dockerAPI: control` permits.
var controlRoutes = map[string]func(*request) error{
	"/containers/{id}/stop":    (*request).stopContainer,
	"/containers/{id}/start":   (*request).startContainer,
	"/containers/{id}/restart": (*request).restartContainer,
	"/containers/{id}/kill":    (*request).killContainer,
	"/containers/{id}/wait":    (*request).waitForContainer,
	"/containers/{id}/exec":    (*request).createExec,
	"/exec/{id}/start":         (*request).startExec,
	"/exec/{id}/resize":        (*request).resizeExec,
}

var errReadOnly = api.Deniedf("", "gitopsd's Docker API is read-only for this request, because Git defines what runs; "+
	"commit the change, or use `gitopsctl stop`, `start`, `restart`, `refresh` or `exec`")

// serve answers requests until ctx ends, and closes the listener.
func (c *client) serve(ctx context.Context, l net.Listener) error {
	var open atomic.Int64
	srv := &http.Server{
		Handler:        c.handler(ctx),
		ReadTimeout:    ioTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(c.Logger.Handler(), slog.LevelWarn),
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ConnState: func(conn net.Conn, state http.ConnState) {
			if state == http.StateClosed || state == http.StateHijacked {
				open.Add(-1)
			} else if state == http.StateNew && open.Add(1) > maxConnections {
				conn.Close()
			}
		},
	}
	defer srv.Close()
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(l) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer cancel()
	_ = srv.Shutdown(grace) // Close ends the rest
	if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// endpoint adapts a route. Refusals are reported before the caller learns of them.
func (c *client) endpoint(handle func(*request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		r := &request{Request: req, client: c, w: w}
		var err error
		if r.snapshot, err = c.current(req); err == nil {
			if err = handle(r); err != nil && api.KindOf(err) == api.Denied {
				c.noteRefusal(req, r.snapshot.view, err)
			}
		}
		if err != nil {
			r.fail(err)
		}
	}
}

func (c *client) handler(lifetime context.Context) http.Handler {
	c.lifetime = lifetime
	reads, writes := http.NewServeMux(), http.NewServeMux()
	for pattern, handle := range routes {
		reads.Handle(pattern, c.endpoint(handle))
	}
	writes.Handle("/", c.endpoint(func(*request) error { return errReadOnly }))
	for pattern, handle := range controlRoutes {
		writes.Handle("POST "+pattern, c.endpoint(func(r *request) error {
			if err := requireControl(r.view, c.task); err != nil {
				return err
			}
			return handle(r)
		}))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Api-Version", apiVersion)
		w.Header().Set("Ostype", "linux")
		w.Header().Set("Content-Type", "application/json")
		if c.isFromTraefik(req) {
			c.isTraefik.Store(true)
		}
		c.isKnown.Store(true)
		mux := writes
		if req.Method == http.MethodGet || req.Method == http.MethodHead {
			mux = reads
		}
		if prefix, err := admit(req); err != nil {
			(&request{Request: req, w: w}).fail(err)
		} else {
			http.StripPrefix(prefix, mux).ServeHTTP(w, req)
		}
	})
}

// admit rejects outdated clients, and returns the version prefix of the path.
func admit(req *http.Request) (prefix string, err error) {
	match := versionPrefix.FindStringSubmatch(req.URL.Path)
	if match == nil {
		return "", nil
	}
	if minor, _ := strconv.Atoi(match[1]); minor < minMinorVersion {
		return "", api.Invalidf("client version 1.%d is too old; use API version 1.%d or later", minor, minMinorVersion)
	}
	return strings.TrimSuffix(match[0], "/"), nil
}

func (r *request) fail(err error) {
	if r.sent {
		panic(http.ErrAbortHandler) // a broken stream must not look complete
	}
	r.w.Header().Set("Content-Type", "application/json")
	r.w.WriteHeader(int(api.KindOf(err)))
	_ = r.send(map[string]string{"message": err.Error()}) // the client may be gone
}

// write sends part of the response at once. Only the write itself has a deadline.
func (r *request) write(p []byte) error {
	r.sent = true
	rc := http.NewResponseController(r.w)
	if err := rc.SetWriteDeadline(time.Now().Add(ioTimeout)); err != nil {
		return err
	}
	_, err := r.w.Write(p)
	flushErr := rc.Flush()
	deadlineErr := rc.SetWriteDeadline(time.Time{})
	return errors.Join(err, flushErr, deadlineErr)
}

func (r *request) send(value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return r.write(append(data, '\n'))
}

func (r *request) listNothing() error { return r.send([]struct{}{}) }

// isFromTraefik knows Traefik by its task, because releases before 3.6.1 send no name. The name identifies it behind a
// proxy of the socket.
func (c *client) isFromTraefik(r *http.Request) bool {
	t, _ := c.View().Tasks.Get(c.task)
	return strings.HasPrefix(r.UserAgent(), "Traefik") || discovery.IsDockerTraefik(c.View().ServiceSpec(t.Value.Spec))
}
