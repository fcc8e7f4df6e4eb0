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

// retry is how long after it something that failed is tried again: a port that another program holds, a link that is not there yet.
const retry = time.Second

// Of two nodes the one with the lower key greets at once. The other one does so after about greetAfter, as does each with a peer that did not answer, some times.
// Two that greet each other in the same moment may be left without a session, and the protocol tries again only after 5 s
// (https://www.wireguard.com/papers/wireguard.pdf, 6.4): too long for a machine that has just joined.
const (
	greetAfter = time.Second
	greetings  = 10
)

// server is what Serve's goroutine owns.
type server struct {
	path    string
	log     *slog.Logger
	device  *device.Device // nil = none is open
	current *Table         // what the device does; nil = not known
	told    string         // the last complaint, so that it is told once
	greeted int            // how often since the table changed
}

// Serve carries what the table asks for until ctx ends or the table's file goes. It returns when all it started ended, with an error only when it cannot
// watch the file. What cannot be done is logged and tried again. log may be nil.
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
	greet := time.NewTimer(greetAfter)
	defer greet.Stop()
	release := time.NewTicker(releaseInterval)
	defer release.Stop()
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
			s.close() // the link went; it may come again
		case <-release.C:
			releaseBuffers()
			continue
		case <-retrying.C:
		case <-greet.C:
			if s.greet() {
				greet.Reset(greetAfter/2 + rand.N(greetAfter)) // so that the two do not meet again
			}
		}
		before := s.current
		err := s.follow()
		if s.current != before {
			s.greeted = 0
			greet.Reset(greetAfter/2 + rand.N(greetAfter))
		}
		switch {
		case errors.Is(err, os.ErrNotExist) && s.over():
			return nil
		case err != nil:
			if err.Error() != s.told {
				log.Error("failed to configure the tunnel; retrying", "error", err)
			}
			s.told = err.Error()
			retrying.Reset(retry)
		default:
			s.told = ""
		}
	}
}

// over tells that the table is not there any more.
func (s *server) over() bool {
	_, err := os.Lstat(s.path)
	return errors.Is(err, os.ErrNotExist)
}

// closed is told when the device gave up. Without one it is never told.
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

// follow makes the device do as the table says.
func (s *server) follow() error {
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
	s.current = nil // what was done of it is not known when it fails
	if err := s.device.IpcSet(text); err != nil {
		return fmt.Errorf("configure the tunnel %s on port %d: %w", t.Link, t.Port, err)
	}
	if err := s.device.Up(); err != nil {
		return fmt.Errorf("bring up the tunnel %s on port %d: %w", t.Link, t.Port, err)
	}
	s.current = &t
	return nil
}

// greet begins anew with the peers that never answered, and with those that this node was to wait for. It tells whether to look again.
func (s *server) greet() bool {
	if s.device == nil || s.current == nil || s.greeted == greetings {
		return false
	}
	s.greeted++
	state, err := s.device.IpcGet()
	if err != nil {
		return true
	}
	text, silent := again(*s.current, state)
	if err := s.device.IpcSet(text); err != nil {
		s.current = nil // what was done of it is not known
		return false
	}
	return silent
}

func (s *server) open(t Table) error {
	if _, err := net.InterfaceByName(t.Link); err != nil { // else the open would make one, which nobody owns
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
