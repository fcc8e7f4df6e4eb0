package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// defaultPort is where nodes answer each other over TCP. The gossip has the port after it, over UDP and TCP.
const defaultPort = 7440

// addresses are where this node listens, and where others reach it.
type addresses struct {
	bind, gossipBind string // host:port, IP:port
	port, gossip     string // IP:port that others use; empty = this machine has no address
	ip               string
	isFallback       bool // ip only stands in for the previous address, as that of a VPN does before DHCP answers
}

// addresses reads --bind and --advertise. Where they don't say it, others reach the node at the address that it would use to reach the internet, or else at its first one.
func (o *options) addresses() (addresses, error) {
	host, port, err := splitAddress(o.bind, defaultPort)
	if err != nil {
		return addresses{}, fmt.Errorf("--bind %s: %w", o.bind, err)
	}
	if host == "" {
		host = "0.0.0.0"
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return addresses{}, fmt.Errorf("--bind %s: must be an IP address of this machine, a port, or both", o.bind)
	}
	at := addresses{bind: join(ip, port), gossipBind: join(ip, port+1)}
	reach, outside := ip, port
	if o.advertise != "" {
		h, p, err := splitAddress(o.advertise, port)
		if err == nil {
			reach, err = netip.ParseAddr(h)
		}
		if err != nil || reach.IsUnspecified() {
			return addresses{}, fmt.Errorf("--advertise %s: must be an IP[:PORT] that other nodes can reach", o.advertise)
		}
		outside = p
	} else if ip.IsUnspecified() {
		if reach, at.isFallback = o.findAddress(); !reach.IsValid() {
			return at, nil // it can run alone
		}
	}
	if reach.Is6() && ip == netip.IPv4Unspecified() { // which is of IPv4 alone
		at.bind, at.gossipBind = join(netip.IPv6Unspecified(), port), join(netip.IPv6Unspecified(), port+1)
	}
	at.ip, at.port, at.gossip = reach.String(), join(reach, outside), join(reach, outside+1)
	return at, nil
}

// free says why this machine can't listen where it is to. A machine that joined and is not reached is of no use, and its token is used up.
func (at addresses) free(ctx context.Context) error {
	for _, bind := range []string{at.bind, at.gossipBind} {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", bind)
		if err != nil {
			return fmt.Errorf("open the cluster ports: %w; --bind needs a local address and two consecutive free ports", err)
		}
		if err := l.Close(); err != nil {
			return err
		}
	}
	return nil
}

func join(ip netip.Addr, port int) string { return net.JoinHostPort(ip.String(), strconv.Itoa(port)) }

// splitAddress reads HOST, HOST:PORT, :PORT or PORT. There must be room for the gossip's port after it.
func splitAddress(s string, port int) (string, int, error) {
	if n, err := strconv.Atoi(s); err == nil {
		s = ":" + strconv.Itoa(n)
	}
	host, p, err := net.SplitHostPort(s)
	if err != nil {
		return strings.Trim(s, "[]"), port, nil //nolint:nilerr // no port is in it
	}
	n, err := strconv.Atoi(p)
	if err != nil || n < 1 || n > 65534 {
		return "", 0, fmt.Errorf("%q is not a port from 1 to 65534", p)
	}
	return host, n, nil
}

// member is the node's part in a cluster of several, and its id: what is on its disk, or what a token gets it.
func (o *options) member(ctx context.Context, at addresses, self state.Node, nets *network.Manager, version string, log *slog.Logger) (*membership.Member, string, error) {
	m := &membership.Member{
		IdentityFile: filepath.Join(o.dataDir, "identity.pem"), Bind: at.bind, GossipBind: at.gossipBind, Link: membership.NewLink(at.port),
		PickBlock: func(pool, taken []netip.Prefix) (netip.Prefix, error) { return network.PickBlock(pool, taken, o.bits) },
	}
	var err error
	if o.join != "" {
		if m.Server, err = o.server(); err != nil {
			return nil, "", err
		}
	}
	// Peers ignore a node whose number has fallen, as a plain counter's does when its machine is reverted.
	floor := uint64(max(0, time.Now().Unix()))
	if m.Incarnation, err = count(filepath.Join(o.dataDir, "incarnation"), floor); err != nil {
		return nil, "", err
	}
	idFile := filepath.Join(o.dataDir, "node-id")
	m.Identity, err = trust.LoadIdentity(m.IdentityFile)
	if err != nil && !errors.Is(err, trust.ErrNoIdentity) {
		return nil, "", err
	}
	_, err = os.Stat(idFile)
	founded := err == nil // a node that joined has its id in its identity only
	switch {
	case founded && o.join != "" && (m.Identity == nil || o.joinToken != ""):
		return nil, "", o.errOwnCluster()
	case m.Identity != nil:
		p := m.Identity.Peer()
		if token, err := trust.ParseToken(o.joinToken); err == nil && !m.Identity.Roots().Trust(token.Root) {
			log.Warn("ignoring the join token: this node is already a member, and the token is for another cluster or CA",
				"cluster", p.Cluster, "node", p.Node, "to_change_clusters", leaveAdvice)
		}
		return m, p.Node, nil
	case o.join == "":
		id, err := identity(idFile, "n-")
		return m, id, err
	}
	if m.Identity, err = o.joinCluster(ctx, at, self, nets, version); err != nil {
		return nil, "", err
	}
	if err := m.Identity.Save(m.IdentityFile); err != nil {
		return nil, "", err
	}
	p := m.Identity.Peer()
	log.Info("joined the cluster", "cluster", p.Cluster, "node", p.Node, "role", string(p.Role))
	return m, p.Node, nil
}

func (o *options) errOwnCluster() error {
	return fmt.Errorf("--join: %s already holds a cluster that this node created; start without --join to keep it, "+
		"or, to join as a new node, %s", o.dataDir, leaveAdvice)
}

// server is the address of --join.
func (o *options) server() (string, error) {
	host, port, err := splitAddress(o.join, defaultPort)
	if err != nil {
		return "", fmt.Errorf("--join %s: %w", o.join, err)
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

// joinCluster presents the token. The key is on disk before: when the answer is lost, the same key may present the token again.
func (o *options) joinCluster(ctx context.Context, at addresses, self state.Node, nets *network.Manager, version string) (*trust.Identity, error) {
	if o.joinToken == "" {
		return nil, errors.New("--join requires --token; run `gitopsctl token create` on a node of the cluster")
	}
	token, err := trust.ParseToken(o.joinToken)
	if err != nil {
		return nil, err
	}
	if at.port == "" {
		return nil, errors.New("--join: no address found at which other nodes can reach this one; set --advertise")
	}
	server, err := o.server()
	if err != nil {
		return nil, err
	}
	if err := at.free(ctx); err != nil {
		return nil, err
	}
	taken, err := nets.HostPrefixes()
	if err != nil {
		return nil, err
	}
	if self.Overlay, err = nets.PublicKey(); err != nil {
		return nil, err
	}
	facts, err := json.Marshal(membership.Facts{Node: self, Taken: append(taken, o.otherBlocks()...), Overlay: o.overlayName()})
	if err != nil {
		return nil, err
	}
	key, err := joinKey(filepath.Join(o.dataDir, "join.key"))
	if err != nil {
		return nil, err
	}
	id, _, err := trust.Join(ctx, trust.Joining{
		Address: server, Token: token, Key: key, Name: self.Name, Version: version, Facts: facts,
	})
	return id, err
}

// joinKey reads the key of an earlier try, or makes one.
func joinKey(path string) (*trust.Key, error) {
	text, err := os.ReadFile(path)
	if err == nil {
		return trust.ParseKey(text)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the join key: %w", err)
	}
	key, err := trust.NewKey()
	if err != nil {
		return nil, err
	}
	if text, err = key.PEM(); err != nil {
		return nil, err
	}
	if err := replaceFile(path, text); err != nil {
		return nil, fmt.Errorf("save the join key: %w", err)
	}
	return key, nil
}
