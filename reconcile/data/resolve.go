package data

import (
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file resolves the paths of a container to the directories that they show, whatever the syntax of its mounts.

// CoveringMount returns the innermost mount that contains a path, or nil.
func CoveringMount(c *manifest.Container, target string) (found *manifest.Mount) {
	for i := range c.Mounts {
		if m := &c.Mounts[i]; IsWithin(target, m.Target) && (found == nil || len(m.Target) > len(found.Target)) {
			found = m
		}
	}
	return found
}

// resolve returns the [Mount.ID] of what a mount shows at a path inside it, or "" if that is not persistent data.
func resolve(u User, container string, m manifest.Mount, target string) string {
	m.ReadOnly = false
	data, isData := MountOf(u.Declarations, container, m)
	if !isData {
		return ""
	}
	if m.Kind == manifest.MountAnonymous {
		data.ID = path.Join(data.ID, m.Subpath)
	}
	return path.Join(data.ID, strings.TrimPrefix(path.Clean(target), path.Clean(m.Target)))
}

// remoteMounts lists the writable volumes of a container that are on a file server or shared path, or come from a plugin.
func remoteMounts(u User, c *manifest.Container) []manifest.Mount {
	return slices.DeleteFunc(slices.Clone(c.Mounts), func(m manifest.Mount) bool {
		isRemote := func(v manifest.Volume) bool {
			isOnServer := !v.Local() && (v.IsPlugin() || volumeDevice(v) != "")
			isSharedPath := m.Shared && volumeDevice(v) != ""
			return v.Name == m.Source && (isOnServer || isSharedPath)
		}
		return m.Kind != manifest.MountVolume || m.ReadOnly || !slices.ContainsFunc(u.Declarations.Volumes, isRemote)
	})
}
