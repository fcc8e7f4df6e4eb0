package taskrun

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/disk/volumedirs"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which containers may share a shim. Each shim costs memory and CPU time, but if one dies or hangs, so
// do all of its containers.

// shimGroup returns the value of [runtime.ContainerSpec.Stack].
func (j *Job) shimGroup(c *manifest.Container, img runtime.Image, mounts []runtime.HostMount) string {
	t := &j.Task
	hasDevices := c.Privileged || len(c.Devices)+len(c.CDIDevices) > 0
	if t.Spec.Exclusive || hasDevices || isProxy(&t.Spec) || migration.IsDatabase(j.cfg.Log.View(), t.Key(), &t.Spec) {
		return ""
	}
	disk, isLocal := j.furtherDisk(mounts)
	isResilient := j.alwaysRestarts(c) && isLocal
	if disk != "" { // if it hangs, so do its users, but no other container
		disk = " on " + disk
	}
	_, isPreview := state.ParentSource(j.Source)
	switch {
	case isResilient && j.Source != "" && !isPreview:
		return "source/" + j.Source + disk // no stack has a slash in its name
	case isResilient:
		return t.Stack + disk
	case isReplaceable(c, img):
		return t.Stack
	}
	return ""
}

// isProxy reports whether many sites may depend on a service.
func isProxy(spec *manifest.Service) bool {
	isWebPort := func(p manifest.Port) bool { return p.Published == 80 || p.Published == 443 }
	return spec.UsesDockerAPI() || data.IsPlainProxy(spec) || slices.ContainsFunc(spec.Ports, isWebPort)
}

func (j *Job) alwaysRestarts(c *manifest.Container) bool {
	policy := cmp.Or(c.Restart, &j.Task.Spec.Restart)
	runsOnce := j.Task.Spec.Job() || c.InitContainer || j.Task.Why.ID == catalog.TaskOneOff
	return !runsOnce && policy.Condition != manifest.RestartNever && policy.MaxAttempts == 0
}

// furtherDisk returns the local disk that mounts use besides those without which the node could not work, or "". It
// fails if they use several, or anything else that can hang.
func (j *Job) furtherDisk(mounts []runtime.HostMount) (device string, ok bool) {
	var paths []string
	for _, m := range mounts {
		if m.From != nil {
			return "", false
		}
		if m.Type != "tmpfs" && !manifest.IsWithin(m.Source, j.cfg.RunDir) {
			paths = append(paths, m.Source)
		}
	}
	return volumedirs.FurtherDisk(paths, "/", j.cfg.DataRoot)
}

// isReplaceable reports whether a container keeps no data that its successor would miss, and mounts nothing that can
// hang, such as the share of a dead file server.
func isReplaceable(c *manifest.Container, img runtime.Image) bool {
	lasting := slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
		return m.Kind != manifest.MountTmpfs && m.Kind != manifest.MountContent && m.Kind != manifest.MountScratch
	})
	return !lasting && len(img.Config.Volumes) == 0
}
