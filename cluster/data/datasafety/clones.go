package datasafety

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// cloneNoticeTime is how long the concern outlasts a clone's last attempt to start.
const cloneNoticeTime = 10 * time.Minute

// clones has at most one record for each node.
const clones state.Records[clone] = "node-clone"

func init() { state.Declare(clones) }

type clone struct {
	Address string    `json:"address"`
	Seen    time.Time `json:"seen"`
}

// ReportClone returns the change with which a clone of a node reports that it has refused to start.
func ReportClone(node, address string, now time.Time) state.Change {
	return clones.OnNode(node).Set("last", clone{Address: address, Seen: now.UTC()})
}

func cloneNotices(v *state.View, now time.Time) (out []api.Notice) {
	for id, node := range v.Nodes.All() {
		for _, e := range clones.OnNode(id).All(v) {
			if now.Sub(e.Value.Seen).Abs() > cloneNoticeTime || e.Value.Address == node.Value.Port {
				continue
			}
			message := fmt.Sprintf("node %s at %s has a clone at %.64s, whose agent refuses to start",
				node.Value.Name, node.Value.Port, e.Value.Address)
			out = append(out, api.Notice{
				Node:     node.Value.Name,
				Severity: api.SeverityCritical,
				Reason:   state.Reason{ID: catalog.NodeCloned, Message: message},
				Action:   "shut the clone down, or reset it and join it as a new node",
			})
		}
	}
	return out
}
