package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ChooseVolume makes Operation.Volume the real one among the copies of a volume.
var ChooseVolume = newAction("volume.choose", RoleAdmin, clusterScope,
	checkFields[struct{}](requireVolume), KeepsDeployed)

// AcceptVolume lets Operation.Volume, whose data is missing, continue with whatever is at its path.
var AcceptVolume = newAction("volume.accept", RoleAdmin, clusterScope,
	checkFields[struct{}](requireVolume), KeepsDeployed)

// ReasonLastCopy refuses an operation that needs [Operation.DropCopy]. The error's only name is the value for it.
const ReasonLastCopy = "volume.last-copy"

// FindVolume resolves a reference among the volumes of [Client.Volumes]. It accepts the key, the name, STACK/NAME, or
// STACK/KEY with the key from the Compose file.
func FindVolume(all []VolumeInfo, ref string) (VolumeInfo, error) {
	var found []VolumeInfo
	var known []string
	for _, v := range all {
		if v.Key == ref {
			return v, nil
		}
		if v.Name == ref || v.Stack+"/"+v.Name == ref || v.Stack+"/"+strings.TrimPrefix(v.Name, v.Stack+"_") == ref {
			found = append(found, v)
		}
		known = append(known, v.Name)
	}
	switch len(found) {
	case 0:
		return VolumeInfo{}, NotFoundf("volume", ref, slices.Compact(known))
	case 1:
		return found[0], nil
	}
	var keys []string
	for _, v := range found {
		keys = append(keys, v.Key)
	}
	e := Invalidf("volume name %q is ambiguous; use an ID: %s", clip.Marked(ref, 100), strings.Join(keys, ", "))
	e.Names = keys[:min(len(keys), maxNames)]
	return VolumeInfo{}, e
}

func editedFiles(v *state.View, vol state.Volume) []string {
	if !vol.Kind.IsWorkCopy() {
		return nil
	}
	source := strings.TrimPrefix(vol.Name, vol.Stack+"/")
	e, _ := volumes.Written.OnNode(vol.Node).Get(v, volumes.WrittenName(vol.Stack, source))
	isBinary := func(name string) bool { return slices.Contains(e.Value.EditedBinary, name) }
	return slices.Concat(e.Value.EditedBinary, slices.DeleteFunc(slices.Clone(e.Value.Edited), isBinary))
}

// volumePath returns the path of a volume on its node, or "" if that is unknown, as for a removed node.
func volumePath(v *state.View, vol state.Volume) string {
	node, here := v.Nodes.Get(vol.Node)
	if vol.Kind != manifest.MountBind && (!here || node.Value.DataRoot == "") {
		return ""
	}
	st, _ := v.Stacks.Get(vol.Stack)
	var rel state.Release
	if st.Value.Applied != nil {
		e, _ := v.Releases.Get(st.Value.Applied.Release)
		rel = e.Value
	}
	at := slices.IndexFunc(rel.Stack.Volumes, func(m manifest.Volume) bool { return m.Name == vol.Name })
	if vol.Kind == manifest.MountVolume && at >= 0 && rel.Stack.Volumes[at].HasDevice() {
		return rel.Stack.Volumes[at].Options["device"]
	}
	return volume.Dir(node.Value.DataRoot, rel.Stack.DataRoot, vol)
}

// CheckVolume returns an error with a remediation if an operation on a volume is not allowed now.
func CheckVolume(v *state.View, op Operation) error {
	e, ok := v.Volumes.Get(op.Volume)
	if !ok {
		return NotFoundf("volume", op.Volume, v.Volumes.Keys())
	}
	vol := e.Value
	on := nodeName(v, vol.Node)
	if on == "" {
		on = vol.Node
	}
	action := volumes.VolumeRemove
	if op.Kind == OpVolumeForget {
		action = volumes.VolumeForget
	}
	if c := volumes.FindConflict(v, action, "", vol); c != nil {
		return Conflictf("volume %s on %s is busy: %s", vol.Name, on, c)
	}
	services, tasks := volumes.Users(v, op.Volume)
	if op.Kind == OpVolumeForget {
		if used := slices.Concat(services, tasks); len(used) > 0 && !op.Force {
			return Conflictf("volume %s on %s is used by %s: remove it from the stack first, "+
				"or run `gitopsctl volume forget %s --force` to start with an empty volume on another node",
				vol.Name, on, strings.Join(used, ", "), manifest.ShellWord(op.Volume))
		}
		return nil
	}
	forget := "`gitopsctl volume forget " + manifest.ShellWord(op.Volume) + "`"
	_, here := v.Nodes.Get(vol.Node)
	switch {
	case vol.Kind == manifest.MountBind, vol.Kind == manifest.VolumeSuperseded:
		return Conflictf("%s is a host path, which gitopsd never deletes: delete it on %s yourself, then run %s",
			vol.Name, on, forget)
	case !vol.Own:
		return Conflictf("volume %s is not managed by gitopsd (it is external, under a dataRoot, "+
			"or has driver options): delete its data on %s yourself, then run %s", vol.Name, on, forget)
	case len(tasks) > 0:
		return Conflictf("volume %s on %s is used by %s: remove the mount or the service in Git, "+
			"and retry when those tasks have stopped; to empty it instead, run `gitopsctl stop` for the service, "+
			"and retry with --force", vol.Name, on, strings.Join(tasks, ", "))
	case !here:
		return Conflictf("node %s, which holds volume %s, has left the cluster: run %s", vol.Node, vol.Name, forget)
	}
	if needing := volumes.ServicesNeeding(v, vol); len(needing) > 0 && !op.Force && vol.Removing == nil {
		fix := "remove the mount or the service in Git, or pass --force to let it start empty"
		if data.RoleOf(v, vol) == data.CopySplit {
			fix = "run `gitopsctl volume choose " + manifest.ShellWord(vol.Name) + " NODE` for the copy to keep"
		}
		return Conflictf("volume %s on %s is used by %s: %s", vol.Name, on, strings.Join(needing, ", "), fix)
	}
	return nil
}
