package git

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// relay forwards connections to a server. The open ones can be made to drop all data, as after a lost NAT entry.
type relay struct {
	addr             string
	accepted, frozen atomic.Int32 // connections up to the number frozen are half-open
}

func newRelay(t *testing.T, server string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	r := &relay{addr: l.Addr().String()}
	forward := func(number int32, to, from net.Conn) {
		defer to.Close()
		context.AfterFunc(t.Context(), func() { from.Close() })
		_, _ = io.Copy(to, readerFunc(func(p []byte) (int, error) {
			n, err := from.Read(p)
			if number <= r.frozen.Load() {
				n = 0
			}
			return n, err
		}))
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			if upstream, err := net.Dial("tcp", server); err == nil {
				number := r.accepted.Add(1)
				go forward(number, client, upstream)
				go forward(number, upstream, client)
			}
		}
	}()
	return r
}

func TestKeptConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"ssh", "https"} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			b := newRepo(t)
			b.push(map[string]string{"a": "1"})
			var r *relay
			var spec Spec
			if scheme == "ssh" {
				server := newSSH(t, b)
				r = newRelay(t, server.addr)
				server.addr = r.addr
				spec = server.spec(b)
			} else {
				url, ca := tlsServer(t, http.TimeoutHandler(gitHTTP(b, nil), time.Minute, "")) // sends the response at once
				r = newRelay(t, strings.TrimPrefix(url, "https://"))
				spec = Spec{Name: "shop", URL: "https://" + r.addr + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
			}
			w, events := watch(t, WatchConfig{Interval: time.Hour, Limits: Limits{Stall: time.Hour}}, spec)
			next(t, events)
			poll := func(when string, want int32) {
				t.Helper()
				w.Trigger(nil)
				if err := next(t, events).Err; err != nil || r.accepted.Load() != want {
					t.Fatalf("%s: %d connections, want %d: %v", when, r.accepted.Load(), want, err)
				}
			}
			poll("a poll", 1)
			w.Resume(nil)
			poll("a sync", 2)
			r.frozen.Store(2)
			poll("half-open", 3)
			poll("afterward", 3)
		})
	}
}

func TestPoolsHaveAMaximumAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := poolKey{address: t.Name()}
		first := poolFor(key)
		for _, isSame := range []bool{true, false} {
			time.Sleep(maxPoolAge * 2 / 3)
			if got := poolFor(key) == first; got != isSame {
				t.Errorf("reused: %t, want %t", got, isSame)
			}
		}
		poolFor(key).retire()
	})
}

func TestConcurrentSSHSessionsKeepTheirConnections(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	server, store := newSSH(t, b), newStore(t, Limits{})
	const sources = 3
	for range 5 {
		var polls sync.WaitGroup
		for range sources {
			polls.Go(func() {
				if _, err := store.Resolve(t.Context(), server.spec(b)); err != nil {
					t.Error(err)
				}
			})
		}
		polls.Wait()
	}
	if n := server.disconnect(); n > sources {
		t.Errorf("%d connections, want at most %d", n, sources)
	}
}

func TestSourcesOfOneSyncShareARound(t *testing.T) {
	var r round
	if got := []bool{r.join("a"), r.join("b"), r.join("b"), r.join("a")}; !slices.Equal(got, []bool{false, true, false, true}) {
		t.Errorf("got %v, want a new round for the first sync and the repeated one", got)
	}
}
