package data

import (
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// MountChange describes an [EmptyStart] to the nodes that have the data, which may find that it leaves no files behind.
type MountChange struct {
	Stack   string             `json:"stack"`
	Service string             `json:"service"`
	Target  string             `json:"target"` // in the container
	Kind    manifest.MountKind `json:"kind"`
	Volume  string             `json:"volume"`
	Below   string             `json:"below,omitempty"` // the directory in the volume that was at Target
	// HostPath is what Target shows instead, if that is a host path.
	HostPath string `json:"hostPath,omitempty"`
	// IsNewPGDATA says that the mount stays, and PostgreSQL now looks for its data at Target.
	IsNewPGDATA bool `json:"isNewPgdata,omitempty"`
	// Committed is the digest of the files in Git that replace those of a seed or a work copy. Only a program's edit is
	// then lost.
	Committed string `json:"committed,omitempty"`
}

// MountFinding is what a node finds for a [MountChange].
type MountFinding struct {
	KeepsFiles bool   `json:"keepsFiles,omitempty"` // no files are left behind
	InUse      string `json:"inUse,omitempty"`      // the path on the node that the service has now
	// NewerFile is the newest file there that was written after the files at the new host path. With Committed, it is one
	// that a program has edited.
	NewerFile string `json:"newerFile,omitempty"`
	// IsRunning is set if the service could write while its files were compared, and IsUnanswered if they were not.
	IsRunning    bool `json:"-"`
	IsUnanswered bool `json:"-"`
}

func describeChange(next User, now *manifest.Container, m writtenMount, target string) MountChange {
	return MountChange{
		Stack: next.Stack, Service: next.Spec.Name, Target: target, Kind: m.data.Kind, Volume: m.data.Name,
		Below: path.Join(".", m.Subpath, strings.TrimPrefix(target, m.Target)), HostPath: now.HostPathAt(target),
	}
}
