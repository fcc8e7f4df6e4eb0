package recovery

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// surveyConcurrency limits how many replicas are in memory at once.
const surveyConcurrency = 8

// survivors is what the reachable nodes know about the time after a backup.
type survivors struct {
	backupAt  time.Time
	responded map[string]bool // by node ID
	confirmed bool            // a trusted node responded
	newest    *replica        // nil if no trusted replica is newer than the backup
	// wrappedKeys maps the ciphertext of a secret to its data key, wrapped for this server.
	wrappedKeys map[string][]byte
	// restricted summarizes the replicas of restricted workers by name. They are not adopted
	// without approval, because a replica decides what runs on every node.
	restricted map[string]summary
}

type summary struct {
	at    time.Time
	tasks string
}

func summarize(v *state.View) summary {
	specs := map[string]string{}
	for id, t := range v.Tasks.All() {
		specs[id] = t.Value.Spec
	}
	return summary{at: v.At, tasks: manifest.Hash(specs)}
}

func newSurvivors(backupAt time.Time) *survivors {
	return &survivors{
		backupAt:    backupAt,
		responded:   map[string]bool{},
		wrappedKeys: map[string][]byte{},
		restricted:  map[string]summary{},
	}
}

// latest returns the newest trusted state.
func (sv *survivors) latest(local *state.View) *state.View {
	if sv.newest != nil {
		return sv.newest.view
	}
	return local
}

func (sv *survivors) add(r *replica, self string, trusted bool) {
	sv.responded[r.id] = true
	// A data key can be taken from any node, because it is tested against a trusted ciphertext.
	for _, secret := range r.rewrapped {
		sv.wrappedKeys[string(secret.Sealed)] = secret.Keys[self]
	}
	if !trusted {
		sv.restricted[r.name] = summarize(r.view)
		return
	}
	sv.confirmed = true
	if r.view.At.After(sv.backupAt) && (sv.newest == nil || r.view.Index > sv.newest.view.Index) {
		sv.newest = r
	}
}

// survey queries the nodes that have not responded yet, including those that only a newer replica
// knows. trustedID names a restricted worker whose replica may be adopted.
func (s *Service) survey(ctx context.Context, sv *survivors, trustedID string) {
	local, tried := s.View(), maps.Clone(sv.responded)
	tried[s.cfg.ID] = true
	for more := true; more; {
		more = false
		var mu sync.Mutex
		var g errgroup.Group
		g.SetLimit(surveyConcurrency)
		for id, e := range sv.latest(local).Nodes.All() {
			if tried[id] || e.Value.Port == "" || local.Removed.Ref(id) != nil {
				continue
			}
			tried[id], more = true, true
			g.Go(func() error {
				r, err := s.fetchReplica(ctx, id, e.Value)
				if err != nil {
					s.cfg.Logger.Debug("failed to read the state of a node", "other", id, "err", err)
					return nil
				}
				maps.DeleteFunc(r.rewrapped, func(_ string, secret state.Secret) bool {
					value, err := s.cfg.Secrets.Open(secret)
					clear(value)
					return err != nil
				})
				mu.Lock()
				defer mu.Unlock()
				sv.add(r, s.cfg.ID, !e.Value.Restricted || id == trustedID)
				return nil
			})
		}
		_ = g.Wait() // unreachable nodes are expected
	}
}

// missingWorkers names the workers that may be running tasks but have not responded.
func (sv *survivors) missingWorkers(local *state.View) []string {
	isWrittenOff := func(n state.Node) bool { return n.Gone != nil && !n.Gone.Held }
	var names []string
	for id, e := range sv.latest(local).Nodes.All() {
		here, _ := local.Nodes.Get(id)
		isLost := isWrittenOff(e.Value) || isWrittenOff(here.Value) || local.Removed.Ref(id) != nil
		if e.Value.Role == state.RoleWorker && !sv.responded[id] && !isLost {
			names = append(names, e.Value.Name)
		}
	}
	slices.Sort(names)
	return names
}

// restrictedAhead names the restricted worker that reports the newest tasks, if the trusted state
// lacks them.
func (sv *survivors) restrictedAhead(local *state.View) (name string) {
	known := summarize(sv.latest(local))
	if sv.newest == nil {
		known.at = sv.backupAt
	}
	for _, worker := range state.Keys(sv.restricted) {
		if s := sv.restricted[worker]; s.at.After(known.at) && s.tasks != known.tasks {
			name, known.at = worker, s.at
		}
	}
	return name
}
