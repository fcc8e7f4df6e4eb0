package manifest

import (
	"regexp"
	"slices"
)

// Backup is the backup policy for a service's local data (x-gitops: backup).
type Backup struct {
	Repository  string      `json:"repository"`
	Cron        string      `json:"cron,omitempty"` // empty means on request only
	TimeZone    string      `json:"timeZone,omitempty"`
	Consistency Consistency `json:"consistency"`
	Dump        []string    `json:"dump,omitempty"`    // writes the data to standard output
	Restore     []string    `json:"restore,omitempty"` // reads a dump from standard input
	// A snapshot is kept if either rule matches. Without rules, all are kept.
	KeepLast   int      `json:"keepLast,omitzero"`
	KeepWithin Duration `json:"keepWithin,omitzero"`
	// MaxDowntime limits how long a backup may keep the service stopped.
	MaxDowntime  Duration `json:"maxDowntime,omitzero"`
	Exclude      []string `json:"exclude,omitempty"` // container paths: mounts, or directories in them
	BeforeUpdate bool     `json:"beforeUpdate,omitzero"`
	ClusterState bool     `json:"clusterState,omitzero"`
	// Verify configures restore rehearsals. Log format 6.
	Verify *BackupVerify `json:"verify,omitempty"`
	// Default marks a policy that comes from the defaults of the source. Its service may have no data.
	Default bool `json:"default,omitzero" since:"10"`
	// MaxSize is set if the policy covers host paths. Unless Include has its mount, a larger directory is uploaded
	// separately, or left out if [Backup.HasSizeLimit].
	MaxSize Bytes `json:"maxSize,omitzero" since:"10"`
	// Include lists the targets of mounts that are backed up whatever their size and host path.
	Include []string `json:"include,omitempty" since:"10"`
}

// LargeDirectory is the [Backup.MaxSize] of a policy that declares none.
const LargeDirectory Bytes = 10 << 30

// HasSizeLimit reports whether the policy declares a maxSize.
func (b *Backup) HasSizeLimit() bool { return b.MaxSize > 0 && b.MaxSize != LargeDirectory }

// BackupVerify configures the rehearsal of a restore (x-gitops: backup: verify).
type BackupVerify struct {
	Cron    string   `json:"cron,omitempty"`    // in the time zone of the policy; empty means on request only
	Command []string `json:"command,omitempty"` // must succeed on the restored data
}

// Consistency is how a backup gets a usable copy of data that may be changing.
type Consistency string

// The consistency modes.
const (
	ConsistencyLive    Consistency = "live"
	ConsistencyStopped Consistency = "stopped"
	ConsistencyDump    Consistency = "dump"
)

var repositoryName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`)

// IsRepositoryName reports whether name is valid for a backup repository.
func IsRepositoryName(name string) bool { return len(name) <= 63 && repositoryName.MatchString(name) }

// IncludesReadOnly reports whether a mount is a read-only host path whose files a policy saves. The policy may be nil.
func (b *Backup) IncludesReadOnly(m Mount) bool {
	if b == nil || m.Kind != MountBind || !m.ReadOnly || b.Consistency == ConsistencyDump {
		return false
	}
	m.ReadOnly = false
	return m.Local() && slices.Contains(b.Include, m.Target)
}
