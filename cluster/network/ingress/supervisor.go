package ingress

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// ProgramName is the file name of the proxy.
const ProgramName = "gitops-ingress"

// Supervisor starts, configures and replaces the proxy processes of an agent. Each process has a
// numbered control socket in RunDir, through which a restarted agent adopts it.
type Supervisor struct {
	Program string
	RunDir  string
	LogDir  string

	build   string       // identifies the program file as this agent first saw it
	applied *Table       // that all processes have
	awaited string       // the serving process's last response to Awaited, joined by spaces
	serving atomic.Int64 // number of the process that accepts connections, or 0
}

// State is the result of [Supervisor.Apply].
type State struct {
	InternalPort uint16           // 0 if there is no internal listener
	Unbound      map[Socket]error // sockets that could not be opened
	HadExited    bool             // the process that served was gone
	// UntrustedProxy is a private address that forwards HTTPS requests over HTTP, and is no trusted proxy.
	UntrustedProxy string
}

// instance is a running process with its latest response.
type instance struct {
	number int
	message
}

// Apply makes a process of the installed program serve the table on the sockets. Other processes
// finish their connections and exit; without sockets, all do. A table is sent only once, so Apply is
// cheap to repeat. Calls must not overlap.
func (s *Supervisor) Apply(ctx context.Context, table *Table, sockets []Socket) (state State, err error) {
	all, err := s.instances(ctx)
	if err != nil {
		return state, err
	}
	serving := int(s.serving.Load())
	state.HadExited = serving != 0 && !slices.ContainsFunc(all, func(p *instance) bool { return p.number == serving })
	if state.HadExited {
		s.serving.Store(0)
	}
	current := &instance{}
	var startErr error
	if len(sockets) > 0 {
		if current, startErr = s.ensureProcess(ctx, all); current == nil {
			return state, startErr
		}
		state.Unbound, err = s.configure(ctx, current, all, table, sockets)
		state.InternalPort = current.InternalPort
		state.UntrustedProxy = current.UntrustedProxy
		if err != nil {
			return state, err
		}
	}
	s.serving.Store(int64(current.number))
	for _, old := range all {
		if old != current && (!old.Draining || table != s.applied) {
			if _, err := s.call(ctx, old.number, message{Op: opDrain, Table: table.forLevel(old.Level)}); err != nil && !hasExited(err) {
				return state, err
			}
		}
	}
	s.applied = table
	return state, startErr
}

func hasExited(err error) bool {
	causes := []error{syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, io.EOF}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// instances lists the running processes, oldest first, and removes the sockets of the others.
func (s *Supervisor) instances(ctx context.Context) (all []*instance, err error) {
	entries, err := os.ReadDir(s.RunDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		number, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		status, err := s.call(ctx, number, message{Op: opStatus})
		if hasExited(err) { // it may have been exiting
			status, err = s.call(ctx, number, message{Op: opStatus})
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			err = os.Remove(s.socketPath(number))
		} else {
			all = append(all, &instance{number, status})
		}
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(all, func(a, b *instance) int { return a.number - b.number })
	return all, nil
}

// ensureProcess returns the process that should serve. If the installed program fails to start, it
// returns an error together with the previous process, if any.
func (s *Supervisor) ensureProcess(ctx context.Context, all []*instance) (current *instance, err error) {
	next := &instance{number: 1}
	for _, p := range all {
		next.number = p.number + 1
		if !p.Draining {
			current = p
		}
	}
	if s.build == "" {
		info, err := os.Stat(s.Program)
		if err != nil {
			return current, fmt.Errorf("%w; install %s next to gitopsd", err, ProgramName)
		}
		s.build = fmt.Sprintf("%d-%d", info.Size(), info.ModTime().UnixNano())
	}
	if current != nil && current.Build == s.build {
		return current, nil
	}
	if err = s.start(next.number); err == nil {
		next.message, err = s.call(ctx, next.number, message{Op: opStatus})
	}
	s.applied = nil
	if hasExited(err) {
		err = errors.New("it exited; see " + s.logPath())
	}
	if err != nil {
		return current, fmt.Errorf("start %s: %w", s.Program, err)
	}
	return next, nil
}

func (s *Supervisor) socketPath(number int) string {
	return filepath.Join(s.RunDir, strconv.Itoa(number))
}

func (s *Supervisor) logPath() string { return filepath.Join(s.LogDir, "proxy.log") }

func (s *Supervisor) start(number int) error {
	root := filepath.Join(s.LogDir, "access")
	program, err := filepath.Abs(s.Program)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.RunDir, 0o700); err != nil {
		return err
	}
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	output, err := os.OpenFile(s.logPath(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: s.socketPath(number)})
	if err != nil {
		return err
	}
	control.SetUnlinkOnClose(false)
	defer control.Close()
	file, err := control.File()
	if err != nil {
		return err
	}
	defer file.Close()
	cmd := &exec.Cmd{
		Path:        program,
		Args:        []string{ProgramName, s.RunDir, s.build},
		Env:         []string{}, // the agent's may hold a token
		Dir:         root,
		Stdout:      output,
		Stderr:      output,
		ExtraFiles:  []*os.File{file},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go cmd.Wait() //nolint:errcheck // it only reaps the process
	return nil
}

// configure sends a process the table and the sockets that it lacks.
func (s *Supervisor) configure(
	ctx context.Context, p *instance, all []*instance, table *Table, sockets []Socket,
) (unbound map[Socket]error, err error) {
	request := message{Op: opConfigure, Sockets: sockets, listeners: listeners{}}
	defer request.listeners.close()
	if table != s.applied {
		request.Table = table.forLevel(p.Level)
	}
	unbound = map[Socket]error{}
	for _, socket := range sockets {
		if slices.Contains(p.Sockets, socket) {
			continue
		}
		l, err := s.borrow(ctx, all, socket)
		if err != nil {
			return nil, err
		}
		if l == nil {
			l, err = listen(ctx, socket.Addr)
		}
		if err != nil {
			unbound[socket] = err
			continue
		}
		request.listeners[socket] = l
	}
	response, err := s.call(ctx, p.number, request)
	if err == nil {
		p.message = response
	}
	return unbound, err
}

func listen(ctx context.Context, addr string) (*net.TCPListener, error) {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // such sockets lack SO_ORIGINAL_DST
	l, err := config.Listen(ctx, "tcp", addr)
	tcp, _ := l.(*net.TCPListener)
	return tcp, err
}

// borrow returns a copy of a running process's listener, or nil if none has the socket. Sharing it
// keeps the connections that wait to be accepted.
func (s *Supervisor) borrow(ctx context.Context, all []*instance, socket Socket) (*net.TCPListener, error) {
	i := slices.IndexFunc(all, func(p *instance) bool { return slices.Contains(p.Sockets, socket) })
	if i < 0 {
		return nil, nil
	}
	response, err := s.call(ctx, all[i].number, message{Op: opShare})
	l := response.listeners[socket]
	delete(response.listeners, socket)
	response.listeners.close()
	return l, err
}

func (s *Supervisor) call(ctx context.Context, number int, request message) (response message, err error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "unix", s.socketPath(number))
	if err != nil {
		return response, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if err = writeMessage(c.(*net.UnixConn), request); err == nil {
		response, err = readMessage(c.(*net.UnixConn))
	}
	if request.Op != opShare {
		response.listeners.close()
	}
	if err == nil && response.Error != "" {
		err = errors.New(response.Error)
	}
	return response, err
}

// Stats returns the counters of the serving process, if any. It may be called from any goroutine.
func (s *Supervisor) Stats(ctx context.Context) (Stats, error) {
	number := int(s.serving.Load())
	if number == 0 {
		return Stats{}, nil
	}
	response, err := s.call(ctx, number, message{Op: opStats})
	if len(response.Stats.Idle) > 0 {
		for _, old := range s.drainingStats(ctx, number) {
			for service, idle := range response.Stats.Idle {
				if other, ok := old.Stats.Idle[service]; ok {
					response.Stats.Idle[service] = min(idle, other)
				}
			}
		}
	}
	return response.Stats, err
}

// drainingStats queries the processes that were replaced, but may still have requests and WebSockets.
func (s *Supervisor) drainingStats(ctx context.Context, serving int) (all []message) {
	entries, _ := os.ReadDir(s.RunDir) // Apply reports a failure
	for _, entry := range entries {
		if number, err := strconv.Atoi(entry.Name()); err == nil && number < serving {
			response, _ := s.call(ctx, number, message{Op: opStats}) // it may have exited
			all = append(all, response)
		}
	}
	return all
}

// Awaited returns the sorted services for which requests wait. It blocks until they differ from the last result, but
// for at most 2 seconds. Calls must not overlap.
func (s *Supervisor) Awaited(ctx context.Context) ([]string, error) {
	number := int(s.serving.Load())
	response, err := s.call(ctx, number, message{Op: opAwait, Awaited: strings.Fields(s.awaited)})
	if err == nil && response.Level < rulesLevel {
		err = errors.New("the proxy is from an earlier release")
	}
	s.awaited = strings.Join(response.Awaited, " ")
	all := response.Awaited
	for _, old := range s.drainingStats(ctx, number) {
		all = append(all, old.Awaited...)
	}
	slices.Sort(all)
	return slices.Compact(all), err
}

// PIDs returns the proxy processes of this agent.
func (s *Supervisor) PIDs() (pids []int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range paths {
		line, _ := os.ReadFile(path) // the process may have exited
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err == nil && bytes.HasPrefix(line, []byte(ProgramName+"\x00"+s.RunDir+"\x00")) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Stop kills the proxy processes of this agent and waits until they have exited.
func (s *Supervisor) Stop(ctx context.Context) error {
	for pids := s.PIDs(); len(pids) > 0; pids = s.PIDs() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
		}
		if !ctxtime.Sleep(ctx, 10*time.Millisecond) {
			return fmt.Errorf("stop %s: %w", ProgramName, ctx.Err())
		}
	}
	return nil
}
