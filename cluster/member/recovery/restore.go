package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/member/statearchive"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// Restoring is the destination of a restore. The caller opens and closes its resources.
type Restoring struct {
	Person  *seal.Key     // private key that decrypts the backup
	Log     store.Options // an empty log directory and the node ID
	Blobs   *blob.Store
	Key     *seal.Key // the new node's key
	Cluster string    // ID of the new cluster, or "" to restore the same cluster
	Now     time.Time // wall time
}

// Restored summarizes a restored backup.
type Restored struct {
	Backup                         statearchive.Header
	Cluster                        string // ID
	Stacks, Sources, Secrets, Data int    // counts; Data counts volumes, whose contents are not backed up
	Nodes                          []string
	Missing                        []MissingFile
}

// Restore creates a node's Raft log and files from a backup. After an error, discard what it wrote.
func Restore(r io.Reader, to Restoring) (Restored, error) {
	out, err := to.restore(r)
	if err != nil {
		return out, fmt.Errorf("restore: %w", err)
	}
	return out, nil
}

func (to Restoring) restore(r io.Reader) (Restored, error) {
	var out Restored
	h, restored, err := statearchive.Read(r, to.Person, to.Blobs.PutAs)
	if err != nil {
		return out, err
	}
	if restored, err = statearchive.SealFor(restored.View(), to.Person,
		map[string]string{to.Log.ID: to.Key.Public()}); err != nil {
		return out, err
	}
	v := restored.View()
	c, ok := v.Clusters.Get("cluster")
	if !ok {
		return out, errors.New("the backup contains no cluster record")
	}
	out = Restored{
		Backup:  h,
		Cluster: c.Value.ID,
		Stacks:  v.Stacks.Len(),
		Sources: v.Sources.Len(),
		Data:    v.Volumes.Len(),
		Missing: missingFiles(v, to.Blobs),
	}
	for name := range v.Secrets.All() {
		if name[0] != '.' {
			out.Secrets++
		}
	}
	for _, e := range v.Nodes.All() {
		out.Nodes = append(out.Nodes, e.Value.Name)
	}
	why := state.Reason{
		ID: control.ReasonByOperator,
		Message: fmt.Sprintf("restored the backup of cluster %s created by %s at %s", h.Cluster, h.Node,
			h.Made.UTC().Format(time.RFC3339)),
	}
	if to.Cluster == "" {
		why.ID = catalog.RestorePending
		why.Message += "; scheduling is paused while the surviving nodes are checked"
	}
	items := []state.Item{restoreEvent(plan.Now{Log: v.At, Wall: to.Now}, "root", to.Log.ID, why)}
	for id, e := range v.Tokens.All() { // join tokens do not survive a restore
		items = append(items, state.Item{state.Delete[state.Token](id, e.Version)})
	}
	for name := range v.Sources.All() {
		items = append(items, state.Item{state.Rebuilt.Set(name, true)})
	}
	if item := cancelVolumeRemovals(v); len(item) > 0 {
		items = append(items, item)
	}
	if to.Cluster == "" {
		items = append(items, markGone(v, func(string, state.Node) bool { return true }))
	} else {
		out.Cluster = to.Cluster
		items = append(items, to.resetIdentity(v, c)...)
	}
	if res, err := restored.Try(v.At, items); err != nil || len(res.Refused) > 0 {
		return out, errors.Join(err, fmt.Errorf("%d state changes were rejected", len(res.Refused)))
	}
	return out, store.Begin(to.Log, restored)
}

// resetIdentity returns the changes that turn the state into that of a new cluster. Keys are
// created at the first start. Access tokens are deleted, because they pin the old CA.
func (to Restoring) resetIdentity(v *state.View, c state.Entry[state.Cluster]) []state.Item {
	next := c.Value
	next.ID, next.Roots = to.Cluster, ""
	items := []state.Item{{state.Put("cluster", c.Version, next)}}
	for _, name := range []string{sealedvalues.CAKey, sealedvalues.GossipKeys} {
		if e, ok := v.Secrets.Get(name); ok {
			items = append(items, state.Item{state.Delete[state.Secret](name, e.Version)})
		}
	}
	for id, e := range v.Access.All() {
		items = append(items, state.Item{state.Delete[state.Access](id, e.Version)})
	}
	for id, e := range v.Nodes.All() {
		was, _ := v.Removed.Get(id)
		gone := state.Removed{Name: e.Value.Name, At: to.Now.UTC(), Ends: to.Now.UTC().Add(removedRetention)}
		items = append(items, state.Item{state.Delete[state.Node](id, e.Version), state.Put(id, was.Version, gone)})
	}
	return items
}

// cancelVolumeRemovals returns the changes that keep volumes from being deleted or pruned, because
// lost log entries may have put them back in use. They remain as orphans.
func cancelVolumeRemovals(v *state.View) state.Item {
	var item state.Item
	for key, e := range v.Volumes.All() {
		next := e.Value
		next.Removing, next.Stuck = nil, nil
		st, _ := v.Stacks.Get(next.Stack)
		var rel state.Entry[state.Release]
		if st.Value.Applied != nil {
			rel, _ = v.Releases.Get(st.Value.Applied.Release)
		}
		wouldPrune := st.Value.Removing || !rel.Value.Stack.PruneOff
		if services, _ := volumes.Users(v, key); len(services) == 0 && wouldPrune {
			next.Orphan = true
		}
		if next != e.Value {
			item = append(item, state.Put(key, e.Version, next))
		}
	}
	return item
}

// removedRetention is how long the names of the old cluster's nodes are remembered.
const removedRetention = 90 * 24 * time.Hour

// PredecessorSuffix is appended to the name of a lost node when a restored server takes that name.
const PredecessorSuffix = state.PredecessorSuffix

// RenamePredecessor returns the changes that keep node names unique when a restored server
// registers for the first time.
func RenamePredecessor(v *state.View, self, name string) state.Item {
	if v.Nodes.Ref(self) != nil {
		return nil
	}
	taken := map[string]bool{}
	for _, e := range v.Nodes.All() {
		taken[e.Value.Name] = true
	}
	var item state.Item
	for id, e := range v.Nodes.All() {
		if e.Value.Name == name {
			item = append(item, state.Put(id, e.Version, withUniqueName(e.Value, taken)))
		}
	}
	return item
}

func withUniqueName(n state.Node, taken map[string]bool) state.Node {
	for taken[n.Name] {
		n.Hostname = cmp.Or(n.Hostname, n.Name) // placement constraints keep matching
		n.Name += PredecessorSuffix
	}
	taken[n.Name] = true
	return n
}
