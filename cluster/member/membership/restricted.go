package membership

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonRestricted is the reason ID for a request that a restricted worker may not make.
const ReasonRestricted = "node.restricted"

// restrictedRoutes are the API routes that a restricted worker may call on other nodes. The
// handlers of the node routes limit it further, to its own tasks.
var restrictedRoutes = []string{
	"GET /v1/version",
	"GET /v1/status",
	"GET /v1/nodes",
	"POST /v1/node/propose",
	"POST /v1/node/lease",
	"POST /v1/node/identity",
	"POST /v1/node/volume-copy",
	"POST /v1/node/checkpoint",
	"GET /v1/node/backup-repository",
	"GET /v1/node/proxy-drain",
	"GET /v1/node/blob",
	"GET /v1/node/image",
	"GET /v1/node/content",
}

// AuthorizeRoute checks whether a node may call an API route. A node that is missing from the view
// is treated as restricted, so that a lagging replica never grants too much.
func AuthorizeRoute(v *state.View, node, pattern string) error {
	e, known := v.Nodes.Get(node)
	switch {
	case known && !e.Value.Restricted, slices.Contains(restrictedRoutes, pattern):
		return nil
	case !known:
		return api.Deniedf("", "node %s is not a cluster member; if it just joined, try again", node)
	}
	return api.Deniedf(ReasonRestricted,
		"node %s is a restricted worker and may not call %s; run the command on a server", e.Value.Name, pattern)
}

// restrictCommand limits a restricted worker's command to its own tasks, in addition to the checks
// for all workers. Items about tasks that it does not have are dropped rather than rejected,
// because an honest worker sends those when its replica lags.
func restrictCommand(v *state.View, node string, cmd *state.Command) error {
	// A chosen request ID could suppress someone else's command as a duplicate.
	cmd.Actor, cmd.Request = "node/"+node, ""
	for i, item := range cmd.Items {
		for _, c := range item {
			if c.Table == "nodes" && c.Force {
				return api.Deniedf(ReasonRestricted, "restricted worker %s may not overwrite a node record", node)
			}
			if !concernsOwnTask(v, node, c) {
				cmd.Items[i] = state.Item{} // results refer to items by position
			}
		}
	}
	return nil
}

// concernsOwnTask reports whether a report, event or volume belongs to a task of the node. It
// returns true for other tables, which isOwnChange checks.
func concernsOwnTask(v *state.View, node string, c state.Change) bool {
	switch c.Table {
	case "reports":
		task, _ := v.Tasks.Get(c.Key)
		var r state.Report
		return task.Value.Node == node && json.Unmarshal(c.Object, &r) == nil && r.Node == node
	case "events":
		var e state.Event
		if json.Unmarshal(c.Object, &e) != nil {
			return false
		}
		if e.Task == "" {
			return e.Stack == "" || hasVolumeOfStack(v, node, e.Stack)
		}
		task, _ := v.Tasks.Get(e.Task)
		return task.Value.Node == node && task.Value.Stack == e.Stack
	case "volumes":
		return len(c.Object) == 0 || isOwnVolume(v, node, c)
	}
	return true
}

func hasVolumeOfStack(v *state.View, node, stack string) bool {
	for _, e := range v.Volumes.Below(node + "/") {
		if e.Value.Stack == stack {
			return true
		}
	}
	return false
}

// isOwnVolume reports whether a node may write a volume record. Volumes pin tasks to nodes, so a
// forged record would attract another service and its secrets.
func isOwnVolume(v *state.View, node string, c state.Change) bool {
	var vol state.Volume
	if json.Unmarshal(c.Object, &vol) != nil || vol.Node != node || c.Key != state.VolumeKey(node, vol.Kind, vol.Name) {
		return false
	}
	if old := v.Volumes.Ref(c.Key); old != nil {
		return old.Value.Stack == vol.Stack && old.Value.Service == vol.Service && old.Value.Slot == vol.Slot
	}
	if vol.Kind.IsWorkCopy() {
		for _, task := range v.Tasks.Below(vol.Stack + "/") {
			if task.Value.Node == node && volumes.MountsVolume(task.Value, v.ServiceSpec(task.Value.Spec), vol) {
				return true
			}
		}
		return false
	}
	// The leader records declared volumes. Otherwise a node only discovers those that an image declares.
	for _, task := range v.TasksIn(state.SlotKey(state.ServiceKey(vol.Stack, vol.Service), vol.Slot)) {
		spec, _ := v.Specs.Get(task.Value.Spec)
		isInSlot := slices.ContainsFunc(spec.Value.Service.Containers, func(c manifest.Container) bool {
			return strings.HasPrefix(vol.Name, data.SlotVolumes(vol.Stack, c.Name, vol.Slot))
		})
		if task.Value.Node == node && isInSlot {
			return vol.Kind == manifest.MountAnonymous
		}
	}
	return false
}
