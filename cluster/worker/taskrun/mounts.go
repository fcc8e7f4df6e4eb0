package taskrun

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// resolveMounts resolves all mounts of a container to paths on this node, and creates what is missing. The result is
// sorted by target, so that a nested mount follows its parent.
func (j *Job) resolveMounts(ctx context.Context, c *manifest.Container, img runtime.Image) ([]runtime.HostMount, error) {
	out, err := j.writeEtcFiles(c.ReadOnly)
	if err != nil {
		return nil, fmt.Errorf("write /etc files: %w", err)
	}
	// Seeds come first: a data path below one would create its directory, and it would count as seeded.
	all := c.AllMounts()
	isOwn := func(i int) bool { return i < len(c.Mounts) }
	for i, m := range all {
		if m.Kind == manifest.MountContent && m.Seed {
			if err := j.ensureSeeded(ctx, c, img, m, isOwn(i)); err != nil {
				return nil, fmt.Errorf("mount %s: %w", m.Target, err)
			}
		}
	}
	first := len(out)
	taken := map[string]bool{}
	for i, m := range all {
		taken[m.Target] = true
		if err := j.createDataFile(ctx, c, img, m); err != nil {
			return nil, fmt.Errorf("mount %s: %w", m.Target, err)
		}
		h, err := j.resolveMount(ctx, c, m)
		if err == nil && m.Kind == manifest.MountData && !m.ReadOnly && (isOwn(i) || !j.hasDirectWriter(m)) {
			err = j.claimEmptyDir(ctx, c, img, h.Source)
		}
		if err != nil {
			return nil, fmt.Errorf("mount %s: %w", m.Target, err)
		}
		if m.Relabel != "" && h.Type == "bind" {
			h.Options = append(h.Options, m.Relabel)
		}
		out = append(out, h)
	}
	shared, err := j.sharedMounts(ctx, c, taken)
	if err != nil {
		return nil, err
	}
	identity, err := j.identityMounts(ctx, c)
	if err != nil {
		return nil, err
	}
	out = slices.Concat(out, shared, identity, j.templateMounts(c))
	for _, target := range VolumePaths(img) {
		if taken[target] {
			continue
		}
		m := manifest.Mount{Kind: manifest.MountAnonymous, Target: target}
		if c.ScratchVolumes {
			m.Kind, m.Source = manifest.MountScratch, c.Name+target
		}
		h, err := j.resolveMount(ctx, c, m)
		if err != nil {
			return nil, fmt.Errorf("mount the image's volume %s: %w", target, err)
		}
		out = append(out, h)
		if c.ScratchVolumes {
			if err := MarkImageScratch(h.Source, target); err != nil {
				return nil, err
			}
			continue
		}
		j.FoundVolumes = append(j.FoundVolumes, state.Volume{
			Name: data.VolumeName(j.Task.Stack, c.Name, j.Task.Slot, m), Kind: m.Kind, Stack: j.Task.Stack,
			Service: j.Task.Service, Slot: j.Task.Slot, Node: j.cfg.Node, Own: true,
		})
	}
	for _, s := range c.Secrets {
		if s.HoldsValues() || s.CopyInto != "" {
			continue
		}
		h, err := j.secretMount(c, s)
		if err != nil {
			return nil, fmt.Errorf("secret %s: %w", s.Secret, err)
		}
		out = append(out, h)
	}
	for i, m := range all { // last, because a work copy must know the mount points inside it
		if m.Checkout {
			if out[first+i].Source, err = j.acquireWorkCopy(ctx, c, img, m, out); err != nil {
				return nil, fmt.Errorf("mount %s: %w", m.Target, err)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b runtime.HostMount) int { return strings.Compare(a.Target, b.Target) })
	return out, j.createMountPoints(c, cmp.Or(c.WorkingDir, img.Config.WorkingDir), out)
}

// hasDirectWriter reports whether a service of the stack declares a writable mount of a nested data directory, and so
// decides who owns it.
func (j *Job) hasDirectWriter(nested manifest.Mount) bool {
	stack, _ := j.View.Stacks.Get(j.Task.Stack)
	writes := func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
			return m.Kind == nested.Kind && m.Source == nested.Source && !m.ReadOnly
		})
	}
	for _, hash := range cmp.Or(j.View.AppliedRelease(&stack.Value), &state.Release{}).Services {
		if slices.ContainsFunc(j.View.ServiceSpec(hash).Containers, writes) {
			return true
		}
	}
	return false
}

func accessOption(readOnly bool) string {
	if readOnly {
		return "ro"
	}
	return "rw"
}

func (j *Job) resolveMount(ctx context.Context, c *manifest.Container, m manifest.Mount) (runtime.HostMount, error) {
	h := runtime.HostMount{
		Type: "bind", Target: m.Target, Options: []string{"rbind", accessOption(m.ReadOnly)},
		ReadOnlyBelow: m.ReadOnly && m.Recursive == "",
	}
	switch m.Recursive {
	case "disabled":
		h.Options[0] = "bind"
	case "readonly":
		h.Options = append(h.Options, "rro") // in addition to ro, because a runtime may ignore it
	}
	if m.Propagation != "" {
		h.Options = append(h.Options, m.Propagation)
	}
	switch m.Kind {
	case manifest.MountTmpfs:
		return tmpfsMount(m), nil
	case manifest.MountDockerAPI:
		return j.dockerSocket(ctx, m)
	case manifest.MountVolume:
		return j.resolveVolume(ctx, c, m, h)
	case manifest.MountAnonymous:
		h.Source = j.volumeDir(c, m)
		h.CopyUp, h.Real = !m.NoCopy, m.Subpath != ""
		if _, err := os.Stat(h.Source); errors.Is(err, os.ErrNotExist) && m.MustExist {
			return h, fmt.Errorf("pod %d of %s has never had a volume; correct the name of the claim", m.Slot-1, m.Source)
		}
		err := os.MkdirAll(h.Source, 0o755)
		if err == nil {
			h.Source, err = j.openVolume(h.Source, m)
		}
		return h, err
	case manifest.MountScratch:
		dir, err := j.scratchDir(m)
		if h.CopyUp, h.Real = !m.NoCopy, m.Subpath != ""; err == nil {
			h.Source, err = j.openVolume(dir, m)
		}
		return h, err
	case manifest.MountData:
		var err error
		if h.Source, err = j.dataDir(c, m); err != nil {
			return h, err
		}
		h.Real = true
		if info, err := os.Stat(h.Source); err == nil && info.Mode().IsRegular() {
			return h, nil // a file that was stored, or adopted from Docker
		}
		return h, os.MkdirAll(h.Source, 0o755)
	case manifest.MountBind:
		runtime.BeginCall(ctx, catalog.TaskPreparing, "opening host path %s", m.Source)
		var err error
		if h.Source, err = j.ResolveHostPath(m.Source, m.ReadOnly); err != nil {
			return h, err
		}
		h.Real = true
		if !j.makesMount(c, m) {
			if err := j.AwaitDisk(m.Source, h.Source); err != nil {
				return h, err
			}
		}
		j.noteMountPoint(c, m, h.Source)
		if err := j.AwaitReadOnlyPath(m, h.Source); err != nil {
			return h, err
		}
		_, err = os.Stat(h.Source)
		if errors.Is(err, os.ErrNotExist) && m.CreatesFile {
			err = os.WriteFile(h.Source, nil, 0o644) //nolint:gosec // the kubelet's mode
		}
		if errors.Is(err, os.ErrNotExist) {
			if m.IsDockerSocket() { // a directory in its place would also keep Docker from starting
				return h, &reasonError{catalog.VolumeMissing, false, fmt.Errorf("%s does not exist on this node; start Docker, "+
					"or let policy deny that socket, so that the service gets gitopsd's Docker API", m.Source)}
			}
			if m.MustExist {
				advice := ", or use the short volume syntax, which creates it"
				if c.ScratchVolumes { // it is not from a Compose file
					advice = ""
				}
				return h, &reasonError{catalog.VolumeMissing, true,
					fmt.Errorf("host path %s does not exist on this node; create it%s", m.Source, advice)}
			}
			err = os.MkdirAll(h.Source, 0o755)
		}
		return h, err
	case manifest.MountContent:
		return j.resolveContent(ctx, c, m, h)
	}
	return h, fmt.Errorf("unknown kind of mount %q", m.Kind)
}

// volumeDir returns the directory on this node for a container's volume or data path.
func (j *Job) volumeDir(c *manifest.Container, m manifest.Mount) string {
	name := data.VolumeName(j.Task.Stack, c.Name, j.Task.Slot, m)
	return volume.Dir(j.cfg.DataRoot, j.Stack.DataRoot, state.Volume{Kind: m.Kind, Name: name, Stack: j.Task.Stack})
}

func tmpfsMount(m manifest.Mount) runtime.HostMount {
	h := runtime.HostMount{Type: "tmpfs", Source: "tmpfs", Target: m.Target, Options: []string{"nosuid", "nodev", "noexec"}}
	if m.ReadOnly {
		h.Options = append(h.Options, "ro")
	}
	if m.Mode != 0 { // otherwise runc uses the mode of the image's directory, or 1777 without one
		h.Options = append(h.Options, fmt.Sprintf("mode=%o", m.Mode))
	}
	if m.Size > 0 {
		h.Options = append(h.Options, fmt.Sprintf("size=%d", int64(m.Size)))
	}
	if m.Options != "" {
		h.Options = append(h.Options, strings.Split(m.Options, ",")...)
	}
	return h
}

// SecretPath returns the file that a container of a task mounts as a secret.
func (h *Host) SecretPath(task string, c *manifest.Container, s manifest.SecretUse) string {
	return filepath.Join(h.secretsDir(), FileName(task), c.Name, url.PathEscape(s.Target))
}

// secretMount unseals a secret into the node's tmpfs.
func (j *Job) secretMount(c *manifest.Container, s manifest.SecretUse) (runtime.HostMount, error) {
	sec, ok := j.Secret(s)
	if !ok {
		return runtime.HostMount{}, &reasonError{
			catalog.SecretMissing, true,
			fmt.Errorf("value is not set; run `gitopsctl secret set %s`", s.Secret),
		}
	}
	value, err := j.View.OpenFilled(sec, j.cfg.OpenSecret)
	if err != nil {
		return runtime.HostMount{}, err
	}
	defer clear(value)
	path := j.SecretPath(j.Task.ID, c, s)
	if err := writeOwned(path, bytes.NewReader(value), s.UID, s.GID, s.Mode); err != nil {
		return runtime.HostMount{}, err
	}
	return runtime.HostMount{Type: "bind", Source: path, Target: s.Target, Options: []string{"rbind", "ro"}}, nil
}
