package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Facts are the attributes that a node submits when it joins.
type Facts struct {
	Node  state.Node     `json:"node"`  // the record to register
	Taken []netip.Prefix `json:"taken"` // local networks that its block must not overlap
	// Overlay describes its overlay network in the format of Cluster.Overlay.
	Overlay string `json:"overlay"`
}

// Registrar implements [trust.Backend]: it decides on joins and certificate renewals.
type Registrar struct{ *Manager }

// Authority returns the cluster's CA.
func (rg Registrar) Authority() (*trust.Authority, error) { return rg.CA(rg.View()) }

// Member returns the role of a node that renews its certificate. Once a node has a certificate from
// the newest root, older ones are rejected, because they may be forged with a stolen key.
func (rg Registrar) Member(_ context.Context, p trust.Peer) (trust.Role, error) {
	v := rg.View()
	e, ok := v.Nodes.Get(p.Node)
	if !ok {
		return "", trust.Refuse(trust.CodeRevoked,
			"node %s is no longer a cluster member; to join it with a new token, %s", p.Node, resetAdvice)
	}
	roots, err := Roots(v)
	if err != nil {
		return "", err
	}
	newest, cert := roots.Newest(), e.Value.Certificate
	if cert != nil && cert.Root == newest.String() && p.Root != newest {
		return "", trust.Refuse(trust.CodeOtherCluster,
			"node %s presented a certificate from the old CA but already has a new one; "+
				"check for a cloned machine or a compromised CA key", p.Node)
	}
	return roleOf(e.Value), nil
}

func roleOf(n state.Node) trust.Role {
	if n.Role == state.RoleWorker {
		return trust.RoleWorker
	}
	return trust.RoleServer
}

// Admit adds a node and consumes its token in one log entry.
func (rg Registrar) Admit(ctx context.Context, c trust.Candidate) (trust.Admission, error) {
	select {
	case rg.admitLock <- struct{}{}:
		defer func() { <-rg.admitLock }()
	case <-ctx.Done():
		return trust.Admission{}, trust.Refuse(trust.CodeUnavailable, "other nodes are joining; try again")
	}
	for ctx.Err() == nil { // among concurrent joins, one always succeeds
		if err := rg.cfg.Consistent(ctx); err != nil { // a new token may not have been replicated yet
			return trust.Admission{}, trust.Refuse(trust.CodeUnavailable,
				"the server cannot reach the leader: %v; try again", err)
		}
		admission, items, err := rg.PlanJoin(rg.View(), c)
		if err != nil || len(items) == 0 {
			return admission, err
		}
		_, err = rg.Propose(ctx, state.Command{Actor: "token/" + c.Token.ID(), Items: items})
		if !errors.Is(err, control.ErrConflict) {
			return admission, err
		}
	}
	return trust.Admission{}, trust.Refuse(trust.CodeUnavailable,
		"the join conflicted with concurrent updates; try again")
}

// PlanJoin validates a candidate. It returns no items if the node has already joined.
func (rg Registrar) PlanJoin(v *state.View, c trust.Candidate) (trust.Admission, []state.Item, error) {
	var no trust.Admission
	a, err := rg.CA(v)
	if err != nil {
		return no, nil, err
	}
	e, known := v.Tokens.Get(c.Token.ID())
	var record *trust.Record
	if known {
		r, err := tokenRecord(e.Value)
		if err != nil {
			return no, nil, err
		}
		record = &r
	}
	now := rg.cfg.Now()
	if err := record.Check(c.Token, c.Key, a.Roots(), now); err != nil {
		return no, nil, err
	}
	role := state.Role(record.Role)
	if record.UsedBy != "" {
		if _, still := v.Nodes.Get(record.UsedBy); !still {
			return no, nil, trust.Refuse(trust.CodeRevoked,
				"node %s was removed from the cluster; to join it with a new token, %s", record.UsedBy, resetAdvice)
		}
		return trust.Admission{Node: record.UsedBy, Role: record.Role}, nil, nil
	}
	node, err := rg.nodeChange(v, c, e.Value)
	if err != nil {
		return no, nil, err
	}
	// Rewriting the cluster object serializes joins across servers, which keeps names, addresses
	// and blocks unique.
	cl, _ := v.Clusters.Get("cluster")
	used := e.Value
	used.UsedBy, used.UsedKey, used.UsedAt = c.Node, c.Key.String(), now.UTC()
	event := state.Event{
		Time: now.UTC(), Kind: "node-join", Actor: e.Value.By, From: c.Address,
		Reason: state.Reason{
			ID:      control.ReasonByOperator,
			Message: fmt.Sprintf("node %s (%s) joined as a %s with token %s", c.Name, c.Node, role, c.Token.ID()),
		},
	}
	item := state.Item{
		state.Put("cluster", cl.Version, cl.Value),
		node,
		state.Put(c.Token.ID(), e.Version, used),
		state.Set(state.EventKey(rg.Now().Log, 0), event),
	}
	return trust.Admission{Node: c.Node, Role: record.Role}, []state.Item{item}, nil
}

// nodeChange returns the change that admits a candidate. A member whose certificate has expired keeps its record, and
// so its volumes. It proves its identity with the key of its first join, from which its ID is derived.
func (rg Registrar) nodeChange(v *state.View, c trust.Candidate, token state.Token) (state.Change, error) {
	e, _ := v.Nodes.Get(c.Node)
	if cert := e.Value.Certificate; cert == nil || rg.cfg.Now().Before(cert.Ends) {
		node, err := rg.newNode(v, c, token.Role)
		node.Restricted, node.OutsidePool = token.Restricted, token.OutsidePool
		node.Secondary = token.Secondary
		return state.Put(c.Node, 0, node), err
	}
	if roleOf(e.Value) != trust.Role(token.Role) || e.Value.Restricted != token.Restricted {
		return state.Change{}, trust.Refuse(trust.CodeRole,
			"node %s keeps its role; create a token with --role %s --restricted=%t",
			e.Value.Name, roleOf(e.Value), e.Value.Restricted)
	}
	return state.Put(c.Node, e.Version, e.Value), nil
}

// tokenRecord converts a stored token for package trust.
func tokenRecord(t state.Token) (trust.Record, error) {
	r := trust.Record{Hash: t.Hash, Role: trust.Role(t.Role), Expires: t.Expires, UsedBy: t.UsedBy, UsedAt: t.UsedAt}
	if t.UsedKey == "" {
		return r, nil
	}
	return r, r.UsedKey.UnmarshalText([]byte(t.UsedKey))
}

// newNode builds the record of a joining node and allocates its address block.
func (rg Registrar) newNode(v *state.View, c trust.Candidate, role state.Role) (state.Node, error) {
	var f Facts
	if err := json.Unmarshal(c.Facts, &f); err != nil {
		return state.Node{}, trust.Refuse(trust.CodeRequest,
			"invalid node attributes; install the same version of gitopsd on both machines")
	}
	if f.Node.Format < v.Format {
		return state.Node{}, trust.Refuse(trust.CodeVersion,
			"gitopsd %.40s on the joining node supports log format %d, but the cluster uses format %d; "+
				"install gitopsd %s",
			c.Version, max(f.Node.Format, 1), v.Format, rg.cfg.Version)
	}
	cl, _ := v.Clusters.Get("cluster")
	if used := cl.Value.Overlay; f.Overlay != used {
		return state.Node{}, trust.Refuse(trust.CodeRequest,
			"the joining node uses overlay %.60s, but the cluster uses %s; "+
				"start it with the same --overlay and --overlay-port", f.Overlay, used)
	}
	if _, known := v.Nodes.Get(c.Node); known {
		return state.Node{}, trust.Refuse(trust.CodeNameTaken, "node %s already exists", c.Node)
	}
	if _, was := v.Removed.Get(c.Node); was { // its certificates remain revoked
		return state.Node{}, trust.Refuse(trust.CodeRevoked,
			"this machine has the key of node %s, which was removed from the cluster; %s, "+
				"and join again with the same token", c.Node, resetAdvice)
	}
	if why := advertiseProblem(f.Node.Port, rg.cfg.Record.Port); why != "" {
		return state.Node{}, trust.Refuse(trust.CodeRequest, "%s", why)
	}
	blocks := slices.Clone(f.Taken)
	for id, e := range v.Nodes.All() {
		if e.Value.Name == c.Name {
			return state.Node{}, trust.Refuse(trust.CodeNameTaken,
				"node %s is already named %s; choose another name with --name, or remove that node", id, c.Name)
		}
		at := e.Value
		if id == rg.cfg.ID { // this node's new port may not be registered yet
			at.Port, at.Gossip = rg.cfg.Record.Port, rg.cfg.Record.Gossip
		}
		if at.Port == f.Node.Port || at.Gossip == f.Node.Gossip { // Raft addresses must be unique
			return state.Node{}, trust.Refuse(trust.CodeRequest,
				"node %s already uses address %s; set this machine's address with --advertise, or remove that node",
				at.Name, f.Node.Port)
		}
		if p, err := netip.ParsePrefix(e.Value.Block); err == nil {
			blocks = append(blocks, p)
		}
	}
	for _, e := range v.Networks.All() {
		if p, err := netip.ParsePrefix(e.Value.Subnet); err == nil {
			blocks = append(blocks, p)
		}
		for _, own := range e.Value.Separate {
			if p, err := netip.ParsePrefix(own.Subnet); err == nil {
				blocks = append(blocks, p)
			}
		}
	}
	if slices.Contains([]string{f.Node.Port, f.Node.Gossip, f.Node.SealKey, f.Node.DataRoot}, "") {
		return state.Node{}, trust.Refuse(trust.CodeRequest,
			"the join request lacks an address or key; install the same version of gitopsd on both machines")
	}
	var pool []netip.Prefix
	for _, s := range cl.Value.Pool {
		p, err := netip.ParsePrefix(s)
		if err != nil {
			return state.Node{}, err
		}
		pool = append(pool, p)
	}
	block, err := rg.cfg.Member.PickBlock(pool, blocks)
	if err != nil {
		return state.Node{}, trust.Refuse(trust.CodeRequest, "no free address block for the node: %s", err)
	}
	n := f.Node
	n.Name, n.Version, n.Role, n.Block = c.Name, c.Version, role, block.String()
	n.Labels, n.Availability, n.Gone, n.Booted, n.Certificate = nil, "", nil, time.Time{}, nil
	n.OverlayKeys = cl.Value.OverlayKeys
	n.Incarnation = 0 // until the node registers itself
	return n, nil
}

// advertiseProblem explains why a server at the address ours could not reach an advertised address,
// or returns "". Such a node would join and never receive the log.
func advertiseProblem(port, ours string) string {
	at, err := netip.ParseAddrPort(port)
	here, bad := netip.ParseAddrPort(ours)
	switch {
	case err != nil || bad != nil:
		return ""
	case at.Addr().IsLoopback() && !here.Addr().IsLoopback():
		return fmt.Sprintf("advertised address %s is a loopback address; set a reachable one with --advertise", port)
	case at.Addr().Unmap().Is4() != here.Addr().Unmap().Is4():
		return fmt.Sprintf("advertised address %s is not in the IP family of the server at %s; "+
			"set a matching one with --bind or --advertise", port, ours)
	}
	return ""
}
