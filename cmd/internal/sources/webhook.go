package sources

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
)

// Limits of the webhook port, which may be open to the internet. Requests and connections beyond them are dropped.
const (
	hookTime    = 10 * time.Second
	hookHeaders = 16 << 10 // bytes
	hookConns   = 256
)

// relayTime bounds a push that is forwarded to the leader, including the fetch that it causes.
const relayTime = 5 * time.Minute

// Webhook is the port that receives push notifications. A nil Webhook is disabled.
type Webhook struct {
	listener net.Listener
	server   *http.Server
	open     atomic.Int32 // connections
	src      *Sources
	log      *slog.Logger

	node  Node // of which this port is; nil = it follows the sources itself
	leads func() bool

	reviews *Reviews // may be nil

	mu     sync.Mutex
	pushed map[string]bool // sources that the node that leads is still to be told of
	news   chan struct{}   // holds one when pushed has a new one
}

// Node passes a push on to the node that leads: that one follows the sources, and no other.
type Node interface {
	View() *state.View
	Operate(context.Context, api.Operation) (api.Result, error)
}

// ListenWebhook opens the webhook port for the values of --webhook and --webhook-secret-file. It returns nil if both
// are empty. Run serves the port and Close releases it.
func (s *Sources) ListenWebhook(
	address, secretPath string, listen func(address string) (net.Listener, error),
) (*Webhook, error) {
	log := s.config.Log
	switch {
	case address == "" && secretPath == "":
		return nil, nil
	case address == "":
		return nil, errors.New("--webhook-secret-file requires --webhook; add --webhook :9000, or remove the flag")
	case secretPath == "":
		return nil, errors.New("--webhook needs --webhook-secret-file; create a secret with `openssl rand -hex 32`")
	}
	secret, err := secretFile(secretPath)
	if err != nil {
		return nil, fmt.Errorf("--webhook-secret-file: %w", err)
	}
	w := &Webhook{
		src: s, log: log, leads: func() bool { return true },
		pushed: map[string]bool{}, news: make(chan struct{}, 1),
	}
	hook, err := git.NewWebhook(git.WebhookConfig{Secret: secret, Trigger: w.trigger, Logger: log})
	if err != nil {
		return nil, fmt.Errorf("--webhook-secret-file %s: %w", secretPath, err)
	}
	l, err := listen(address)
	if err != nil {
		return nil, fmt.Errorf("--webhook %s: %w", address, err)
	}
	mux := http.NewServeMux()
	mux.Handle("/hooks/git", hook)
	w.listener = l
	w.server = &http.Server{Handler: mux, ReadTimeout: hookTime, WriteTimeout: hookTime, MaxHeaderBytes: hookHeaders,
		ConnState: w.count, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	return w, nil
}

// SetNode sets the node that forwards pushes while leads reports false. Call it before Run.
func (w *Webhook) SetNode(node Node, leads func() bool) {
	if w != nil {
		w.node, w.leads = node, leads
	}
}

// SetReviews makes webhooks also trigger a poll of pull requests. Call it before Run.
func (w *Webhook) SetReviews(reviews *Reviews) {
	if w != nil {
		w.reviews = reviews
	}
}

// trigger has the sources that match be looked at soon, by whoever follows them, and returns how many these are.
func (w *Webhook) trigger(match func(git.Spec) bool) int {
	if w.leads() {
		if w.reviews != nil {
			w.reviews.wakeMatching(match)
		}
		return w.src.watcher.Notify(match)
	}
	n := 0
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, e := range w.node.View().Sources.All() {
		if api.IsPreviewSource(name) {
			continue
		}
		if match == nil || match(spec(admission.Source{Source: e.Value})) {
			w.pushed[name] = true
			n++
		}
	}
	select {
	case w.news <- struct{}{}:
	default:
	}
	return n
}

// relay passes pushes on until ctx ends: for each source one at a time, and all that come meanwhile as one more.
func (w *Webhook) relay(ctx context.Context) {
	busy, done := map[string]bool{}, make(chan string)
	for {
		select {
		case <-ctx.Done():
			for range busy {
				<-done
			}
			return
		case name := <-done:
			delete(busy, name)
		case <-w.news:
		}
		w.mu.Lock()
		for name := range w.pushed {
			if busy[name] {
				continue
			}
			delete(w.pushed, name)
			busy[name] = true
			go func() {
				defer func() { done <- name }()
				ctx, cancel := context.WithTimeout(ctx, relayTime)
				defer cancel()
				op := api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: name, Actor: "webhook"}
				op.Reason = api.RelayedWebhook
				if _, err := w.node.Operate(ctx, op); err != nil && !errors.Is(err, context.Canceled) {
					w.log.Warn("failed to forward a webhook to the leader", "source", name, "error", err)
				}
			}()
		}
		w.mu.Unlock()
	}
}

// count drops connections beyond the bound.
func (w *Webhook) count(c net.Conn, now http.ConnState) {
	switch now {
	case http.StateNew:
		if w.open.Add(1) > hookConns {
			_ = c.Close()
		}
	case http.StateClosed:
		w.open.Add(-1)
	}
}

// secretFile reads a file whose text is a secret, and that only its owner may read.
func secretFile(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if open := info.Mode().Perm() & 0o077; open != 0 {
		return "", fmt.Errorf("%s is accessible to other users (mode %04o); run chmod 600 %[1]s", path, info.Mode().Perm())
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	text := strings.TrimSpace(string(b))
	if text == "" {
		return "", fmt.Errorf("%s is empty; create a secret with `openssl rand -hex 32`", path)
	}
	return text, nil
}

// Run serves the port until ctx ends.
func (w *Webhook) Run(ctx context.Context) error {
	if w == nil {
		return nil
	}
	stop := context.AfterFunc(ctx, func() { _ = w.server.Close() })
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	var relaying sync.WaitGroup
	relaying.Go(func() { w.relay(ctx) })
	defer relaying.Wait()
	defer cancel()
	if err := w.server.Serve(w.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("webhook: %w", err)
	}
	return nil
}

// Close gives the port back where Run did not.
func (w *Webhook) Close() {
	if w != nil {
		_ = w.listener.Close()
	}
}
