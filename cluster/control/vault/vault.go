// Package vault seals values into the replicated state and decides which nodes can open them.
//
// Servers are recipients of every secret, because any server may become the leader and must then
// seal for others. A worker is a recipient of the gossip keys, of registry logins and of the
// secrets that its tasks use. It gains access together with a task, and loses it at the first
// garbage collection after the last such task is gone. A restricted worker gets registry logins the
// same way: only for the images of its tasks.
package vault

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

// Config identifies the node that a [Vault] acts for.
type Config struct {
	ID     string
	Key    *seal.Key
	Logger *slog.Logger
}

// Vault reads and writes secrets with one node's key. It is safe for concurrent use.
type Vault struct {
	control.State
	Stores StoreReader // may be nil; set before the node runs
	cfg    Config
	hasher atomic.Pointer[seal.Hasher] // opened on first use; the hash key never changes
}

// New returns the vault of a node.
func New(s control.State, cfg Config) *Vault { return &Vault{State: s, cfg: cfg} }

// Write is a plaintext value to be stored.
type Write struct {
	Name     string
	Stack    string // the stack whose revision supplies the value; empty if a user set it
	Value    []byte
	Ref      string   // see [Vault.Ref]
	Leased   []string // see [state.Secret.Leased]
	IsCanary bool     // see [state.Secret.IsCanary]
	Actor    string
	Request  string       // optional ID that makes the write idempotent
	Event    *state.Event // optional audit event
}

// Put seals a value to its recipients and commits it. The previous value is kept for tasks that
// still use it or may roll back to it.
func (vt *Vault) Put(ctx context.Context, s Write) error {
	sealed, err := seal.Seal(s.Name, s.Value, vt.Recipients(s.Name))
	if err != nil {
		return err
	}
	sealed.Ref, sealed.Stack, sealed.SetAt, sealed.Leased = s.Ref, s.Stack, vt.setTime(), s.Leased
	sealed.IsCanary = s.IsCanary
	if old, ok := vt.View().Secrets.Get(s.Name); ok && old.Value.Ref != "" && old.Value.Ref != s.Ref {
		// A log entry has room for only one value.
		former := state.Item{state.Set(state.FormerSecret(s.Name, old.Value.Ref), old.Value)}
		if _, err := vt.Propose(ctx, state.Command{Actor: s.Actor, Items: []state.Item{former}}); err != nil {
			return err
		}
	}
	item := state.Item{state.Set(s.Name, sealed)}
	if s.Event != nil {
		item = append(item, state.Set(state.EventKey(vt.Now().Log, 0), *s.Event))
	}
	_, err = vt.Propose(ctx, state.Command{Request: s.Request, Actor: s.Actor, Items: []state.Item{item}})
	return err
}

// EnsureHashKey creates the key for secret references if the cluster has none.
func (vt *Vault) EnsureHashKey(ctx context.Context, leader control.State) error {
	if _, ok := vt.View().Secrets.Get(seal.HashKeyName); ok {
		return nil
	}
	sealed, err := seal.NewHasher().Secret(vt.Recipients(seal.HashKeyName))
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
func (vt *Vault) Ref(ctx context.Context, name string, value []byte) (string, error) {
	if h := vt.hasher.Load(); h != nil {
		return h.Ref(name, value), nil
	}
	ctx, cancel := context.WithTimeout(ctx, hashKeyTimeout)
	defer cancel()
	view := vt.View()
	e, ok := view.Secrets.Get(seal.HashKeyName)
	for ; !ok; e, ok = view.Secrets.Get(seal.HashKeyName) {
		select {
		case <-ctx.Done():
			return "", errors.New("the cluster's secret hash key does not exist yet; wait for a leader and try again")
		case <-vt.Changed(view.Index):
			view = vt.View()
		}
	}
	h, err := seal.OpenHasher(e.Value, vt.cfg.Key, vt.cfg.ID)
	if err != nil {
		return "", err
	}
	vt.hasher.Store(h)
	return h.Ref(name, value), nil
}

// OpenJSON unseals a secret by name and decodes it.
func (vt *Vault) OpenJSON(secret string, into any) error {
	e, ok := vt.View().Secrets.Get(secret)
	if !ok {
		return fmt.Errorf("secret %s does not exist", secret)
	}
	b, err := vt.cfg.Key.Open(e.Value, vt.cfg.ID)
	if err != nil {
		return err
	}
	defer clear(b)
	return json.Unmarshal(b, into)
}

// Open unseals a secret. The caller owns the bytes.
func (vt *Vault) Open(s state.Secret) ([]byte, error) { return vt.cfg.Key.Open(s, vt.cfg.ID) }

// setTime returns SetAt for a new value.
func (vt *Vault) setTime() time.Time {
	if vt.View().Format < state.SecretSetAtFormat {
		return time.Time{}
	}
	return vt.Now().Log
}

// preservedSetTime returns SetAt for rewriting an entry without changing its value.
func preservedSetTime(v *state.View, e state.Entry[state.Secret]) time.Time {
	if v.Format >= state.SecretSetAtFormat && e.Value.SetAt.IsZero() {
		return e.At
	}
	return e.Value.SetAt
}
