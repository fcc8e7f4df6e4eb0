package api

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reader reads the cluster on behalf of one caller. It checks the caller's role, omits stacks
// outside the caller's scope and masks secrets. It cannot write or exec, and is safe for
// concurrent use.
type Reader struct {
	backend Backend
	live    Live
	caller  Caller
	server  *Server // set for the handler of a Route
}

// now returns the wall time, by the server's clock if there is one.
func (r Reader) now() time.Time {
	if r.server != nil {
		return r.server.cfg.Now()
	}
	return time.Now()
}

// NewReader returns a Reader for a caller. Only Drift, Usage and Inspect use live.
func NewReader(backend Backend, live Live, caller Caller) Reader {
	return Reader{backend: backend, live: live, caller: caller}
}

// Changed returns a channel that is closed once the state is newer than the given Raft index.
func (r Reader) Changed(after uint64) <-chan struct{} { return r.backend.Changed(after) }

// Status returns the status of a stack, or of all visible stacks if the name is empty.
func (r Reader) Status(stack string) (Status, error) {
	if err := r.caller.authorize("status", RoleViewer, stackScope); err != nil {
		return Status{}, err
	}
	v := r.backend.View()
	if node, ok := r.backend.(LocalNode); ok {
		v = node.OwnView()
	}
	st, err := statusOf(v, r.caller, stack)
	if err == nil {
		r.addConcerns(v, &st, stack != "")
	}
	return st, err
}

// History returns the outcomes of a stack's revisions, newest first.
func (r Reader) History(stack string) (StackHistory, error) {
	if err := r.caller.authorize("history", RoleViewer, stackScope); err != nil {
		return StackHistory{}, err
	}
	return historyOf(r.backend.View(), r.caller, stack)
}

// Volumes lists the volumes of the visible stacks.
func (r Reader) Volumes() ([]VolumeInfo, error) {
	if err := r.caller.authorize("listing volumes", RoleViewer, stackScope); err != nil {
		return nil, err
	}
	return volumesOf(r.backend.View(), r.caller), nil
}

// Nodes lists the nodes by name. It requires cluster-wide access.
func (r Reader) Nodes() ([]NodeInfo, error) {
	if err := r.caller.authorize("listing nodes", RoleViewer, clusterScope); err != nil {
		return nil, err
	}
	return nodesWithVotes(r.backend.View(), r.backend), nil
}

// Node returns a node by ID or name. It requires cluster-wide access.
func (r Reader) Node(ref string) (NodeInfo, error) {
	if err := r.caller.authorize("showing a node", RoleViewer, clusterScope); err != nil {
		return NodeInfo{}, err
	}
	v := r.backend.View()
	return nodeOf(v, nodesWithVotes(v, r.backend), ref)
}

// Sees reports whether a stack is within the caller's scope.
func (r Reader) Sees(stack string) bool { return r.caller.sees(stack) }

// Stacks returns the named stack, or all visible stacks if the name is empty.
func (r Reader) Stacks(stack string) ([]string, error) {
	if err := r.caller.authorize("reading stacks", RoleViewer, stackScope); err != nil {
		return nil, err
	}
	v := r.backend.View()
	if stack == "" {
		return append([]string{}, r.caller.within(v.Stacks.Keys())...), nil
	}
	if err := r.caller.reach(stack); err != nil {
		return nil, err
	}
	if _, ok := v.Stacks.Get(stack); !ok {
		return nil, r.caller.noStack(v, stack)
	}
	return []string{stack}, nil
}

// Drift lists the tasks that differ from the applied revision of one or all visible stacks, and those that
// could not be checked.
func (r Reader) Drift(ctx context.Context, stack string) ([]TaskDrift, error) {
	stacks, err := r.Stacks(stack)
	if err != nil {
		return nil, err
	}
	found, err := r.live.Drift(ctx, stack)
	if err != nil {
		return nil, fmt.Errorf("check for drift: %w", err)
	}
	byStack := map[string][]TaskDrift{}
	for _, d := range found {
		byStack[d.Stack] = append(byStack[d.Stack], d)
	}
	out := []TaskDrift{}
	for _, name := range stacks {
		out = append(out, byStack[name]...)
	}
	v := r.backend.View()
	for i := range out {
		out[i].NodeName, out[i].Compose = nodeName(v, out[i].Node), RunsCompose(v, out[i].Stack)
	}
	maskDrift(out)
	return out, nil
}

// Usage returns the recent resource usage of the containers of one or all visible stacks.
func (r Reader) Usage(ctx context.Context, stack string) ([]ContainerUse, error) {
	stacks, err := r.Stacks(stack)
	if err != nil {
		return nil, err
	}
	out := []ContainerUse{}
	for _, name := range stacks {
		u, err := r.live.Usage(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("query the resource usage of stack %s: %w", name, err)
		}
		out = append(out, u...)
	}
	return out, nil
}

// Inspect returns the container runtime's record of a task, with secrets masked.
func (r Reader) Inspect(ctx context.Context, task string) (json.RawMessage, error) {
	if err := r.caller.authorize("inspect", RoleViewer, stackScope); err != nil {
		return nil, err
	}
	if err := r.caller.reach(stackOf(task)); err != nil {
		return nil, err
	}
	v := r.backend.View()
	if _, ok := v.Tasks.Get(task); !ok {
		return nil, r.caller.noTask(v, task)
	}
	raw, err := r.live.Inspect(ctx, task)
	if err != nil {
		return nil, fmt.Errorf("inspect %s: %w", task, err)
	}
	return maskRecord(specOfTask(v, task).MaskJSON(raw))
}

// specOfTask returns the spec that a task was created from, or an empty one if it is unknown.
func specOfTask(v *state.View, id string) *manifest.Service {
	task, _ := v.Tasks.Get(id)
	spec, _ := v.Specs.Get(task.Value.Spec)
	return &spec.Value.Service
}
