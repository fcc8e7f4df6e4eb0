package manifest

import (
	"path"
	"slices"
	"strings"
)

// This file is the inventory of data: the places where a program can keep bytes, and the guards that each one gets.

// DataKind is a row of the inventory. It is empty for a mount that keeps nothing.
type DataKind string

// The kinds of data.
const (
	DataVolume    DataKind = "Volume"
	DataDirectory DataKind = "Relative path"
	DataWorkCopy  DataKind = "Written repository mount"
	DataHostPath  DataKind = "Host path or device"
	DataShared    DataKind = "Shared storage"
)

// Guard is a column of the inventory.
type Guard string

// The guards of data.
const (
	GuardOverlap   Guard = "Updates stop first by default"
	GuardApproval  Guard = "An empty start or a second replica needs approval"
	GuardMigration Guard = "A failed new image goes back only if its data can"
	GuardNode      Guard = "In `volume ls`; holds a drain and `node rm`"
	GuardBackup    Guard = "Backup and restore"
	GuardMove      Guard = "Move, standby copy and loss detection"
	GuardSize      Guard = "Counts toward a team's storage"
)

const guarded = "Yes"

// inventory says, for each guard that a kind lacks, what happens instead.
var inventory = map[DataKind]map[Guard]string{
	DataVolume:    allGuards,
	DataDirectory: allGuards,
	DataWorkCopy:  allGuards,
	DataHostPath: {
		GuardOverlap:   guarded,
		GuardApproval:  guarded,
		GuardMigration: guarded,
		GuardNode:      guarded,
		GuardBackup:    "Yes; a device only as a dump",
		GuardMove:      "Moved after a commit; a missing one is detected",
		GuardSize:      "Only as a volume's device",
	},
	DataShared: {
		GuardOverlap:   guarded,
		GuardApproval:  guarded,
		GuardMigration: "Only with a single writer",
		GuardNode:      "Not needed",
		GuardBackup:    "Yes, once; not that of a plugin",
		GuardMove:      "Not needed",
		GuardSize:      "No",
	},
}

var allGuards = map[Guard]string{
	GuardOverlap: guarded, GuardApproval: guarded, GuardMigration: guarded, GuardNode: guarded,
	GuardBackup: guarded, GuardMove: guarded, GuardSize: guarded,
}

// Has reports whether data of this kind gets a guard.
func (k DataKind) Has(g Guard) bool { return inventory[k][g] == guarded }

// The kinds in the volume records of [Mount.Checkout] mounts. No mount has them. Format 8.
const (
	VolumeWorkCopy     MountKind = "checkout"
	VolumeWorkCopyFile MountKind = "checkout-file"
)

// VolumeSuperseded is the kind of the record that marks a host path as the outdated original of a move. Format 11.
const VolumeSuperseded MountKind = "superseded"

// IsWorkCopy reports whether a volume is a node's writable copy of a repository path.
func (k MountKind) IsWorkCopy() bool { return k == VolumeWorkCopy || k == VolumeWorkCopyFile }

// VolumeKind returns the kind in the record of the mount's data.
func (m Mount) VolumeKind() MountKind {
	switch {
	case m.Checkout && m.Dir:
		return VolumeWorkCopy
	case m.Checkout:
		return VolumeWorkCopyFile
	}
	return m.Kind
}

// KindOfMount classifies the data behind a mount.
func (s *Stack) KindOfMount(m Mount) DataKind {
	isShared := m.Shared
	m.Shared = false
	switch {
	case m.Checkout:
		return DataWorkCopy
	case !m.Local():
		return ""
	case isShared:
		return DataShared
	}
	return s.KindOfVolume(m.Kind, m.Source)
}

// KindOfVolume classifies the data with a record.
func (s *Stack) KindOfVolume(kind MountKind, name string) DataKind {
	switch {
	case kind.IsWorkCopy():
		return DataWorkCopy
	case kind == MountData || kind == MountContent:
		return DataDirectory
	case kind == MountBind || kind == VolumeSuperseded:
		return DataHostPath
	}
	for _, v := range s.Volumes {
		switch {
		case kind != MountVolume || v.Name != name:
		case !v.Local():
			return DataShared
		case v.HasDevice() || v.Bind():
			return DataHostPath
		}
	}
	return DataVolume
}

// CanSaveShared reports whether a mount is shared storage that a node can read without a container: a host path, or
// the volume of a file server.
func (s *Stack) CanSaveShared(m Mount) bool {
	isServed := s.KindOfVolume(m.Kind, m.Source) == DataShared
	return s.KindOfMount(m) == DataShared && (isServed || s.HostPathOf(m.Kind, m.Source) != "")
}

// HostPathOf returns the host path behind a bind mount or a volume that binds one, or "". name is the mount's source.
func (s *Stack) HostPathOf(kind MountKind, name string) string {
	if kind == MountBind {
		return path.Clean(name)
	}
	for _, v := range s.Volumes {
		if kind == MountVolume && v.Name == name && v.Bind() {
			return path.Clean(v.Options["device"])
		}
	}
	return ""
}

// cacheDirs are what languages and their tools write beside the code, and create again when it is missing.
var cacheDirs = []string{
	"/__pycache__/", "/.pytest_cache/", "/.mypy_cache/", "/.ruff_cache/", "/node_modules/.cache/", "/node_modules/.vite/",
	"/.next/cache/", "/.parcel-cache/", "/.sass-cache/", "/.jekyll-cache/", "/tmp/cache/bootsnap/",
}

// IsCachePath reports whether a relative path is in a well-known cache, which is not data.
func IsCachePath(name string) bool {
	enclosed := "/" + name + "/"
	return strings.HasSuffix(name, ".pyc") ||
		slices.ContainsFunc(cacheDirs, func(dir string) bool { return strings.Contains(enclosed, dir) })
}
