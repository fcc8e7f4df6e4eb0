package adopt

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which data is copied, and which is used where it is.

// declaredMount returns a mount as the project's own files declare it.
func (m *move) declaredMount(c container, at mount) (manifest.Mount, bool) {
	for _, s := range cmp.Or(m.local.Stack, &manifest.Stack{}).Services {
		for _, declared := range s.Containers {
			isTarget := func(d manifest.Mount) bool { return d.Target == filepath.Clean(at.Destination) }
			if i := slices.IndexFunc(declared.Mounts, isTarget); i >= 0 && declared.Name == c.service() {
				return declared.Mounts[i], true
			}
		}
	}
	return manifest.Mount{}, false
}

// describeData lists the project's data, and returns the entries of [compose.HostPathsVariable].
func (a *Adoption) describeData(ctx context.Context, m *move) (hostPaths []string) {
	found, reasons := map[string]Data{}, a.reasonsToCopy(ctx, m)
	inPlace := a.pathsInPlace(m, reasons)
	for _, c := range m.project.containers {
		for _, at := range c.Mounts {
			if at.Source == "" || at.isDockerSocket() {
				continue
			}
			declared, _ := m.declaredMount(c, at)
			data := m.describeMount(c, at, declared)
			if data.Reason = reasons[at.Source]; isRelativeData(declared) && slices.ContainsFunc(inPlace, at.overlaps) {
				data.Action, data.Destination, data.Reason = InPlace, "", ""
				hostPaths = append(hostPaths, writtenPath(declared.Source, m.project.dir, at.Source)+"="+at.Source)
			}
			if declared.Checkout {
				data.Ignored = m.project.ignoredIn(resolve(at.Source))
			}
			found[data.Name] = data
		}
	}
	for _, name := range state.Keys(found) {
		data := found[name]
		if data.Action == Copy || (data.Action == "" && data.Kind != "external") {
			data.Bytes = diskUsage(resolve(cmp.Or(m.project.volumes[name].Mountpoint, name)))
		}
		m.preview.Data = append(m.preview.Data, data)
	}
	slices.Sort(hostPaths)
	return slices.Compact(hostPaths)
}

// writtenPath returns a data path as a Compose file has it, if that is known.
func writtenPath(rendered, dir, source string) string {
	if relative, err := filepath.Rel(dir, source); err == nil && strings.ReplaceAll(relative, "..", "up") == rendered {
		return relative
	}
	return rendered
}

func (m *move) describeMount(c container, at mount, declared manifest.Mount) Data {
	copied := Data{Name: cmp.Or(at.Name, at.Source), Kind: "external"}
	if m.project.volumes[at.Name].isDirectory() {
		copied.Kind = "volume"
	} else if data.IsWithin(at.Source, m.project.dir) {
		copied.Kind = "path"
	}
	switch {
	case copied.Kind == "volume" && (anonymousName.MatchString(at.Name) || declared.Kind == manifest.MountAnonymous):
		copied.Action = Copy
		copied.Destination = anonymousVolume(m.layout.DataRoot, m.stack, c, at, c.service()).Path
	case declared.Kind == manifest.MountBind || (at.Type == "volume" && copied.Kind != "volume"):
		copied.Action = InPlace
	case declared.Kind == manifest.MountContent && !declared.Seed:
		copied.Action = FromGit
	case declared.Kind != "":
		record := state.Volume{Name: data.VolumeName(m.stack, "", 0, declared), Kind: declared.Kind, Stack: m.stack}
		copied.Action, copied.Destination = Copy, volume.Dir(m.layout.DataRoot, m.local.Stack.DataRoot, record)
	}
	return copied
}

func isRelativeData(m manifest.Mount) bool { return m.Kind == manifest.MountData || m.Seed }

// reasonsToCopy says, by host path, why the relative data of a project should not stay where it is.
func (a *Adoption) reasonsToCopy(ctx context.Context, m *move) map[string]string {
	reasons := map[string]string{}
	for _, c := range m.project.containers {
		for _, at := range c.Mounts {
			if declared, _ := m.declaredMount(c, at); at.Type == "bind" && isRelativeData(declared) && reasons[at.Source] == "" {
				reasons[at.Source] = a.reasonToCopy(ctx, m, c, at, declared)
			}
		}
	}
	return reasons
}

func (a *Adoption) reasonToCopy(ctx context.Context, m *move, c container, at mount, declared manifest.Mount) string {
	isSame := func(other manifest.Mount) bool { return other.Kind == declared.Kind && other.Source == declared.Source }
	for _, s := range m.local.Stack.Services {
		for _, k := range s.Containers {
			if s.Standby != nil && slices.ContainsFunc(k.Mounts, isSame) {
				return "service " + s.Name + " has a standby"
			} else if slices.ContainsFunc(k.Nested, isSame) {
				return "service " + s.Name + " sees it below a directory from Git"
			}
		}
	}
	_, absent := os.Lstat(m.describeMount(c, at, declared).Destination)
	switch {
	case a.Copy:
		return "--copy is set"
	case m.local.Stack.DataRoot != "":
		return "gitops.yaml sets a dataRoot"
	case absent == nil:
		return "the stack has had a copy before"
	case strings.ContainsAny(at.Source, ",="):
		return "its path has a comma or an equals sign"
	}
	q := api.HostPathsQuery{Source: m.source, Stack: m.stack, Service: c.service(), Paths: []string{at.Source, resolve(at.Source)}}
	rules, err := api.CheckHostPaths.Call(ctx, a.Client, q)
	if err != nil {
		return "policy could not be checked: " + err.Error()
	} else if len(rules) > 0 {
		return rules[0] + " denies that host path"
	}
	return ""
}

// pathsInPlace returns the host paths that are not copied. Whatever the reasons to copy them, that includes those that
// another project or stack mounts, those on another disk, and the project's paths that overlap one in place.
func (a *Adoption) pathsInPlace(m *move, reasonsToCopy map[string]string) []string {
	paths := slices.Clone(m.layout.HostPaths)
	var relative []mount
	for _, c := range a.host.containers {
		for _, at := range c.Mounts {
			declared, _ := m.declaredMount(c, at)
			switch {
			case at.Type != "bind":
			case c.label("project") != m.name || declared.Kind == manifest.MountBind:
				paths = append(paths, at.Source)
			case !isRelativeData(declared):
			case reasonsToCopy[at.Source] == "" || !declared.Seed && !isSameDevice(at.Source, m.project.dir):
				paths = append(paths, at.Source)
			default:
				relative = append(relative, at)
			}
		}
	}
	for {
		i := slices.IndexFunc(relative, func(at mount) bool { return slices.ContainsFunc(paths, at.overlaps) })
		if i < 0 {
			return paths
		}
		paths, relative = append(paths, relative[i].Source), slices.Delete(relative, i, i+1)
	}
}
