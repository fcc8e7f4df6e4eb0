package git

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

func TestPaceFollowsActivity(t *testing.T) {
	t.Parallel()
	const idle = 30 * time.Second
	now := time.Now()
	for name, c := range map[string]struct {
		activity
		load int
		want time.Duration
	}{
		"idle":               {activity{}, 0, idle},
		"at work":            {activity{last: now.Add(-quickTime)}, 1, quickPoll},
		"slowing down":       {activity{last: now.Add(-10 * time.Minute)}, 1, (quickPoll + idle) / 2},
		"after a quarter":    {activity{last: now.Add(-15 * time.Minute)}, 1, idle},
		"with a webhook":     {activity{last: now, announced: webhookProof}, 1, idle},
		"one of ten at work": {activity{last: now}, 10, 10 * time.Second},
		"one of a hundred":   {activity{last: now}, 100, idle},
	} {
		if got := c.interval(now, idle, c.load); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestOnlyAWebhookThatIsAheadEndsQuickPolls(t *testing.T) {
	t.Parallel()
	// Each letter is a commit. A poll (p) or a webhook (w) finds it during quick polls, or a webhook after a pause (W).
	for commits, wantQuick := range map[string]bool{
		"pww": true, "pwww": false, "WWWW": true, "Wwww": false, "pwwpw": true, "pwwwW": false, "pwwwp": true,
	} {
		var a activity
		now := time.Now()
		for _, commit := range commits {
			now = now.Add(time.Minute)
			if commit == 'W' {
				now = now.Add(time.Hour)
			}
			a.recordCommit(now, commit != 'p')
		}
		if isQuick := a.weight(now) > 0; isQuick != wantQuick {
			t.Errorf("%s: quick polls are %t", commits, isQuick)
		}
	}
}

func TestQuickPollsShareOneConnectionAndEndWithAnError(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	var clients sync.Map
	var isDown atomic.Bool
	backend := gitHTTP(b, nil)
	url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clients.Store(r.RemoteAddr, true)
		if isDown.Load() {
			http.Error(w, "down", http.StatusBadGateway)
			return
		}
		answer := httptest.NewRecorder() // like a forge, it ends the response together with its content
		backend.ServeHTTP(answer, r)
		w.Header().Set("Content-Type", answer.Header().Get("Content-Type"))
		_, _ = w.Write(answer.Body.Bytes())
	}))
	spec := Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}
	w, events := watch(t, WatchConfig{Interval: time.Hour, MaxWait: time.Hour}, spec)
	awaitIdle := func() {
		wait.Until(t, time.Minute, "the idle pace", func() bool { return time.Until(w.NextPolls()["shop"]) > 30*time.Minute })
	}
	next(t, events)
	awaitIdle()
	w.Expect(nil)
	w.Notify(nil) // it announces no commit, so it ends nothing
	next(t, events)
	for _, text := range []string{"2", "3"} {
		if id := b.push(map[string]string{"a": text}); next(t, events).Tip.Commit != id {
			t.Fatal("another commit was delivered")
		}
	}
	count := 0
	for range clients.Range {
		count++
	}
	if count != 1 {
		t.Errorf("%d connections, want 1", count)
	}
	isDown.Store(true)
	if next(t, events).Err == nil {
		t.Error("the error was not delivered")
	}
	awaitIdle()
}

func TestSSHSessionsShareOneConnection(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	server, store := newSSH(t, b), newStore(t, Limits{})
	for _, text := range []string{"1", "2", "3"} {
		b.push(map[string]string{"a": text})
		mustPull(t, store, server.spec(b))
	}
	if n := server.disconnect(); n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
	mustPull(t, store, server.spec(b)) // the one that was kept is gone
}

func TestAUserMayTryOnceDuringRetryAfter(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	var isBack atomic.Bool
	backend := gitHTTP(b, nil)
	url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isBack.Load() {
			backend.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	w, events := watch(t, WatchConfig{Interval: time.Hour}, Spec{Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}})
	next(t, events)
	isBack.Store(true)
	w.Expect(nil)
	w.Notify(nil)
	if e := next(t, events); e.Err == nil || !strings.Contains(e.Err.Error(), "until") {
		t.Fatalf("activity or a webhook has ended the pause: %+v", e)
	}
	w.Resume(nil)
	w.Trigger(nil)
	if e := next(t, events); e.Err != nil {
		t.Error(e.Err)
	}
}
