package tunnel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
)

// retry is the delay before retrying a failure, such as a port in use or a link that does not exist yet.
const retry = time.Second

// Of two nodes, the one with the lower key initiates the WireGuard handshake at once. The other does so after about
// handshakeDelay. Both retry unresponsive peers at that interval, up to maxHandshakes times. Two simultaneous
// initiations can leave no session, and WireGuard retries only after 5 s
// (https://www.wireguard.com/papers/wireguard.pdf, 6.4). That is too slow for a machine that has just joined.
const (
	handshakeDelay = time.Second
	maxHandshakes  = 10
)

// server is what Serve's goroutine owns.
type server struct {
	path       string
	log        *slog.Logger
	device     *device.Device // nil = none is open
	current    *Table         // the applied table; nil = unknown
	lastError  string         // the last logged error, so that it is logged once
	handshakes int            // handshake rounds since the table changed
}

// Serve runs the tunnel that the table describes, until ctx ends or the file is removed. It returns after its
// goroutines have exited, and fails only if it cannot watch the file. Other errors are logged and retried. log may be
// nil.
func Serve(ctx context.Context, path string, log *slog.Logger) error {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	s := &server{path: path, log: log}
	watch, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch the tunnel configuration: %w", err)
	}
	defer watch.Close()
	// The directory, not the file: the file is replaced.
	if err := watch.Add(filepath.Dir(path)); err != nil {
		return fmt.Errorf("watch the tunnel configuration: %w", err)
	}
	defer s.close()
	retrying := time.NewTimer(0)
	defer retrying.Stop()
	handshake := time.NewTimer(handshakeDelay)
	defer handshake.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case ev := <-watch.Events:
			if filepath.Base(ev.Name) != filepath.Base(path) {
				continue
			}
		case err := <-watch.Errors: // events were lost
			log.Warn("failed to watch the tunnel configuration; reloading it", "error", err)
		case <-s.closed():
			s.close() // the link was deleted, and may be recreated
		case <-retrying.C:
		case <-handshake.C:
			if s.retryHandshakes() {
				handshake.Reset(handshakeDelay/2 + rand.N(handshakeDelay)) // jitter avoids another simultaneous initiation
			}
		}
		before := s.current
		err := s.reconcile()
		if s.current != before {
			s.handshakes = 0
			handshake.Reset(handshakeDelay/2 + rand.N(handshakeDelay))
		}
		switch {
		case errors.Is(err, os.ErrNotExist) && s.isRemoved():
			return nil
		case err != nil:
			if err.Error() != s.lastError {
				log.Error("failed to configure the tunnel; retrying", "error", err)
			}
			s.lastError = err.Error()
			retrying.Reset(retry)
		default:
			s.lastError = ""
		}
	}
}

// isRemoved reports whether the table's file is gone.
func (s *server) isRemoved() bool {
	_, err := os.Lstat(s.path)
	return errors.Is(err, os.ErrNotExist)
}

// closed returns a channel that is closed when the device stops, or nil if there is no device.
func (s *server) closed() <-chan struct{} {
	if s.device == nil {
		return nil
	}
	return s.device.Wait()
}

func (s *server) close() {
	if s.device != nil {
		s.device.Close()
	}
	s.device, s.current = nil, nil
}

// reconcile applies the table's file to the device.
func (s *server) reconcile() error {
	t, err := readTable(s.path)
	if err != nil {
		return err
	}
	if s.current != nil && reflect.DeepEqual(*s.current, t) {
		return nil
	}
	if s.current != nil && (s.current.Link != t.Link || s.current.MTU != t.MTU) {
		s.close()
	}
	if s.device == nil {
		if err := s.open(t); err != nil {
			return err
		}
	}
	private, err := os.ReadFile(t.KeyFile)
	if err != nil {
		return fmt.Errorf("read the overlay key: %w", err)
	}
	text, err := change(s.current, t, string(private))
	if err != nil {
		return err
	}
	s.current = nil // the device's state is unknown after a failure
	if err := s.device.IpcSet(text); err != nil {
		return fmt.Errorf("configure the tunnel %s on port %d: %w", t.Link, t.Port, err)
	}
	if err := s.device.Up(); err != nil {
		return fmt.Errorf("bring up the tunnel %s on port %d: %w", t.Link, t.Port, err)
	}
	s.current = &t
	return nil
}

// retryHandshakes initiates handshakes with peers that have never completed one, and with those that this node was
// waiting for. It reports whether another round is needed.
func (s *server) retryHandshakes() bool {
	if s.device == nil || s.current == nil || s.handshakes == maxHandshakes {
		return false
	}
	s.handshakes++
	state, err := s.device.IpcGet()
	if err != nil {
		return true
	}
	text, silent := handshakeCommands(*s.current, state)
	if err := s.device.IpcSet(text); err != nil {
		s.current = nil // the device's state is unknown
		return false
	}
	return silent
}

func (s *server) open(t Table) error {
	if _, err := net.InterfaceByName(t.Link); err != nil { // otherwise CreateTUN would create a device without an owner
		return fmt.Errorf("open the tunnel's link %s: %w", t.Link, err)
	}
	link, err := tun.CreateTUN(t.Link, t.MTU)
	if err != nil {
		return fmt.Errorf("open the tunnel's link %s: %w", t.Link, err)
	}
	s.device = device.NewDevice(link, conn.NewDefaultBind(), &device.Logger{
		Verbosef: device.DiscardLogf,
		Errorf: func(format string, args ...any) {
			s.log.Warn("WireGuard error",
				"error", fmt.Sprintf(format, args...))
		},
	})
	return nil
}
