package operate

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ConfirmGone returns the change that releases a held node's tasks for rescheduling, and a message
// for the user. The item is empty if nothing waits for that.
func ConfirmGone(v *state.View, id string) (item state.Item, message string, err error) {
	e, known := v.Nodes.Get(id)
	switch {
	case !known:
		return nil, "", fmt.Errorf("node %s not found", id)
	case e.Value.Gone == nil:
		return nil, "", fmt.Errorf("%s is reachable: to move its tasks, run `gitopsctl node drain %s`",
			v.NodeName(id), v.NodeName(id))
	case !e.Value.Gone.Held && (e.Value.Gone.Confirmed || !hasUnfencedWriter(v, id)):
		return nil, fmt.Sprintf("%s needs no confirmation: its tasks are already rescheduled where possible",
			v.NodeName(id)), nil
	}
	g := *e.Value.Gone
	g.Held, g.Confirmed = false, true
	e.Value.Gone = &g
	return state.Item{state.Put(id, e.Version, e.Value)}, fmt.Sprintf("%s is confirmed gone: "+
		"its tasks will be rescheduled", v.NodeName(id)), nil
}

// removedRetention is how long a removed node is remembered after its certificate expires. It
// exceeds any certificate's lifetime.
const removedRetention = 90 * 24 * time.Hour

// RemoveNode returns the change that removes a node from the cluster. Without force, it refuses a
// node that holds data, or that is reachable and has tasks. The tasks are rescheduled. Volume
// records stay, so their slots wait for `volume forget`.
func RemoveNode(v *state.View, id string, force bool, now plan.Now) (item state.Item, message string, err error) {
	e, known := v.Nodes.Get(id)
	if !known {
		return nil, "", fmt.Errorf("node %s not found", id)
	}
	name := v.NodeName(id)
	if v.Nodes.Len() == 1 {
		return nil, "", fmt.Errorf("cannot remove %s: it is the only node of the cluster", name)
	}
	if why := lease.CheckExpired(v, id, now); why != nil {
		return nil, "", why
	}
	runs := 0
	var data, restores []string
	for task, t := range v.Tasks.All() {
		if r, _ := v.Reports.Get(task); t.Value.Node == id && t.Value.Desired != state.DesiredStop &&
			!r.Value.HasFinished() {
			runs++
		}
	}
	firstKey := ""
	for key, vol := range v.Volumes.All() {
		if vol.Value.Node == id && !vol.Value.Orphan {
			firstKey = cmp.Or(firstKey, key)
			data = append(data, vol.Value.Name)
			if volumes.CanRestore(v, vol.Value) {
				restores = append(restores, "`gitopsctl volume restore "+vol.Value.Stack+" --node-lost`")
			}
		}
	}
	restore := ""
	if slices.Sort(restores); len(restores) > 0 {
		restore = "; if the node is lost, run " + state.ListSome(slices.Compact(restores))
	}
	if len(data) > 0 && !force {
		move := "move it"
		if e.Value.Gone != nil {
			move = "bring the node back, because only then can you move it"
		}
		return nil, "", fmt.Errorf("%s holds local data (%s): %s with `gitopsctl volume move %s NODE`%s; "+
			"--force removes the node anyway", name, state.ListSome(data), move, manifest.ShellWord(data[0]), restore)
	}
	if runs > 0 && !force && e.Value.Gone == nil {
		return nil, "", fmt.Errorf("%s has %s: run `gitopsctl node drain %s` first, or use --force, "+
			"which reschedules the tasks but leaves their containers running on the node",
			name, state.Count(runs, "task"), name)
	}
	out := state.Removed{Name: e.Value.Name, At: now.Wall.UTC(), Ends: now.Wall.UTC().Add(removedRetention)}
	if c := e.Value.Certificate; c != nil {
		out.Ends = c.Ends.UTC().Add(removedRetention)
	}
	was, _ := v.Removed.Get(id)
	message = fmt.Sprintf("%s is removed", name)
	if runs > 0 {
		message += fmt.Sprintf("; %s will be rescheduled", state.Count(runs, "task"))
	}
	if staying := machine.Staying(v, id); len(staying) > 0 {
		message += fmt.Sprintf("; %s used that machine, and will start only where the same host paths have files", state.ListSome(staying))
	}
	if len(data) > 0 {
		message += fmt.Sprintf("; it still holds %s: tasks that need the data wait until it fails over to a standby "+
			"copy, or you give it up with `gitopsctl volume forget %s`%s", state.Count(len(data), "volume"), manifest.ShellWord(firstKey), restore)
	}
	return state.Item{state.Delete[state.Node](id, e.Version), state.Put(id, was.Version, out)}, message, nil
}

func hasUnfencedWriter(v *state.View, node string) bool {
	for _, e := range v.Tasks.All() {
		if e.Value.Node == node && data.UnfencedMountOfTask(v, &e.Value) != "" {
			return true
		}
	}
	return false
}
