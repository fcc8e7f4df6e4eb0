package membership

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
)

// peerClient is a cached client and the address that it dials.
type peerClient struct {
	address string
	*api.Client
}

// Client returns the shared client for another node.
func (m *Manager) Client(id string) (*api.Client, error) {
	c, address, err := m.NewClient(id)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if have := m.clients[id]; have != nil {
		if have.address == address {
			return have.Client, nil
		}
		have.Close()
	}
	m.clients[id] = &peerClient{address, c}
	return c, nil
}

// NewClient returns a client that connects on first use. The caller closes it.
func (m *Manager) NewClient(id string) (c *api.Client, address string, err error) {
	port := m.Port()
	e, ok := m.View().Nodes.Get(id)
	switch {
	case port == nil:
		return nil, "", errors.New("this node's cluster port is not open")
	case !ok:
		return nil, "", fmt.Errorf("node %s is not a cluster member", id)
	case e.Value.Port == "":
		return nil, "", fmt.Errorf("node %s has no advertised address", e.Value.Name)
	}
	address = e.Value.Port
	where := fmt.Sprintf("node %s at %s", e.Value.Name, address)
	return api.NewClientTo(where, func(ctx context.Context) (net.Conn, error) {
		return port.Dial(ctx, ProtoNode, address, id)
	}), address, nil
}

// raftAddress returns the current Raft address of a node. Gossip takes precedence, because servers
// whose addresses changed cannot update the log before they find each other. Entries for
// unreachable nodes are ignored, since such a node may have registered a newer address.
func (m *Manager) raftAddress(id, address string) string {
	if pool := m.Gossip(); pool != nil {
		for _, other := range pool.Members() {
			isAlive := other.State == gossip.Here || other.State == gossip.Suspected
			if other.ID == id && isAlive && other.Meta.Raft != "" {
				return other.Meta.Raft
			}
		}
	}
	if e, known := m.View().Nodes.Get(id); known && e.Value.Port != "" {
		return e.Value.Port
	}
	return address
}

// DialReplica connects to a node with [ProtoReplica], waiting for this node's port to open.
func (m *Manager) DialReplica(ctx context.Context, id, address string) (net.Conn, error) {
	select {
	case <-m.portOpened:
		return m.Port().Dial(ctx, ProtoReplica, address, id)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
