// Package sealedvalues seals values into the replicated state and decides which nodes can open them.
//
// Servers are recipients of every secret, because any server may become the leader and must then
// seal for others. A worker is a recipient of the gossip keys, of registry logins and of the
// secrets that its tasks use. It gains access together with a task, and loses it at the first
// garbage collection after the last such task is gone. A restricted worker gets registry logins the
// same way: only for the images of its tasks.
package sealedvalues

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Names of the cluster's own secrets. No stack's secret starts with a dot.
const (
	SourcePrefix  = ".source/" // credentials by source name
	ClusterPrefix = ".cluster/"
	CAKey         = ClusterPrefix + "ca"     // private key of the newest root, for servers
	GossipKeys    = ClusterPrefix + "gossip" // gossip keyring, for all nodes
)

// Config identifies the node that a [Store] acts for.
type Config struct {
	ID     string
	Key    *seal.Key
	Logger *slog.Logger
}

// Store reads and writes secrets with one node's key. It is safe for concurrent use.
type Store struct {
	control.State
	Stores StoreReader // may be nil; set before the node runs
	cfg    Config
	hasher atomic.Pointer[seal.Hasher] // opened on first use; the hash key never changes
}

// New returns the store of a node.
func New(s control.State, cfg Config) *Store { return &Store{State: s, cfg: cfg} }

// Write is a plaintext value to be stored.
type Write struct {
	Name     string
	Stack    string // the stack whose revision supplies the value; empty if a user set it
	Value    []byte
	Ref      string   // see [Store.Ref]
	Leased   []string // see [state.Secret.Leased]
	IsCanary bool     // see [state.Secret.IsCanary]
	Actor    string
	Request  string       // optional ID that makes the write idempotent
	Event    *state.Event // optional audit event
}

// Put seals a value to its recipients and commits it. The previous value is kept for tasks that
// still use it or may roll back to it.
func (store *Store) Put(ctx context.Context, s Write) error {
	sealed, err := seal.Seal(s.Name, s.Value, store.Recipients(s.Name))
	if err != nil {
		return err
	}
	sealed.Ref, sealed.Stack, sealed.SetAt, sealed.Leased = s.Ref, s.Stack, store.setTime(), s.Leased
	sealed.IsCanary = s.IsCanary
	if old, ok := store.View().Secrets.Get(s.Name); ok && old.Value.Ref != "" && old.Value.Ref != s.Ref {
		// A log entry has room for only one value.
		former := state.Item{state.Set(state.FormerSecret(s.Name, old.Value.Ref), old.Value)}
		if _, err := store.Propose(ctx, state.Command{Actor: s.Actor, Items: []state.Item{former}}); err != nil {
			return err
		}
	}
	item := state.Item{state.Set(s.Name, sealed)}
	if s.Event != nil {
		item = append(item, state.Set(state.EventKey(store.Now().Log, 0), *s.Event))
	}
	_, err = store.Propose(ctx, state.Command{Request: s.Request, Actor: s.Actor, Items: []state.Item{item}})
	return err
}

// EnsureHashKey creates the key for secret references if the cluster has none.
func (store *Store) EnsureHashKey(ctx context.Context, leader control.State) error {
	if _, ok := store.View().Secrets.Get(seal.HashKeyName); ok {
		return nil
	}
	sealed, err := seal.NewHasher().Secret(store.Recipients(seal.HashKeyName))
	if err != nil {
		return err
	}
	_, err = leader.Propose(ctx, state.Command{
		Actor: "leader",
		Items: []state.Item{{state.Put(seal.HashKeyName, 0, sealed)}},
	})
	return err
}

// hashKeyTimeout is how long the first leader may take to create the hash key.
const hashKeyTimeout = 10 * time.Second

// Ref returns the keyed hash of a secret's value. In a new cluster it waits for the hash key.
func (store *Store) Ref(ctx context.Context, name string, value []byte) (string, error) {
	if h := store.hasher.Load(); h != nil {
		return h.Ref(name, value), nil
	}
	ctx, cancel := context.WithTimeout(ctx, hashKeyTimeout)
	defer cancel()
	view := store.View()
	e, ok := view.Secrets.Get(seal.HashKeyName)
	for ; !ok; e, ok = view.Secrets.Get(seal.HashKeyName) {
		select {
		case <-ctx.Done():
			return "", errors.New("the cluster's secret hash key does not exist yet; wait for a leader and try again")
		case <-store.Changed(view.Index):
			view = store.View()
		}
	}
	h, err := seal.OpenHasher(e.Value, store.cfg.Key, store.cfg.ID)
	if err != nil {
		return "", err
	}
	store.hasher.Store(h)
	return h.Ref(name, value), nil
}

// OpenJSON unseals a secret by name and decodes it.
func (store *Store) OpenJSON(secret string, into any) error {
	e, ok := store.View().Secrets.Get(secret)
	if !ok {
		return fmt.Errorf("secret %s does not exist", secret)
	}
	b, err := store.cfg.Key.Open(e.Value, store.cfg.ID)
	if err != nil {
		return err
	}
	defer clear(b)
	return json.Unmarshal(b, into)
}

// Open unseals a secret. The caller owns the bytes.
func (store *Store) Open(s state.Secret) ([]byte, error) { return store.cfg.Key.Open(s, store.cfg.ID) }

// setTime returns SetAt for a new value.
func (store *Store) setTime() time.Time {
	if store.View().Format < state.SecretSetAtFormat {
		return time.Time{}
	}
	return store.Now().Log
}

// preservedSetTime returns SetAt for rewriting an entry without changing its value.
func preservedSetTime(v *state.View, e state.Entry[state.Secret]) time.Time {
	if v.Format >= state.SecretSetAtFormat && e.Value.SetAt.IsZero() {
		return e.At
	}
	return e.Value.SetAt
}
