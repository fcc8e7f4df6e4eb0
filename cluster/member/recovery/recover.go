// Package recovery backs up the cluster state, restores it, and recovers from the loss of quorum.
//
// [Recover] makes one surviving server the only voter. The other servers are marked as gone, and
// their tasks are not replaced until an operator confirms it, because they may still be running. A
// lost server that returns follows the survivor.
//
// [Restore] starts from a backup on a new node. By default it creates a new cluster with its own
// ID, CA and gossip key, which cannot disturb the original. Restoring the same cluster keeps them,
// so that surviving nodes rejoin.
//
// Those nodes may run newer releases than the backup, and their replicas record that. The restored
// leader therefore starts paused: it neither schedules nor replicates to them, so they keep running
// from their own state. A [Resumer] reads their replicas, adopts the newest and ends the pause.
package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Survey describes the effect of recovering the cluster from one server.
type Survey struct {
	Cluster   string   // name or ID
	Node      string   // name of the survivor
	Lost      []string // names of the other servers
	Workers   []string
	At        time.Time // wall time of the last local entry
	Uncertain uint64    // number of possibly uncommitted entries
	Missing   []MissingFile
}

// MissingFile is a repository file that a retained revision needs and this node lacks.
type MissingFile struct {
	Stack, Service string
	Path           string // relative to the stack's directory
	Digest         string
}

func (m MissingFile) String() string {
	return fmt.Sprintf("%s: %s (%s)", state.ServiceKey(m.Stack, m.Service), m.Path, m.Digest)
}

// NewSurvey inspects a stopped node. It fails if the cluster cannot be recovered from that node.
func NewSurvey(log *store.Survivor, node string, blobs *blob.Store) (Survey, error) {
	v := log.View()
	self, known := v.Nodes.Get(node)
	c, _ := v.Clusters.Get("cluster")
	s := Survey{
		Cluster:   cmp.Or(c.Value.Name, c.Value.ID),
		Node:      self.Value.Name,
		At:        api.WallTime(v, v.At),
		Uncertain: log.Uncertain(),
	}
	if !known {
		return s, fmt.Errorf(
			"cannot recover from node %s: it joined but never received the Raft log; use another server", node)
	}
	ca, made := v.Secrets.Get(sealedvalues.CAKey)
	if self.Value.Role == state.RoleWorker || (made && ca.Value.Keys[node] == nil) {
		return s, errors.New("this node is a worker or a newly joined server and lacks the cluster keys. " +
			"Recover on a server, even a non-voter. If none is left, restore a backup with `gitopsd restore`, " +
			"or create a new cluster with `gitopsd run --source` " +
			"and set external secrets again. Tasks on this node keep running")
	}
	voters := slices.DeleteFunc(slices.Clone(log.Members()), func(m store.Server) bool { return !m.Voter })
	if len(voters) == 1 && voters[0].ID == node {
		return s, fmt.Errorf("%s is the only voter and needs no recovery; start it with `gitopsd run`", self.Value.Name)
	}
	for id, e := range v.Nodes.All() {
		switch {
		case id == node:
		case e.Value.Role == state.RoleWorker:
			s.Workers = append(s.Workers, e.Value.Name)
		default:
			s.Lost = append(s.Lost, e.Value.Name)
		}
	}
	slices.Sort(s.Lost)
	slices.Sort(s.Workers)
	s.Missing = missingFiles(v, blobs)
	return s, nil
}

// Recover makes a stopped node the only voter, after copying its Raft log to the directory aside.
func Recover(log *store.Survivor, node, aside string, now time.Time) error {
	v := log.View()
	self, _ := v.Nodes.Get(node)
	event := state.Event{Time: now.UTC(), Kind: "recover", Actor: "root", From: self.Value.Name, Reason: state.Reason{
		ID: control.ReasonByOperator,
		Message: fmt.Sprintf("recovered the cluster from %s; entries that only other servers had are lost",
			self.Value.Name),
	}}
	item := state.Item{state.Set(state.EventKey(v.At, 0), event)}
	isOtherServer := func(id string, n state.Node) bool { return id != node && n.Role != state.RoleWorker }
	return log.Recover(aside, []state.Item{slices.Concat(item, cancelVolumeRemovals(v), markGone(v, isOtherServer))})
}

// markGone returns the changes that mark the chosen nodes as gone. Their tasks are held until they
// return or an operator confirms the loss.
func markGone(v *state.View, chosen func(id string, n state.Node) bool) state.Item {
	var item state.Item
	for id, e := range v.Nodes.All() {
		if !chosen(id, e.Value) {
			continue
		}
		n := e.Value
		n.Gone = &state.Gone{Since: v.At, Incarnation: n.Incarnation, Held: true}
		if was := e.Value.Gone; was != nil {
			n.Gone.Since, n.Gone.Held, n.Gone.Confirmed = was.Since, was.Held, was.Confirmed
		}
		item = append(item, state.Put(id, e.Version, n))
	}
	return item
}

// missingFiles returns the absent files of retained revisions, sorted by stack and path.
func missingFiles(v *state.View, blobs *blob.Store) []MissingFile {
	var out []MissingFile
	seen := map[string]bool{} // by stack and spec
	checkSpec := func(stack, hash string) {
		spec, ok := v.Specs.Get(hash)
		if !ok || seen[stack+"\x00"+hash] {
			return
		}
		seen[stack+"\x00"+hash] = true
		svc := &spec.Value.Service
		found := func(path, digest string) {
			out = append(out, MissingFile{Stack: stack, Service: svc.Name, Path: path, Digest: digest})
		}
		for i := range svc.Containers {
			for _, m := range svc.Containers[i].Mounts {
				findMissingInMount(m, blobs, found)
			}
			if digest := svc.Containers[i].SeccompDigest(); digest != "" && !blobs.Has(digest) {
				found("seccomp profile", digest)
			}
		}
	}
	for _, r := range v.Releases.All() {
		for _, name := range r.Value.Names() {
			checkSpec(r.Value.Stack.Name, r.Value.Services[name])
		}
	}
	for key, s := range v.Services.All() {
		stack, _, _ := strings.Cut(key, "/")
		checkSpec(stack, s.Value.Target)
		checkSpec(stack, s.Value.Stable)
		if k := s.Value.Kept; k != nil {
			checkSpec(stack, k.Spec)
		}
	}
	for _, t := range v.Tasks.All() {
		checkSpec(t.Value.Stack, t.Value.Spec)
	}
	slices.SortFunc(out, func(a, b MissingFile) int {
		return cmp.Or(strings.Compare(a.Stack, b.Stack), strings.Compare(a.Service, b.Service),
			strings.Compare(a.Path, b.Path), strings.Compare(a.Digest, b.Digest))
	})
	return slices.Compact(out)
}

// findMissingInMount calls found for each absent file of a mount.
func findMissingInMount(m manifest.Mount, blobs *blob.Store, found func(path, digest string)) {
	path := cmp.Or(m.Source, m.Target)
	switch {
	case m.Digest == "":
		return
	case !blobs.Has(m.Digest):
		found(path, m.Digest)
		return
	case !m.Dir:
		return
	}
	entries, err := blobs.ReadListing(m.Digest)
	if err != nil { // a damaged listing counts as missing
		found(path, m.Digest)
	}
	for _, e := range entries {
		if e.Digest != "" && !blobs.Has(e.Digest) {
			found(path+"/"+e.Path, e.Digest)
		}
	}
}
