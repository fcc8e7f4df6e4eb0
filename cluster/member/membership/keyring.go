package membership

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// gossipKeySize is the AES-256 key size in bytes.
const gossipKeySize = 32

// Keyring holds the gossip keys. The first key encrypts and all keys decrypt.
type Keyring struct {
	Keys [][]byte `json:"keys"`
	// Turn is the rotation step: 0 for none, 1 while the new key is last and only decrypts, and 2
	// once it is first.
	Turn int `json:"turn,omitempty"`
}

// rotationStepDelay is the time between the steps of a key rotation. Nodes that miss a step get the
// keys from the Raft log, which does not depend on gossip.
const rotationStepDelay = 3 * time.Second

func newGossipKey() []byte {
	key := make([]byte, gossipKeySize)
	_, _ = rand.Read(key) // never fails
	return key
}

// startRotation returns the first step of a new rotation, ending any rotation in progress.
func (r Keyring) startRotation() Keyring {
	return Keyring{Keys: [][]byte{r.Keys[0], newGossipKey()}, Turn: 1}
}

// nextStep advances a rotation. It returns false if none is in progress.
func (r Keyring) nextStep() (Keyring, bool) {
	last := len(r.Keys) - 1
	switch r.Turn {
	case 1:
		return Keyring{Keys: [][]byte{r.Keys[last], r.Keys[0]}, Turn: 2}, true
	case 2:
		return Keyring{Keys: r.Keys[:1]}, true
	}
	return r, false
}

// install applies the keyring to the gossip and removes keys that only the previous keyring had.
func (r Keyring) install(g *gossip.Gossip, installed Keyring) error {
	var errs []error
	for _, k := range r.Keys {
		errs = append(errs, g.AddKey(k))
	}
	errs = append(errs, g.UseKey(r.Keys[0]))
	for _, k := range installed.Keys {
		if !slices.ContainsFunc(r.Keys, func(have []byte) bool { return slices.Equal(have, k) }) {
			errs = append(errs, g.RemoveKey(k))
		}
	}
	return errors.Join(errs...)
}

// OpenKeyring unseals the gossip keyring of a view.
func (m *Manager) OpenKeyring(v *state.View) (Keyring, error) {
	e, ok := v.Secrets.Get(sealedvalues.GossipKeys)
	if !ok {
		return Keyring{}, errors.New("the cluster has no gossip key yet")
	}
	b, err := m.cfg.Key.Open(e.Value, m.cfg.ID)
	if err != nil {
		return Keyring{}, err
	}
	defer clear(b)
	var r Keyring
	if err := json.Unmarshal(b, &r); err != nil || len(r.Keys) == 0 {
		return r, fmt.Errorf("read the gossip keys: %w", seal.ErrUnreadable)
	}
	return r, nil
}

// putKeyring returns the change that stores a keyring for the given recipients.
func (m *Manager) putKeyring(v *state.View, r Keyring, to map[string]string) (state.Item, error) {
	b, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	defer clear(b)
	sealed, err := seal.Seal(sealedvalues.GossipKeys, b, to)
	if err != nil {
		return nil, err
	}
	e, _ := v.Secrets.Get(sealedvalues.GossipKeys)
	return state.Item{state.Put(sealedvalues.GossipKeys, e.Version, sealed)}, nil
}

// overlayKey is a public overlay key and the cluster's rotation count at its creation.
type overlayKey struct {
	public string
	count  uint64
}

// rotateOverlayKeyIfDue creates a new overlay key when the cluster requests one. Cross-node traffic
// pauses until peers have read the new node record. An agent that exits before publishing the key
// creates another.
func (m *Manager) rotateOverlayKeyIfDue(ctx context.Context, v *state.View) error {
	c, _ := v.Clusters.Get("cluster")
	self, _ := v.Nodes.Get(m.cfg.ID)
	if m.NewOverlayKey == nil || c.Value.OverlayKeys <= max(self.Value.OverlayKeys, m.currentOverlayKey().count) {
		return nil
	}
	public, err := m.NewOverlayKey(ctx)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.overlay = overlayKey{public, c.Value.OverlayKeys}
	return nil
}

func (m *Manager) currentOverlayKey() overlayKey {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.overlay
}
