package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file opens the listeners that no container needs: those for metrics, the web UI and webhooks.

const (
	listenRetryInterval = 2 * time.Second
	listenTimeout       = 5 * time.Second // bounds the lookup of a host name
)

// listenerFor returns the function that opens the listener of a flag. On a node that has run before, a busy port or an
// absent address is no error: the listener opens later.
func (d *daemon) listenerFor(ctx context.Context, flag string) func(address string) (net.Listener, error) {
	return func(address string) (net.Listener, error) {
		l, err := listenTCP(ctx, address)
		if err == nil || !d.opts.hasIdentity() || !mayOpenLater(address, err) {
			return l, err
		}
		d.log.Error("failed to open a listener; retrying", "flag", flag, "err", err)
		late := &lateListener{flag: flag, address: address, err: err}
		late.ctx, late.cancel = context.WithCancel(context.WithoutCancel(ctx))
		d.lateListeners = append(d.lateListeners, late)
		return late, nil
	}
}

func (o *options) hasIdentity() bool {
	return fileExists(filepath.Join(o.dataDir, "node-id")) || fileExists(filepath.Join(o.dataDir, "identity.pem"))
}

func listenTCP(ctx context.Context, address string) (net.Listener, error) {
	ctx, cancel := context.WithTimeout(ctx, listenTimeout)
	defer cancel()
	return new(net.ListenConfig).Listen(ctx, "tcp", address)
}

// mayOpenLater reports whether an error comes from the machine's state, and not from an invalid address.
func mayOpenLater(address string, err error) bool {
	_, port, _ := net.SplitHostPort(address)
	_, portErr := strconv.ParseUint(port, 10, 16)
	_, isLookup := errors.AsType[*net.DNSError](err)
	isUnknownHost := isLookup && portErr == nil
	return isUnknownHost || errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EADDRNOTAVAIL)
}

// listenFault returns an error of one line that names each listener that is still closed, or nil.
func (d *daemon) listenFault() error {
	var causes []string
	for _, l := range d.lateListeners {
		if _, err := l.current(); err != nil {
			causes = append(causes, fmt.Sprintf("%s: %v", l.flag, err))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	return errors.New(strings.Join(causes, ", and "))
}

// faultOf returns why the listener of a flag is still closed, or nil.
func (d *daemon) faultOf(flag string) (err error) {
	for _, l := range d.lateListeners {
		if l.flag == flag {
			_, err = l.current()
		}
	}
	return err
}

// listenFaultFile tells install which listeners were closed at the agent's last start.
func (o *options) listenFaultFile() string { return filepath.Join(o.runDir, "listen-error") }

// recordListenFault ignores errors, because status reports the listeners too.
func (d *daemon) recordListenFault() {
	_ = os.Remove(d.opts.listenFaultFile())
	if err := d.listenFault(); err != nil {
		_ = os.WriteFile(d.opts.listenFaultFile(), []byte(err.Error()), 0o600)
	}
}

// checkListeners fails if the running agent has started without one of its listeners.
func (o *options) checkListeners() error {
	if text, _ := os.ReadFile(o.listenFaultFile()); len(text) > 0 {
		return fmt.Errorf("%s; gitopsd runs without that listener, so run this command again with a free address", text)
	}
	return nil
}

// lateListener is a listener whose Accept first retries to open the address.
type lateListener struct {
	flag, address string
	ctx           context.Context // ends with Close
	cancel        context.CancelFunc

	mu     sync.Mutex
	opened net.Listener
	err    error // why opened is nil
}

func (l *lateListener) current() (net.Listener, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.opened, l.err
}

// Accept must not be called concurrently.
func (l *lateListener) Accept() (net.Conn, error) {
	for {
		if opened, err := l.current(); err == nil {
			return opened.Accept()
		}
		if !ctxtime.Sleep(l.ctx, listenRetryInterval) {
			return nil, net.ErrClosed
		}
		opened, err := listenTCP(l.ctx, l.address)
		if err == nil {
			context.AfterFunc(l.ctx, func() { _ = opened.Close() })
		}
		l.mu.Lock()
		l.opened = opened
		l.err = err
		l.mu.Unlock()
	}
}

func (l *lateListener) Close() error {
	l.cancel()
	return nil
}

func (l *lateListener) Addr() net.Addr {
	if strings.HasPrefix(l.address, ":") { // an open listener has this form
		return requestedAddr("[::]" + l.address)
	}
	return requestedAddr(l.address)
}

// requestedAddr is a TCP address whose host may be a name.
type requestedAddr string

func (requestedAddr) Network() string  { return "tcp" }
func (a requestedAddr) String() string { return string(a) }
