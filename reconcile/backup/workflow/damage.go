package workflow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file remembers that a verification has found damage in a volume's snapshots. A later backup reuses the damaged
// blocks, so only a verification of the newest snapshot ends that.

// damages are named by repository and volume key.
const damages state.Records[damage] = "backup-damage"

func init() { state.Declare(damages) }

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

func (d damage) name() string { return d.Repository + "/" + Key(d.Volume) }

// concerns reports whether the damage is in the snapshots of a part.
func (d damage) concerns(v *state.View, stack string, part Part) bool {
	isOfSeries := d.Stack == stack && d.Service == part.Service && d.Replica == part.Replica
	mayHaveNewPath := d.Volume.Kind == manifest.MountBind && !v.Volumes.Has(Key(d.Volume)) && len(part.HostPaths) > 0
	hasMoved := mayHaveNewPath || Group(part.Volumes).Overlaps(Group{d.Volume})
	return d.Repository == part.Policy.Repository && (part.has(d.Volume) || isOfSeries && hasMoved)
}

// DamageOf describes the damage in the snapshots of a part, or returns "".
func DamageOf(v *state.View, stack string, part Part) string {
	for _, e := range damages.Below(v, part.Policy.Repository+"/") {
		if d := e.Value; d.concerns(v, stack, part) {
			return fmt.Sprintf("snapshot %.8s is damaged: %s", d.Snapshot, d.Cause)
		}
	}
	return ""
}

// recordDamage stores what the nodes have read in a verification. A part that they did not read to a result, as in a
// canceled run or without access to the repository, changes nothing.
func recordDamage(v *state.View, op *Operation) (item state.Item) {
	found, cleared := map[string]damage{}, map[string]uint64{}
	for i, part := range op.Parts {
		report, _ := Reports.OnNode(part.Node).Get(v, op.ID)
		cause, isRead := report.Value.Verified[i]
		isNewest := strings.HasPrefix(lastResult(v, op.Stack, part).Snapshot, part.Snapshot.ID)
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
			for name, e := range damages.All(v) {
				if e.Value.concerns(v, op.Stack, part) {
					cleared[name] = e.Version
				}
			}
		}
	}
	for _, name := range state.Keys(cleared) {
		if _, isFound := found[name]; !isFound {
			item = append(item, damages.Delete(name, cleared[name]))
		}
	}
	for _, name := range state.Keys(found) {
		item = append(item, damages.Set(name, found[name]))
	}
	return item
}

// followDamages updates the records after a move or a rename, and forgets the volumes that have left Git. One that only
// lacks a policy may get it again.
func (p *planner) followDamages() {
	for name, e := range damages.All(p.v) {
		vol, isOnRecord := p.v.Volumes.Get(Key(e.Value.Volume))
		next, isBackedUp := e.Value.follow(p.coverage, e.Value.Stack, vol.Value.Stack)
		removal := damages.Delete(name, e.Version)
		switch {
		case p.changes(damages.Key(name)):
		case !isBackedUp && (!isOnRecord || !volumes.IsUsed(p.v, vol.Value)):
			p.items = append(p.items, state.Item{removal})
		case next.name() != name:
			p.items = append(p.items, state.Item{removal, damages.Set(next.name(), next)})
		case !damages.Has(p.v, name, next):
			p.items = append(p.items, state.Item{damages.Put(name, e.Version, next)})
		}
	}
}

// follow returns the damage with the place and the series that its volume has now, and whether one of some stacks
// backs that up.
func (d damage) follow(c *coverage, stacks ...string) (damage, bool) {
	for _, stack := range stacks {
		for _, part := range c.stackCandidates(stack) {
			if !d.concerns(c.v, stack, part) {
				continue
			}
			d.Stack = stack
			d.Service = part.Service
			d.Replica = part.Replica
			if !part.has(d.Volume) {
				isSame := func(vol state.Volume) bool { return overlaps(vol, d.Volume) }
				d.Volume = part.Volumes[max(0, slices.IndexFunc(part.Volumes, isSame))]
			}
			return d, true
		}
	}
	return d, false
}

// damagedParts returns the parts of a service whose snapshots are damaged.
func (c *coverage) damagedParts(m member) []Part {
	isSound := func(p Part) bool { return DamageOf(c.v, m.stack.Name, p) == "" }
	for range damages.All(c.v) { // there are usually none
		if m.spec.Backup != nil {
			return slices.DeleteFunc(c.candidates(m), isSound)
		}
	}
	return nil
}

func (c *coverage) damageNotices(m member) (notices []api.Notice) {
	for _, part := range c.damagedParts(m) {
		message := fmt.Sprintf("the backups of %s may not restore, and none is deleted, because %s",
			strings.TrimSpace(m.key()+" "+part.Replica), DamageOf(c.v, m.stack.Name, part))
		notices = append(notices, api.Notice{
			Stack: m.stack.Name, Service: part.Service, Reason: state.Reason{ID: catalog.BackupDamaged, Message: message},
			Action: adviseRepair(c.v, m.stack.Name, part),
		})
	}
	return notices
}

// adviseRepair returns the steps of a repair. The new backup comes before the rewrite of the old snapshots, because it
// gives them back each lost block that the live data still has.
func adviseRepair(v *state.View, stack string, part Part) string {
	return fmt.Sprintf("on %s, set RESTIC_REPOSITORY and RESTIC_PASSWORD for repository %s, and run in this order: "+
		"`restic repair index`, `restic check --read-data`, `restic repair packs ID...` if that prints it, "+
		"`gitopsctl volume backup %s`, `gitopsctl volume verify %[3]s`, and once that passes "+
		"`restic repair snapshots --forget --tag stack=%[3]s`", nodeName(v, part.Node), part.Policy.Repository, stack)
}
