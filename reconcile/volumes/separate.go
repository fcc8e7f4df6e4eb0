package volumes

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file names the separate parts of a backup: large directories and shared storage. Each has its own series of
// snapshots, and is uploaded while its writers run.

const directoryPrefix = "dir:"

// SeparateReplica returns the name of the series of one volume of a replica.
func SeparateReplica(replica string, vol state.Volume) string {
	return strings.TrimPrefix(replica+"/"+directoryPrefix, "/") + vol.Name
}

// SplitReplica returns the replica to which a series belongs, and whether the series is that of a separate part.
func SplitReplica(series string) (replica string, isSeparate bool) {
	replica, _, isSeparate = strings.Cut(series, directoryPrefix)
	return strings.TrimSuffix(replica, "/"), isSeparate
}

// IsSeparate reports whether a part is one directory with its own series of snapshots.
func (p Part) IsSeparate() bool { return strings.Contains(p.Replica, directoryPrefix) }

// IsSeparateBackup reports whether an operation saves a separate part.
func (op *Operation) IsSeparateBackup() bool { return op.Kind == Backup && op.Parts[0].IsSeparate() }

// IsUploadingLive reports whether a separate backup is in the phases in which it claims nothing and may take days.
func (op *Operation) IsUploadingLive() bool {
	return op.IsSeparateBackup() && (op.Phase == Measuring || op.Phase == Preparing)
}

// IsRepositoryInLongUse reports whether another operation is uploading a separate part to a repository. Retention
// would wait for its lock.
func IsRepositoryInLongUse(v *state.View, repository string) bool {
	for _, e := range Operations.All(v) {
		if op := &e.Value; op.IsUploadingLive() && op.Parts[0].Policy.Repository == repository {
			return true
		}
	}
	return false
}

// RunOf returns what the operations have in common that one request or one time of a schedule has started for a stack.
func RunOf(operation string) string {
	run, _, _ := strings.Cut(operation, "-")
	return run
}
