package datasafety

import (
	"context"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// Commands returns the commands that forget and remove volumes.
func Commands(host feature.Host) feature.Feature {
	release := func(ctx context.Context, r feature.Request) (api.Result, error) { return releaseVolume(ctx, host, r) }
	return feature.Feature{Operations: []feature.Operation{
		feature.InLoop(api.OpVolumeForget, release),
		feature.InLoop(api.OpVolumeRemove, release),
	}}
}

// releaseVolume forgets a volume, or has its node delete it.
func releaseVolume(ctx context.Context, host feature.Host, r feature.Request) (api.Result, error) {
	v := host.View()
	if err := api.CheckVolume(v, r.Operation); err != nil {
		return api.Result{}, err
	}
	for _, f := range host.Features() {
		if f.GuardVolume == nil {
			continue
		}
		if err := f.GuardVolume(v, r.Operation); err != nil {
			return api.Result{}, err
		}
	}
	e, _ := v.Volumes.Get(r.Volume)
	next := e.Value
	r.Stack = next.Stack
	node, _ := v.Nodes.Get(next.Node)
	on := node.Value.Name
	if on == "" {
		on = next.Node
	}
	if r.Kind == api.OpVolumeForget {
		message := fmt.Sprintf("forgot volume %s on %s; its data stays on disk", next.Name, on)
		services, tasks := volumes.Users(v, r.Volume)
		if len(services) > 0 {
			message += fmt.Sprintf(", and the next task of %s may start with an empty volume on any node",
				strings.Join(services, ", "))
		}
		if len(tasks) > 0 {
			message += "; it is recorded again if a task keeps running on it"
		}
		return r.Commit(ctx, message, append(identity.Clear(v, next), state.Delete[state.Volume](r.Volume, e.Version))...)
	}
	message := fmt.Sprintf("%s is deleting volume %s and its data", on, next.Name)
	if next.Removing != nil {
		return api.Result{Index: v.Index, Message: message}, nil
	}
	next.Removing = &state.Reason{ID: control.ReasonByOperator, Message: "by " + r.Actor}
	return r.Commit(ctx, message, state.Put(r.Volume, e.Version, next))
}
