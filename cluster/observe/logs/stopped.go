package logs

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// retainedLogs locates the last logs of a service that has no task, such as a database whose node
// is drained. It returns the local logs and the other nodes that may have some.
func (rd *Reader) retainedLogs(ctx context.Context, v *state.View, q api.LogQuery) (dirs []logDir, peers []string) {
	inScope := func(task string) bool {
		return q.Service == "" || state.IsTaskOf(task, state.ServiceKey(q.Stack, q.Service))
	}
	if q.Task != "" {
		return nil, nil
	}
	for id := range v.Tasks.Below(q.Stack + "/") {
		if inScope(id) {
			return nil, nil
		}
	}
	newest := map[string]int{} // generation, by task ID without it
	for _, id := range rd.cfg.Local.Logged(q.Stack) {
		cut := strings.LastIndexByte(id, '.') + 1
		if gen, err := strconv.Atoi(id[cut:]); err == nil && inScope(id) {
			newest[id[:cut]] = max(newest[id[:cut]], gen)
		}
	}
	for _, slot := range slices.Sorted(maps.Keys(newest)) {
		dirs = append(dirs, rd.taskLogs(slot+strconv.Itoa(newest[slot]), tasklog.AllAttempts)...)
	}
	if !rd.cfg.Peers.CanForward(ctx) {
		return dirs, nil
	}
	for id, node := range v.Nodes.All() {
		mayHaveLogs := node.Value.Availability == state.Drained || hasStackData(v, id, q.Stack)
		if mayHaveLogs && id != rd.cfg.ID && node.Value.Gone == nil {
			peers = append(peers, id)
		}
	}
	return dirs, peers
}

func hasStackData(v *state.View, node, stack string) bool {
	for _, volume := range v.Volumes.Below(node + "/") {
		if volume.Value.Stack == stack {
			return true
		}
	}
	return false
}
