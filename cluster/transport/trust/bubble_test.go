package trust

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/bubble"
)

// A week of a server and two workers, with a rotation: certificates are renewed in time, and connections end with theirs and not before.
func TestAWeek(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a long period, which takes seconds of CPU time")
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var work sync.WaitGroup
		defer work.Wait()
		defer cancel()
		c := &clock{}
		begin := time.Now()
		a := must[*Authority](t)(NewAuthority("c-1", begin))
		book, wires := newLedger(a, c), bubble.New()
		var mu sync.Mutex
		renewed := map[string][]time.Duration{}
		nodes, server := map[string]*Port{}, "10.0.0.1:7440"
		for i, role := range []Role{RoleServer, RoleWorker, RoleWorker} {
			name := fmt.Sprintf("n-%d", i)
			book.nodes[name] = role
			host := wires.Host(fmt.Sprintf("10.0.0.%d", i+1))
			listener := must[net.Listener](t)(host.Listen(ctx, "tcp", fmt.Sprintf("10.0.0.%d:7440", i+1)))
			p := must[*Port](t)(NewPort(Options{Listener: listener, Dial: host.Dial, Identity: member(t, a, name, role, begin)}, testRoutes()...))
			nodes[name] = p
			r := &Renewer{Port: p, Save: func(*Identity) error {
				mu.Lock()
				defer mu.Unlock()
				renewed[name] = append(renewed[name], time.Since(begin))
				return nil
			}}
			r.Ask = func(ctx context.Context) (*Identity, error) { return Renew(ctx, p, server, "v1", nil) }
			if role == RoleServer {
				reg := &Registrar{Port: p, Backend: book, Version: "v1"}
				work.Go(func() { _ = reg.Run(ctx) })
				r.Ask = func(context.Context) (*Identity, error) {
					now := must[*Authority](t)(book.Authority())
					return now.Enroll(name, role, time.Now())
				}
			}
			work.Go(func() {
				if err := p.Run(ctx); err != nil {
					t.Error(err)
				}
			})
			work.Go(func() { _ = r.Run(ctx) })
		}
		opened := time.Now()
		conn := must[net.Conn](t)(nodes["n-1"].Dial(ctx, protoAPI, server, "n-0"))
		ended := make(chan time.Duration, 1)
		work.Go(func() {
			_, _ = conn.Read(make([]byte, 1)) // until the other side cuts it
			ended <- time.Since(opened)
			conn.Close()
		})

		time.Sleep(4 * 24 * time.Hour)
		select {
		case d := <-ended:
			if d < Life || d > Life+2*sweepEvery {
				t.Errorf("a connection ended after %s", d)
			}
		default:
			t.Error("a connection outlived its certificate by days")
		}
		b := must[*Authority](t)(a.Rotate(time.Now()))
		book.mu.Lock()
		book.auth = b
		book.mu.Unlock()
		for _, p := range nodes {
			if err := p.UseRoots(b.Roots()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3*24*time.Hour - time.Minute)

		var held []Held
		for name, p := range nodes {
			peer := p.Identity().Peer()
			held = append(held, Held{peer.Node, peer.Root, peer.NotAfter})
			again, err := p.Dial(ctx, protoAPI, server, "n-0")
			if err != nil {
				t.Fatalf("%s after a week: %v", name, err)
			}
			again.Close()
			// Two thirds of 25 h, less the hour before it began, and up to a twentieth earlier: 9 or 10 times a week, and once for the rotation.
			mu.Lock()
			if n := len(renewed[name]); n < 10 || n > 14 {
				t.Errorf("%s renewed %d times: %v", name, n, renewed[name])
			}
			mu.Unlock()
		}
		roots, err := b.Roots().Retire(time.Now(), held)
		if err != nil || len(roots.Fingerprints()) != 1 {
			t.Errorf("the older root can't go: %v", err)
		}
	})
}

// A machine without a clock of its own starts with the time at which it went off, and finds out by a jump that its certificate has ended. Nobody talks to it until it has another one,
// and so it asks at once, and again soon. One that is only due is asked for each minute.
func TestRenewalAfterAJumpOfTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		var jump atomic.Int64
		host := bubble.New().Host("10.0.0.1")
		p := must[*Port](t)(NewPort(Options{
			Listener: must[net.Listener](t)(host.Listen(t.Context(), "tcp", "10.0.0.1:7440")), Identity: member(t, must[*Authority](t)(NewAuthority("c-1", begin)), "n-1", RoleWorker, begin),
			Now: func() time.Time { return time.Now().Add(time.Duration(jump.Load())) },
		}))
		var asks atomic.Int32
		r := &Renewer{Port: p, Ask: func(context.Context) (*Identity, error) { asks.Add(1); return nil, errors.New("nobody there") }}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		for _, c := range []struct {
			jump, wait  time.Duration
			least, most int32
		}{{0, time.Hour, 0, 0}, {Life * 3 / 4, 10 * time.Minute, 9, 11}, {3 * Life, 10 * time.Second, 4, 6}} {
			jump.Store(int64(c.jump))
			asks.Store(0)
			time.Sleep(c.wait)
			if n := asks.Load(); n < c.least || n > c.most {
				t.Errorf("with the clock %s ahead, a new certificate was asked for %d times in %s", c.jump, n, c.wait)
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A certificate that a full disk does not take is used all the same, and kept when there is room. Not so one of another root: after a start the node would show the one before,
// which servers then take for a stolen one.
func TestRenewalOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		a := must[*Authority](t)(NewAuthority("c-1", begin))
		p := must[*Port](t)(NewPort(Options{
			Listener: must[net.Listener](t)(bubble.New().Host("10.0.0.1").Listen(t.Context(), "tcp", "10.0.0.1:7440")), Identity: member(t, a, "n-1", RoleWorker, begin),
		}))
		var full atomic.Bool
		var asks, saves atomic.Int32
		full.Store(true)
		r := &Renewer{
			Port: p,
			Ask: func(context.Context) (*Identity, error) {
				asks.Add(1)
				return a.Enroll("n-1", RoleWorker, time.Now())
			},
			Save: func(*Identity) error {
				saves.Add(1)
				if full.Load() {
					return errors.New("no space left")
				}
				return nil
			},
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		time.Sleep(Life * 3 / 4)
		if p.Identity().Peer().NotBefore.Before(begin.Add(Life / 2)) {
			t.Error("the new certificate is not used")
		}
		if n := saves.Load(); asks.Load() != 1 || n < 2 || n > int32(Life/4/time.Minute) {
			t.Errorf("asked for %d certificates, tried to keep one %d times", asks.Load(), n)
		}
		full.Store(false)
		time.Sleep(2 * time.Minute)
		saves.Store(0)
		time.Sleep(time.Hour)
		if n := saves.Load(); n != 0 {
			t.Errorf("it was written %d times more when it was there", n)
		}

		full.Store(true)
		a = must[*Authority](t)(a.Rotate(time.Now()))
		if err := p.UseRoots(a.Roots()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if p.Identity().Peer().Root == a.Roots().Newest() {
			t.Error("a certificate of another root is used, and is on no disk")
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
