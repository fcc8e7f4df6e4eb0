package membership

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// CheckProposal validates a command from another node and may rewrite its changes. A worker may
// change only its own record, task reports and volumes.
func (m *Manager) CheckProposal(ctx context.Context, from string, cmd *state.Command) error {
	v := m.View()
	e, ok := v.Nodes.Get(from)
	if !ok {
		return api.Deniedf("", "node %s is not a cluster member", from)
	}
	if e.Value.Restricted {
		if err := restrictCommand(v, from, cmd); err != nil {
			return err
		}
	}
	for _, item := range cmd.Items {
		for i := range item {
			item[i] = rebaseAddressChange(e, from, item[i])
			c := item[i]
			if e.Value.Role == state.RoleWorker && !isOwnChange(v, from, c) {
				return api.Deniedf("", "node %s is a worker and may not change %s %s", from, c.Table, c.Key)
			}
			if other := m.displacedNode(ctx, v, from, c); other != "" {
				return api.Deniedf("", "node %s claims the address or overlay key of node %s; "+
					"set its own address with --advertise, or remove the other node", from, other)
			}
		}
	}
	return nil
}

// rebaseAddressChange applies only the new address from an outdated node record. A node that moved
// receives no log entries, so it cannot know its current record.
func rebaseAddressChange(e state.Entry[state.Node], node string, c state.Change) state.Change {
	var proposed state.Node
	isOutdatedRecord := c.Table == "nodes" && c.Key == node && c.Version != e.Version
	if !isOutdatedRecord || json.Unmarshal(c.Object, &proposed) != nil {
		return c
	}
	if proposed.Port == "" || proposed.Port == e.Value.Port {
		return c
	}
	next := e.Value
	next.Addr, next.Port, next.Gossip = proposed.Addr, proposed.Port, proposed.Gossip
	return state.Put(node, e.Version, next)
}

// isOwnChange reports whether a worker may propose a change.
func isOwnChange(v *state.View, node string, c state.Change) bool {
	switch c.Table {
	case "reports":
		t, ok := v.Tasks.Get(c.Key)
		return !ok || t.Value.Node == node // reports of removed tasks are garbage-collected
	case "volumes":
		return strings.HasPrefix(c.Key, node+"/")
	case "records":
		return v.Format >= state.RecordsFormat && strings.HasPrefix(c.Key, state.NodeRecords(node))
	case "nodes":
		return c.Key == node && changesOnlyOwnFields(v, node, c.Object)
	}
	var e state.Event
	isEvent := c.Table == "events" && json.Unmarshal(c.Object, &e) == nil
	return isEvent && e.Actor == "" && e.From == "" // no audit events
}

// changesOnlyOwnFields reports whether a node record leaves the protected fields unchanged.
func changesOnlyOwnFields(v *state.View, node string, record []byte) bool {
	e, _ := v.Nodes.Get(node)
	var next state.Node
	if len(record) == 0 || json.Unmarshal(record, &next) != nil {
		return false
	}
	kept := next
	copyProtectedFields(&kept, e.Value)
	return reflect.DeepEqual(next, kept)
}

// displacedNode returns the name of the node whose address or overlay key a change would take, or
// "". Taking an address is allowed if the sender really responds there, as after swapped DHCP
// leases.
func (m *Manager) displacedNode(ctx context.Context, v *state.View, from string, c state.Change) string {
	var next state.Node
	if c.Table != "nodes" || len(c.Object) == 0 || json.Unmarshal(c.Object, &next) != nil {
		return ""
	}
	was, _ := v.Nodes.Get(c.Key)
	claims := func(next, was, has string) bool { return next != "" && next != was && next == has }
	for id, e := range v.Nodes.All() {
		o := e.Value
		if id == c.Key || (o.Gone != nil && was.Value.Role != state.RoleWorker) {
			continue // a rebuilt server may reuse the address
		}
		port, gossip := claims(next.Port, was.Value.Port, o.Port), claims(next.Gossip, was.Value.Gossip, o.Gossip)
		claimsBoth := port && gossip
		moved := claimsBoth && from == c.Key && m.isReachableAt(ctx, from, next.Port)
		addressConflict := (port || gossip) && !moved
		if addressConflict || claims(next.Overlay, was.Value.Overlay, o.Overlay) {
			return o.Name
		}
	}
	return ""
}

// isReachableAt reports whether a node presents its certificate at an address.
func (m *Manager) isReachableAt(ctx context.Context, id, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	c, err := m.Port().Dial(ctx, ProtoNode, address, id)
	if err == nil {
		_ = c.Close() // only the handshake matters
	}
	return err == nil
}

// copyProtectedFields copies the fields that a node may not change in its own record.
func copyProtectedFields(record *state.Node, was state.Node) {
	// Fixed when the node joins.
	record.Role, record.Block, record.SealKey, record.Name = was.Role, was.Block, was.SealKey, was.Name
	// Set by operators and the leader.
	record.Labels, record.Availability, record.Gone = was.Labels, was.Availability, was.Gone
	record.Restricted, record.OutsidePool = was.Restricted, was.OutsidePool
	record.Secondary = was.Secondary
	record.Unheard = was.Unheard
	if was.Restricted {
		// Placement constraints match these, so changing them could attract tasks and their secrets.
		record.Hostname, record.EngineLabels = was.Hostname, was.EngineLabels
	}
}
