package dockerapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/keeper/fdstore"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	keeperTimeout = 30 * time.Second
	pollInterval  = 50 * time.Millisecond
)

func (s *server) runHostSocket(ctx context.Context, _ control.State) error {
	// The socket is created in the private directory, so that it is never open to other users.
	private := filepath.Join(s.cfg.Dir, "host")
	l, err := listen(private, 0o600)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := os.Rename(private, s.cfg.HostSocket); err != nil {
		return err
	}
	defer os.Remove(s.cfg.HostSocket)
	return (&client{server: s}).serve(ctx, l)
}

func listen(path string, mode os.FileMode) (*net.UnixListener, error) {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return nil, err
	}
	if err := os.RemoveAll(path); err != nil {
		return nil, err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	if err := os.Chmod(path, mode); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

type socketRequest struct {
	task string
	done chan error
}

func (s *server) socketPath(task string) string {
	return filepath.Join(s.cfg.Dir, objectID("socket", task)[:20])
}

// Socket implements taskrun.DockerAPI.
func (s *server) Socket(ctx context.Context, task string) (string, error) {
	request := socketRequest{task, make(chan error, 1)}
	select {
	case s.requests <- request:
		return s.socketPath(task), <-request.done
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// taskSockets is the state of the loop that owns the listeners.
type taskSockets struct {
	*server
	open    map[string]taskSocket // by task ID
	store   *fdstore.Conn         // nil while the keeper is not running
	lost    chan struct{}         // closed when the connection to the keeper ends
	running sync.WaitGroup
}

type taskSocket struct {
	listener *net.UnixListener
	stop     context.CancelFunc
}

func (s *server) runTaskSockets(ctx context.Context, _ control.State) error {
	t := &taskSockets{server: s, open: map[string]taskSocket{}}
	defer t.running.Wait()
	defer t.disconnect()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// There is no keeper unless an earlier agent left sockets.
	if err := t.connect(ctx); err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("take over the Docker API sockets: %w", err)
	}
	for {
		var changed <-chan struct{}
		if t.store != nil || len(t.open) > 0 {
			view := s.View()
			changed = s.Changed(view.Index)
			if err := t.reconcile(ctx, view); err != nil && ctx.Err() == nil {
				s.Logger.Warn("failed to update the keeper of Docker API sockets", "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-t.lost:
			t.disconnect()
		case request := <-s.requests:
			request.done <- t.create(ctx, request.task)
		}
	}
}

// reconcile closes the sockets of removed tasks, and runs the keeper only while any are left.
func (t *taskSockets) reconcile(ctx context.Context, view *state.View) error {
	for task, socket := range t.open {
		if view.Tasks.Ref(task) != nil {
			continue
		}
		if _, err := t.Worker.Container(ctx, task, ""); !errors.Is(err, runtime.ErrNotFound) {
			continue // the replica may be behind after a restart, and a socket cannot be reopened
		}
		socket.stop()
		delete(t.open, task)
		t.clients.Delete(task)
		os.Remove(t.socketPath(task))
		if t.store != nil && t.store.Drop(task) != nil {
			t.disconnect()
		}
	}
	if len(t.open) > 0 {
		return t.ensureKeeper(ctx)
	}
	t.disconnect()
	return t.cfg.Keeper.Stop(ctx)
}

func (t *taskSockets) create(ctx context.Context, task string) error {
	if err := t.ensureKeeper(ctx); err != nil {
		return fmt.Errorf("start gitops-keeper for the Docker API: %w", err)
	}
	if _, exists := t.open[task]; !exists {
		l, err := listen(t.socketPath(task), 0o666) // for any user in the container
		if err != nil {
			return err
		}
		t.start(ctx, &client{server: t.server, task: task}, l)
	}
	return t.store.Put(task, t.open[task].listener)
}

func (t *taskSockets) start(ctx context.Context, c *client, l *net.UnixListener) {
	ctx, stop := context.WithCancel(ctx)
	t.open[c.task] = taskSocket{l, stop}
	t.clients.Store(c.task, c)
	t.running.Go(func() {
		if err := c.serve(ctx, l); err != nil {
			t.Logger.Error("failed to serve the Docker API", "task", c.task, "err", err)
		}
	})
}

func (t *taskSockets) ensureKeeper(ctx context.Context) error {
	if t.store != nil {
		return nil
	}
	if err := os.MkdirAll(t.cfg.Dir, 0o700); err != nil {
		return err
	}
	err := t.cfg.Keeper.Ensure()
	if err == nil {
		limited, cancel := context.WithTimeout(ctx, keeperTimeout)
		defer cancel()
		poll(limited, func() bool { err = t.connect(ctx); return err == nil })
	}
	return err
}

// connect exchanges listeners with the keeper, so that both processes hold all of them.
func (t *taskSockets) connect(ctx context.Context) error {
	store, files, err := fdstore.Dial(t.cfg.Dir)
	if err != nil {
		return err
	}
	for task, socket := range t.open {
		putErr := store.Put(task, socket.listener)
		err = errors.Join(err, putErr)
	}
	for task, file := range files {
		if _, exists := t.open[task]; !exists {
			l, listenErr := net.FileListener(file)
			if unixListener, ok := l.(*net.UnixListener); ok {
				t.start(ctx, &client{server: t.server, task: task, resumed: time.Now()}, unixListener)
			}
			err = errors.Join(err, listenErr)
		}
		file.Close()
	}
	if err != nil {
		return errors.Join(err, store.Close())
	}
	lost := make(chan struct{})
	t.store, t.lost = store, lost
	t.running.Go(func() { store.Wait(); close(lost) })
	return nil
}

func (t *taskSockets) disconnect() {
	if t.store != nil {
		t.store.Close()
		t.store, t.lost = nil, nil
	}
}

// lostSockets reports the local tasks whose listener ended with both the agent and the keeper.
func (s *server) lostSockets(v *state.View) (notices []api.Notice) {
	for id, t := range v.Tasks.All() {
		if t.Value.Node != s.ID || !isRunningClient(v, &t.Value) {
			continue
		}
		if _, served := s.clients.Load(id); !served && s.isRunningHere(id) {
			notices = append(notices, api.Notice{Stack: t.Value.Stack, Reason: state.Reason{
				ID:      catalog.DockerSocketLost,
				Message: id + " lost its Docker API socket",
			}.Advise("run `gitopsctl restart %s`", t.Value.Key())})
		}
	}
	return notices
}

// isRunningHere asks the runtime, because the report of a task may be from before a reboot.
func (s *server) isRunningHere(task string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	c, err := s.Worker.Container(ctx, task, "")
	return err == nil && c.Phase == runtime.Running
}

// poll calls isDone until it reports true or ctx ends.
func poll(ctx context.Context, isDone func() bool) {
	for !isDone() && ctxtime.Sleep(ctx, pollInterval) {
	}
}
