package git

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// idleConfig has an interval that no test waits for.
var idleConfig = WatchConfig{Interval: time.Hour, MaxWait: 24 * time.Hour}

// flakyServer serves a repository, but answers the next request with the stored status if there is one.
func flakyServer(t *testing.T, name string, b *builder) (Spec, *atomic.Int32) {
	var nextStatus atomic.Int32
	backend := gitHTTP(b, nil)
	url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := nextStatus.Swap(0); status != 0 {
			w.WriteHeader(int(status))
			return
		}
		backend.ServeHTTP(w, r)
	}))
	return Spec{Name: name, URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}, &nextStatus
}

func TestFailedPollAfterAWebhookIsRetriedSoon(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	spec, nextStatus := flakyServer(t, "shop", b)
	w, events := watch(t, idleConfig, spec)
	next(t, events)
	id := b.push(map[string]string{"a": "2"})
	nextStatus.Store(http.StatusBadGateway)
	w.Notify(nil)
	if e := next(t, events); e.Err == nil {
		t.Fatalf("the error was not delivered: %+v", e)
	}
	if e := next(t, events); e.Tip.Commit != id {
		t.Fatalf("got %+v", e)
	}

	// A server may ban a client that repeats a failed login.
	nextStatus.Store(http.StatusUnauthorized)
	w.Notify(nil)
	next(t, events)
	wait.Until(t, time.Minute, "the usual backoff", func() bool { return time.Until(w.NextPolls()["shop"]) > 90*time.Minute })
}

func TestFailedFetchIsRetriedSoon(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	spec, nextStatus := flakyServer(t, "shop", b)
	store := newStore(t, Limits{})
	fetched := make(chan Event, 10)
	var mustFail atomic.Bool
	conf := idleConfig
	conf.Deliver = func(ctx context.Context, e Event) error {
		if mustFail.Swap(false) {
			nextStatus.Store(http.StatusBadGateway)
		}
		_, e.Err = fetch(ctx, store, e.Spec, e.Tip)
		fetched <- e
		return e.Err
	}
	w, _ := watch(t, conf, spec)
	next(t, fetched)
	id := b.push(map[string]string{"a": "2"})
	mustFail.Store(true)
	w.Notify(nil)
	if e := next(t, fetched); e.Err == nil {
		t.Fatalf("the fetch did not fail: %+v", e)
	}
	if e := next(t, fetched); e.Err != nil || e.Tip.Commit != id {
		t.Fatalf("got %+v", e)
	}
}

func TestAnErrorDoesNotSlowAnotherPort(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	failing, nextStatus := flakyServer(t, "failing", b)
	working, _ := flakyServer(t, "working", b)
	w, events := watch(t, idleConfig, failing, working)
	next(t, events)
	next(t, events)
	w.Expect(func(s Spec) bool { return s == working })
	nextStatus.Store(http.StatusBadGateway)
	w.Notify(func(s Spec) bool { return s == failing })
	if e := next(t, events); e.Err == nil {
		t.Fatalf("the error was not delivered: %+v", e)
	}
	w.mu.Lock()
	g := w.groups[working.pollKey()]
	w.mu.Unlock()
	if got := g.pace(); got != quickPoll {
		t.Errorf("the other port is polled every %s, want %s", got, quickPoll)
	}
}
