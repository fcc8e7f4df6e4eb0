package lease

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A node whose agent has crashed or stopped is not declared gone for a while, but its keeper kills its exclusive tasks
// and nobody reports that. The leader therefore records which nodes no longer ask for leases. Only the status reads
// these records; no decision depends on them.

const (
	// leaseLapses has a record for each such node, named by its ID. Format 6.
	leaseLapses state.Records[struct{}] = "lease-lapse"
	// lapseTime is three missed renewals. It leaves time to commit the record before [LeaseTime] ends.
	lapseTime = 7 * time.Second
)

func init() { state.Declare(leaseLapses) }

// Watch is the leader's memory of when each node began to need leases.
type Watch struct {
	since map[string]time.Time
}

// Follow updates which nodes need leases. It reports whether any does.
func (w *Watch) Follow(v *state.View, now time.Time) bool {
	since := map[string]time.Time{}
	for _, e := range v.Tasks.All() {
		if t := &e.Value; t.Desired == state.DesiredRun && t.Ended.IsZero() && IsExclusive(v, t.Spec) {
			if since[t.Node] = w.since[t.Node]; since[t.Node].IsZero() {
				since[t.Node] = now
			}
		}
	}
	w.since = since
	return len(since) > 0
}

// Lapses returns the changes that record which nodes have stopped asking for leases. asked holds the time of the
// last request of each node.
func (w *Watch) Lapses(v *state.View, asked map[string]time.Time, now time.Time) (item state.Item) {
	if v.Format < state.StandbyFormat { // leases are also granted while older nodes await their upgrade
		return nil
	}
	isRenewing := func(node string) bool { return now.Sub(asked[node]) < lapseTime }
	for node, e := range leaseLapses.All(v) {
		if w.since[node].IsZero() || isRenewing(node) {
			item = append(item, leaseLapses.Delete(node, e.Version))
		}
	}
	for _, node := range state.Keys(w.since) {
		if !isRenewing(node) && now.Sub(w.since[node]) >= lapseTime && v.Records.Ref(leaseLapses.Key(node)) == nil {
			item = append(item, leaseLapses.Put(node, 0, struct{}{}))
		}
	}
	return item
}

// HasLapsed reports whether a task needs a lease that its node no longer asks for.
func HasLapsed(v *state.View, t state.Task) bool {
	return t.Desired == state.DesiredRun && IsExclusive(v, t.Spec) && v.Records.Has(leaseLapses.Key(t.Node))
}
