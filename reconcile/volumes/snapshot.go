package volumes

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Repository is a restic repository that stacks can name in their backup policies.
type Repository struct {
	Name   string   `json:"name"`
	URL    string   `json:"url"`              // /PATH, s3:URL or sftp:USER@HOST:PATH
	Stacks []string `json:"stacks,omitempty"` // that may use it; empty means all
	// StateRecipient is the age public key that backups of the cluster state are encrypted to.
	StateRecipient string `json:"stateRecipient,omitempty"`
}

// Allows reports whether a stack may use the repository.
func (r Repository) Allows(stack string) bool {
	return len(r.Stacks) == 0 || slices.Contains(r.Stacks, stack)
}

// BackupResult describes the last successful backup, and any failure since.
type BackupResult struct {
	LastSuccess time.Time `json:"lastSuccess,omitzero"`
	Snapshot    string    `json:"snapshot,omitempty"`
	Bytes       int64     `json:"bytes,omitempty"`
	Error       string    `json:"error,omitempty"`
	// IsUnreachable is set if Error is about a repository that could not be opened.
	IsUnreachable bool `json:"unreachable,omitempty" since:"14"`
	// AwaitsNode is set if the backup is repeated once its node is back.
	AwaitsNode bool `json:"awaitsNode,omitempty" since:"16"`
	// Suspect says why the last successful backup may not restore the data.
	Suspect string `json:"suspect,omitempty"`
	// RetentionError says why old snapshots could not be deleted.
	RetentionError string `json:"retentionError,omitempty"`
	// LastVerified is the time of the last successful restore rehearsal, and VerifyError any failure since.
	LastVerified time.Time `json:"lastVerified,omitzero"`
	VerifyError  string    `json:"verifyError,omitempty"`
	// VerifiedByCommand is set if the last rehearsal passed a command, and not only a health check.
	VerifiedByCommand bool `json:"verifiedByCommand,omitempty"`
}

// Snapshot is a restic snapshot that gitopsd took.
type Snapshot struct {
	ID          string               `json:"id"`
	Repository  string               `json:"repository"`
	Time        time.Time            `json:"time"`
	Bytes       int64                `json:"bytes"`
	Added       int64                `json:"-"` // the space that it added to the repository
	Cluster     string               `json:"cluster"`
	Node        string               `json:"node"` // name
	NodeID      string               `json:"nodeId"`
	Source      string               `json:"source"`
	Stack       string               `json:"stack"`
	Service     string               `json:"service"`
	Replica     string               `json:"replica,omitempty"`
	Operation   string               `json:"operation"`
	Trigger     string               `json:"trigger"` // manual, schedule, update or prune
	Consistency manifest.Consistency `json:"consistency"`
	Revision    manifest.Revision    `json:"revision"`
	Images      map[string]string    `json:"images,omitempty"`  // by container
	Volumes     map[string]string    `json:"volumes,omitempty"` // path by SnapshotVolumeName
	// DiskBytes is the space that each volume took on disk, by SnapshotVolumeName. Older snapshots lack it.
	DiskBytes map[string]int64 `json:"diskBytes,omitempty"`
	// LeftOut lists the paths in each volume that the snapshot lacks on purpose, by SnapshotVolumeName.
	LeftOut map[string][]string `json:"leftOut,omitempty"`
	// Suspect says why the snapshot may not restore the data.
	Suspect string `json:"suspect,omitempty"`
	// Foreign is set unless this cluster took the snapshot, or the one whose state it was restored from.
	Foreign bool `json:"foreign,omitempty"`
}

// SnapshotVolumeName identifies a volume in a snapshot, independently of its stack and node.
func SnapshotVolumeName(vol state.Volume) string {
	prefix := vol.Stack + "/"
	if vol.Kind == manifest.MountVolume {
		prefix = vol.Stack + "_"
	}
	if name, ok := strings.CutPrefix(vol.Name, prefix); ok {
		return string(vol.Kind) + ":" + name
	}
	return "named:" + vol.Name
}

// Has reports whether the snapshot has the data of this very volume, even if another stack owned it then.
func (s Snapshot) Has(vol state.Volume) bool { return s.nameIn(s.Stack, vol) != "" }

// NameOf returns the key of a volume's data in Volumes, or else that of its counterpart in the snapshot's stack. It
// returns "" if the snapshot has neither.
func (s Snapshot) NameOf(vol state.Volume) string {
	return cmp.Or(s.nameIn(s.Stack, vol), s.nameIn(vol.Stack, vol))
}

// nameIn returns the key that a stack would give a volume, if Volumes has it. A data directory or seed may have been a
// written repository mount.
func (s Snapshot) nameIn(stack string, vol state.Volume) string {
	vol.Stack = stack
	kinds := []manifest.MountKind{vol.Kind}
	if vol.Kind == manifest.MountData || vol.Kind == manifest.MountContent {
		kinds = append(kinds, manifest.VolumeWorkCopy, manifest.VolumeWorkCopyFile)
	}
	for _, kind := range kinds {
		vol.Kind = kind
		if name := SnapshotVolumeName(vol); s.Volumes[name] != "" {
			return name
		}
	}
	return ""
}
