package workflow

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file repeats the backups that have failed because their node was off.

// AgentRestarted is the error of the work that an earlier agent has begun.
const AgentRestarted = "the agent restarted"

// returnGrace is how long the services of a node that is back get to start before a backup stops them again.
const returnGrace = time.Minute

// AwaitsNode reports whether a backup is to be repeated once its node is back.
func AwaitsNode(v *state.View) bool {
	for _, e := range volumes.BackupHistories.All(v) {
		for _, replica := range state.Keys(e.Value.Results) {
			if e.Value.Results[replica].AwaitsNode {
				return true
			}
		}
	}
	return false
}

// repeatMissed queues the backups of a stack whose nodes are back.
func (p *planner) repeatMissed(stack string) {
	isOpen := func(e state.Entry[volumes.Operation]) bool {
		op := &e.Value
		return op.Stack == stack && op.Kind == volumes.Backup && !op.IsDecided() && !op.IsUploadingLive()
	}
	var parts []volumes.Part
	var item state.Item
	for key, e := range volumes.BackupHistories.Below(p.v, stack+"/") {
		h, before := e.Value, len(parts)
		isAwaited := func(replica string) bool { return h.Results[replica].AwaitsNode }
		if !slices.ContainsFunc(state.Keys(h.Results), isAwaited) || p.changes(volumes.BackupHistories.Key(key)) {
			continue
		}
		m := coverage.MemberOf(p.v, stack, key[len(stack)+1:])
		if m.Spec.Backup == nil {
			continue
		}
		for _, part := range p.coverage.Candidates(m) {
			if result := h.Results[part.Replica]; result.AwaitsNode && p.isBack(stack, part) {
				result.AwaitsNode = false
				h.Results[part.Replica] = result
				parts = append(parts, part)
			}
		}
		if len(parts) > before {
			item = append(item, volumes.BackupHistories.Put(key, e.Version, h))
		}
	}
	if len(parts) == 0 || slices.ContainsFunc(p.all, isOpen) || p.v.IsEjected(stack) || p.awaitsJob(stack, parts) {
		return
	}
	base := p.newBackup(stack, volumes.Scheduled, "repeat/"+stack)
	base.IsRepeat = true
	p.items = append(p.items, append(item, CreateBackups(base, p.withoutOpenUploads(stack, parts), p.self, p.now)...))
}

// isBack reports whether the node of a part is reachable, and its service has had time to start. Only a dump needs it.
func (p *planner) isBack(stack string, part volumes.Part) bool {
	node, _ := p.v.Nodes.Get(part.Node)
	if !volumes.IsReachable(p.v, part.Node) || !p.hasPassed(node.Value.Booted.Add(returnGrace)) {
		return false
	}
	return len(part.Policy.Dump) == 0 || part.ReadyTask(p.v, stack) != nil || p.hasPassed(node.At.Add(startTimeout))
}
