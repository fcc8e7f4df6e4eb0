package workflow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file remembers that a verification has found damage in a volume's snapshots. A later backup reuses the damaged
// blocks, so only a verification of the newest snapshot ends that.

// Damages are named by repository and volume key.
const Damages state.Records[damage] = "backup-damage"

func init() { state.Declare(Damages) }

type damage struct {
	Repository string       `json:"repository"`
	Volume     state.Volume `json:"volume"`
	// The series of snapshots, by which the damage follows a volume to another node.
	Stack   string `json:"stack"`
	Service string `json:"service"`
	Replica string `json:"replica,omitempty"`

	Snapshot string `json:"snapshot"`
	Cause    string `json:"cause"`
}

func (d damage) name() string { return d.Repository + "/" + volumes.Key(d.Volume) }

// concerns reports whether the damage is in the snapshots of a part.
func (d damage) concerns(v *state.View, stack string, part volumes.Part) bool {
	isOfSeries := d.Stack == stack && d.Service == part.Service && d.Replica == part.Replica
	mayHaveNewPath := d.Volume.Kind == manifest.MountBind && !v.Volumes.Has(volumes.Key(d.Volume)) && len(part.HostPaths) > 0
	hasMoved := mayHaveNewPath || volumes.Group(part.Volumes).Overlaps(volumes.Group{d.Volume})
	return d.Repository == part.Policy.Repository && (part.Has(d.Volume) || isOfSeries && hasMoved)
}

// DamageOf describes the damage in the snapshots of a part, or returns "".
func DamageOf(v *state.View, stack string, part volumes.Part) string {
	for _, e := range Damages.Below(v, part.Policy.Repository+"/") {
		if d := e.Value; d.concerns(v, stack, part) {
			return fmt.Sprintf("snapshot %.8s is damaged: %s", d.Snapshot, d.Cause)
		}
	}
	return ""
}

// recordDamage stores what the nodes have read in a verification. A part that they did not read to a result, as in a
// canceled run or without access to the repository, changes nothing.
func recordDamage(v *state.View, op *volumes.Operation) (item state.Item) {
	found, cleared := map[string]damage{}, map[string]uint64{}
	for i, part := range op.Parts {
		report, _ := volumes.OperationReports.OnNode(part.Node).Get(v, op.ID)
		cause, isRead := report.Value.Verified[i]
		isNewest := strings.HasPrefix(LastResult(v, op.Stack, part).Snapshot, part.Snapshot.ID)
		switch {
		case cause != "":
			for _, vol := range part.Volumes {
				d := damage{
					Repository: part.Policy.Repository, Volume: vol, Stack: op.Stack, Service: part.Service,
					Replica: part.Replica, Snapshot: part.Snapshot.ID, Cause: cause,
				}
				found[d.name()] = d
			}
		case isRead && isNewest:
			for name, e := range Damages.All(v) {
				if e.Value.concerns(v, op.Stack, part) {
					cleared[name] = e.Version
				}
			}
		}
	}
	for _, name := range state.Keys(cleared) {
		if _, isFound := found[name]; !isFound {
			item = append(item, Damages.Delete(name, cleared[name]))
		}
	}
	for _, name := range state.Keys(found) {
		item = append(item, Damages.Set(name, found[name]))
	}
	return item
}

// followDamages updates the records after a move or a rename, and forgets the volumes that have left Git. One that only
// lacks a policy may get it again.
func (p *planner) followDamages() {
	for name, e := range Damages.All(p.v) {
		vol, isOnRecord := p.v.Volumes.Get(volumes.Key(e.Value.Volume))
		next, isBackedUp := e.Value.follow(p.coverage, e.Value.Stack, vol.Value.Stack)
		removal := Damages.Delete(name, e.Version)
		switch {
		case p.changes(Damages.Key(name)):
		case !isBackedUp && (!isOnRecord || !volumes.IsUsed(p.v, vol.Value)):
			p.items = append(p.items, state.Item{removal})
		case next.name() != name:
			p.items = append(p.items, state.Item{removal, Damages.Set(next.name(), next)})
		case !Damages.Has(p.v, name, next):
			p.items = append(p.items, state.Item{Damages.Put(name, e.Version, next)})
		}
	}
}

// follow returns the damage with the place and the series that its volume has now, and whether one of some stacks
// backs that up.
func (d damage) follow(c *coverage.Index, stacks ...string) (damage, bool) {
	for _, stack := range stacks {
		for _, part := range c.StackCandidates(stack) {
			if !d.concerns(c.View, stack, part) {
				continue
			}
			d.Stack = stack
			d.Service = part.Service
			d.Replica = part.Replica
			if !part.Has(d.Volume) {
				isSame := func(vol state.Volume) bool { return volumes.Overlaps(vol, d.Volume) }
				d.Volume = part.Volumes[max(0, slices.IndexFunc(part.Volumes, isSame))]
			}
			return d, true
		}
	}
	return d, false
}
