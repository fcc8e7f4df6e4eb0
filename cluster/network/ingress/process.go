package ingress

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"syscall"
	"time"
)

const (
	controlFD = 3     // the inherited control socket
	nobody    = 65534 // user and group of the process
	// maxDrain is how long a replaced process keeps WebSockets and other long requests open.
	maxDrain      = 24 * time.Hour
	drainInterval = 500 * time.Millisecond
	// gcPercent trades a few megabytes of heap for less CPU time per request.
	gcPercent = 300
)

// process is the state of gitops-ingress. Its control loop owns it.
type process struct {
	proxy     *Proxy
	build     string
	listeners listeners
	drained   chan struct{}
}

// RunProcess is the body of gitops-ingress. It takes the arguments that a [Supervisor] passes, and
// returns when the process was replaced or is no longer needed.
func RunProcess(args []string, log *slog.Logger) error {
	inherited, err := net.FileListener(os.NewFile(controlFD, "control"))
	control, ok := inherited.(*net.UnixListener)
	if err != nil || !ok || len(args) != 2 {
		return errors.New("this program is started by gitopsd when a route exists; do not run it directly")
	}
	if err := dropPrivileges(); err != nil {
		return fmt.Errorf("drop privileges: %w", err)
	}
	debug.SetGCPercent(gcPercent)
	accessLog := &logFile{path: "access.log", lines: make(chan []byte, logQueue)}
	go accessLog.run(log)
	p := &process{proxy: NewProxy(accessLog), build: args[1], listeners: listeners{}, drained: make(chan struct{})}
	go func() {
		for {
			if err := p.answer(control); err != nil {
				log.Warn("failed to answer the agent", "err", err)
				<-time.After(drainInterval) // for example, no file descriptor is free
			}
		}
	}()
	<-p.drained
	return nil
}

// dropPrivileges confines the process to its working directory, which holds only the access log.
func dropPrivileges() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := syscall.Chroot("."); err != nil {
		return err
	}
	if err := os.Chown(".", nobody, nobody); err != nil {
		return err
	}
	if err := syscall.Setgroups(nil); err != nil {
		return err
	}
	if err := syscall.Setgid(nobody); err != nil {
		return err
	}
	return syscall.Setuid(nobody)
}

func (p *process) answer(control *net.UnixListener) error {
	c, err := control.AcceptUnix()
	if err != nil {
		return err
	}
	_ = c.SetDeadline(time.Now().Add(controlTimeout)) // it fails only on a closed connection
	request, err := readMessage(c)
	response := message{Build: p.build, Level: level}
	if err == nil && request.Op == opAwait { // it must not delay the next table
		go func() {
			defer c.Close()
			response.Awaited = p.proxy.waiting.await(request.Awaited)
			_ = writeMessage(c, response) // the agent repeats the request
		}()
		return nil
	}
	defer c.Close()
	if err != nil {
		return err
	}
	switch request.Op {
	case opStats:
		response.Awaited, _ = p.proxy.waiting.services()
		response.Stats = p.proxy.Stats()
	case opShare:
		response.listeners = p.listeners
	case opConfigure, opDrain:
		if err := p.configure(request); err != nil {
			response.Error = err.Error()
		}
	}
	if addr := p.proxy.untrustedProxy(); addr.IsValid() {
		response.UntrustedProxy = addr.String()
	}
	response.Draining = p.proxy.draining.Load()
	for socket, l := range p.listeners {
		response.Sockets = append(response.Sockets, socket)
		if socket.Kind == Internal {
			response.InternalPort = l.Addr().(*net.TCPAddr).AddrPort().Port()
		}
	}
	return writeMessage(c, response)
}

func (p *process) configure(request message) error {
	if request.Table != nil {
		if err := p.proxy.Update(request.Table); err != nil && request.Op != opDrain {
			request.listeners.close()
			return err
		}
	}
	for socket, l := range p.listeners {
		if !slices.Contains(request.Sockets, socket) || request.listeners[socket] != nil {
			l.Close()
			delete(p.listeners, socket)
		}
	}
	for socket, l := range request.listeners {
		p.listeners[socket] = l
		go p.proxy.Serve(socket.Kind, l) //nolint:errcheck // it returns when the listener is closed
	}
	if request.Op == opDrain && !p.proxy.draining.Swap(true) {
		go p.awaitDrain()
	}
	return nil
}

// awaitDrain waits for the last connection. Unlike http.Server.Shutdown, it closes no idle
// connection, on which a request may be under way. Each response closes its connection instead.
func (p *process) awaitDrain() {
	defer close(p.drained)
	deadline := time.Now().Add(maxDrain)
	for now := range time.Tick(drainInterval) {
		if p.proxy.connections.Load() == 0 || now.After(deadline) {
			return
		}
	}
}
