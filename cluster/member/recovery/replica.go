package recovery

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The replica protocol is one exchange of JSON lines. The server sends its public sealing key. The
// node responds with the secrets that it can open, rewrapped for that key, and a state snapshot.
const (
	dialTimeout     = 3 * time.Second
	transferTimeout = 2 * time.Minute
	maxRequestBytes = 1 << 10
	maxReplicaBytes = 256 << 20
)

// replica is the state of a surviving node.
type replica struct {
	id, name  string
	view      *state.View
	rewrapped map[string]state.Secret // by key in the view; only this server can open them
}

// ServeReplica sends this node's state to restored servers until ctx ends. The listener must accept
// only servers.
func (s *Service) ServeReplica(ctx context.Context, l net.Listener) error {
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		if err := s.sendReplica(ctx, conn); err != nil {
			s.cfg.Logger.Warn("failed to send the cluster state to a restored server", "err", err)
		}
	}
}

// limitTransfer closes conn when ctx ends, the transfer times out, or the result is called.
func limitTransfer(ctx context.Context, conn net.Conn) context.CancelFunc {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return cancel
}

func (s *Service) sendReplica(ctx context.Context, conn net.Conn) error {
	defer limitTransfer(ctx, conn)()
	var publicKey string
	if err := json.NewDecoder(io.LimitReader(conn, maxRequestBytes)).Decode(&publicKey); err != nil {
		return err
	}
	server, _ := trust.PeerOf(conn)
	v, rewrapped := s.View(), map[string]state.Secret{}
	for name, e := range v.Secrets.All() {
		if e.Value.Keys[s.cfg.ID] == nil || strings.HasPrefix(name, sealedvalues.ClusterPrefix) {
			continue
		}
		// The server reports the secrets that no node could provide.
		if secret, err := s.cfg.Key.Rewrap(e.Value, s.cfg.ID, map[string]string{server.Node: publicKey}); err == nil {
			rewrapped[name] = secret
		}
	}
	w := bufio.NewWriter(conn)
	if err := json.NewEncoder(w).Encode(rewrapped); err != nil {
		return err
	}
	for line := range state.Fork(v).Freeze().Lines() {
		if _, err := w.Write(append(line, '\n')); err != nil {
			return err
		}
	}
	return w.Flush()
}

func (s *Service) fetchReplica(ctx context.Context, id string, node state.Node) (*replica, error) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := s.cfg.Dial(dialCtx, id, node.Port)
	if err != nil {
		return nil, err
	}
	defer limitTransfer(ctx, conn)()
	if err := json.NewEncoder(conn).Encode(s.cfg.Key.Public()); err != nil {
		return nil, err
	}
	r := &replica{id: id, name: node.Name}
	lines := bufio.NewScanner(io.LimitReader(conn, maxReplicaBytes))
	lines.Buffer(nil, maxReplicaBytes)
	lines.Scan()
	if err := json.Unmarshal(lines.Bytes(), &r.rewrapped); err != nil {
		return nil, cmp.Or(lines.Err(), err)
	}
	// The snapshot's hash detects a truncated transfer.
	restored, err := state.Restore(func(yield func([]byte) bool) {
		for lines.Scan() {
			if !yield(lines.Bytes()) {
				return
			}
		}
	})
	if err != nil {
		return nil, cmp.Or(lines.Err(), err)
	}
	r.view = restored.View()
	return r, nil
}
