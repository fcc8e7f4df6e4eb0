package membership

import (
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/transport/trust"
)

// Protocols of the cluster port, in addition to those of package trust.
const (
	ProtoRaft    = "gitopsd-raft/1"    // Raft replication
	ProtoNode    = "gitopsd-node/1"    // the API between nodes
	ProtoAPI     = "gitopsd-api/1"     // the API for clients with an access token
	ProtoReplica = "gitopsd-replica/1" // a restored server reads the state of a surviving node
)

// Routes returns the protocols of the port and the roles that may use them.
func Routes() []trust.Route {
	return append(trust.JoinRoutes(),
		trust.Route{Proto: ProtoRaft, From: []trust.Role{trust.RoleServer}}, // workers only receive entries
		trust.Route{Proto: ProtoNode, From: []trust.Role{trust.RoleServer, trust.RoleWorker}},
		trust.Route{Proto: ProtoReplica, From: []trust.Role{trust.RoleServer}},
		trust.Route{Proto: ProtoAPI})
}

// Link is the Raft transport. It implements [store.Network] and becomes usable when the cluster
// port opens.
type Link struct {
	addr   linkAddr
	opened chan struct{}
	closed chan struct{}
	once   sync.Once

	mu      sync.Mutex
	network *trust.Network
	where   func(id, address string) string
}

// NewLink returns a link for a node that advertises the given host:port.
func NewLink(address string) *Link {
	return &Link{addr: linkAddr(address), opened: make(chan struct{}), closed: make(chan struct{})}
}

// open attaches the port, once. where resolves a server's current address.
func (l *Link) open(n *trust.Network, where func(id, address string) string) {
	l.mu.Lock()
	l.network, l.where = n, where
	l.mu.Unlock()
	close(l.opened)
}

// Accept waits for the port to open and then for a connection.
func (l *Link) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	case <-l.opened:
		return l.network.Accept()
	}
}

// Dial connects to a server at its current address.
func (l *Link) Dial(id, address string, timeout time.Duration) (net.Conn, error) {
	l.mu.Lock()
	n, where := l.network, l.where
	l.mu.Unlock()
	if n == nil {
		return nil, fmt.Errorf("dial %s at %s: this node's cluster port is not open yet", id, address)
	}
	return n.Dial(id, where(id, address), timeout)
}

// Close unblocks Accept.
func (l *Link) Close() error {
	var err error
	l.once.Do(func() {
		close(l.closed)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.network != nil {
			err = l.network.Close()
		}
	})
	return err
}

// Addr returns the advertised address.
func (l *Link) Addr() net.Addr { return l.addr }

type linkAddr string

func (linkAddr) Network() string { return "tcp" }

func (a linkAddr) String() string { return string(a) }
