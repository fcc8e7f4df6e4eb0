package datasafety

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/standby/standbystatus"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	stackplan "github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the volumes whose data is missing, and lets an operator go on without it.

// missingNotices returns a notice for each such volume that a service needs. A lost node has concerns of its own.
func missingNotices(v *state.View, now stackplan.Now) (out []api.Notice) {
	for node := range v.Nodes.All() {
		for name, id := range identity.Records.OnNode(node).All(v) {
			e := v.Volumes.Ref(node + "/" + name)
			if id.Value.Problem == "" || e == nil || nodes.IsLost(v, node) {
				continue
			}
			hasNewPath := func(key string) bool {
				svc, _ := v.Services.Get(key)
				return e.Value.Kind == manifest.MountBind && !mountsWithin(v.ServiceSpec(svc.Value.Target), e.Value.Name)
			}
			if services := slices.DeleteFunc(volumes.ServicesNeeding(v, e.Value), hasNewPath); len(services) > 0 {
				out = append(out, missingNotice(v, now, e.Value, id.Value.Problem, services))
			}
		}
	}
	return out
}

func missingNotice(v *state.View, now stackplan.Now, vol state.Volume, problem string, services []string) api.Notice {
	n := api.Notice{Severity: api.SeverityInfo, Volume: volumes.Key(vol)}
	n.Stack, n.Service, _ = strings.Cut(services[0], "/")
	n.Reason = state.Reason{ID: catalog.VolumeDataMissing, Message: fmt.Sprintf(
		"the data of volume %s is missing on %s, so %s cannot start: %s",
		vol.Name, v.NodeName(vol.Node), state.ListSome(services), problem)}
	for _, key := range services {
		if stack, service, _ := strings.Cut(key, "/"); len(deployment.HoldsOn(v, stack, service)) == 0 {
			n.Severity = api.SeverityCritical // otherwise all are stopped on purpose
		}
	}
	n.Action = "mount its disk" + waysBack(v, now, vol, "") + ", or run `gitopsctl volume accept " +
		manifest.ShellWord(volumes.Key(vol)) + "` to continue with what is there, even an older copy or nothing"
	if vol.Kind == manifest.MountBind {
		n.Action = "mount its disk, or commit its new path, or after a `git mv` run `gitopsctl var import .` in the checkout" +
			waysBack(v, now, vol, "") +
			", or run `gitopsctl volume accept " + manifest.ShellWord(volumes.Key(vol)) + "` to start with an empty directory"
	}
	if e, _ := identity.Get(v, vol); volumeid.IsCopiedInUse(e.Value) {
		n.Action = "put the original directory back, or stop the service, copy the directory again and run " +
			"`gitopsctl volume accept " + manifest.ShellWord(volumes.Key(vol)) + "`" + waysBack(v, now, vol, "") +
			"; if the whole machine was restored from a backup, run `gitopsctl volume accept --all`"
	}
	return n
}

// waysBack lists the commands that bring a volume's data back, each after ", or".
func waysBack(v *state.View, now stackplan.Now, vol state.Volume, restoreFlags string) (ways string) {
	if s := failover.CopyOf(v, vol); s != nil {
		ways += ", or run `gitopsctl failover " + s.Name() + "` to use the standby copy"
	}
	for _, b := range volumestatus.Backups(v, now, vol.Stack) {
		if b.Snapshot != "" && isAmong(vol, b.Volumes) {
			target := state.ServiceKey(b.Stack, b.Service)
			if vol.Kind == manifest.MountBind && !b.InPlace && restoreFlags == "" { // the other paths are intact
				target = volumes.Key(vol)
			}
			return ways + ", or run `gitopsctl volume restore " + manifest.ShellWord(target) + restoreFlags + "`" +
				" for the backup of " + b.LastSuccess.UTC().Format(time.RFC3339)
		}
	}
	return ways
}

func accept(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := r.Leader.View()
	e, ok := v.Volumes.Get(r.Volume)
	if !ok {
		return api.Result{}, api.NotFoundf("volume", r.Volume, v.Volumes.Keys())
	}
	vol, node := e.Value, v.NodeName(e.Value.Node)
	if !identity.IsMissing(v, vol) && vol.Removing == nil { // the last snapshot before a deletion checks the data too
		return api.Result{}, api.Conflictf("%s does not report the data of volume %s as missing", node, vol.Name)
	}
	if c := volumes.FindConflict(v, volumes.VolumeAccept, "", vol); c != nil {
		return api.Result{}, api.Conflictf("volume %s on %s is busy: %s", vol.Name, node, c)
	}
	if err := standbystatus.GuardLastCopy(v, r.Operation); err != nil {
		return api.Result{}, err
	}
	message := fmt.Sprintf("volume %s continues with what is at its path on %s, even if that is nothing", vol.Name, node)
	return r.Commit(ctx, message, identity.Clear(v, vol)...)
}
