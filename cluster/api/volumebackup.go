package api

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Actions for backups of volumes. Those that start volume operations return before the operations end.
var (
	AddRepository    = newAction("repository.add", RoleAdmin, clusterScope, validateRepository)
	RemoveRepository = newAction[RepositoryName]("repository.remove", RoleAdmin, clusterScope, nil)

	BackUpVolumes = newAction("volume.backup", RoleOperator, stackScope,
		checkFields[VolumeSelection](requireStack), KeepsDeployed)
	VerifyVolumes  = newAction("volume.verify", RoleOperator, stackScope, validateOwnSnapshots)
	RestoreVolumes = newAction("volume.restore", RoleOperator, stackScope, validateOwnSnapshots, KeepsDeployed)
	// RestorePath writes one file or directory of a snapshot beside the live data. It stops no service.
	RestorePath = newAction("volume.restore-path", RoleOperator, stackScope, validatePathSelection)
	// RehearseRestore restores snapshots into scratch volumes and checks an isolated task on them.
	RehearseRestore = newAction("volume.rehearse", RoleOperator, stackScope, validateRehearsal)
	// RecoverVolumes restores the volumes of a lost node on Operation.Node, or on any node that fits.
	// With Operation.Force, volumes that must move with them but have no snapshot start empty.
	RecoverVolumes = newAction("volume.recover", RoleAdmin, clusterScope, validateSnapshots, KeepsDeployed)
	// ImportVolumes restores snapshots of another stack, source or repository.
	ImportVolumes    = newAction("volume.import", RoleAdmin, clusterScope, validateSnapshots, KeepsDeployed)
	RollBackWithData = newAction("volume.rollback", RoleOperator, stackScope,
		checkFields[VolumeOperationRef](requireStack), forceApproves)
	// MoveVolume moves Operation.Volume to Operation.Node, or to any node that fits.
	MoveVolume = newAction("volume.move", RoleAdmin, clusterScope,
		checkFields[VolumeMove](requireVolume), KeepsDeployed, MovesTasks)
	// CancelVolumeOperation with Operation.Force also gives up putting back the data from before a failed restore.
	CancelVolumeOperation = newAction[VolumeOperationRef]("volume.cancel", RoleOperator, stackScope, nil, KeepsDeployed)
	DiscardOldData        = newAction[VolumeOperationRef]("volume.discard", RoleAdmin, clusterScope, nil)
)

// Endpoints for backups of volumes.
var (
	ListRepositories = newEndpoint[struct{}, []Repository](
		"GET /v1/repositories", RoleViewer, clusterScope, "List backup repositories")
	PrepareRepository = newEndpoint[RepositorySpec, PreparedRepository](
		"POST /v1/repositories/prepare", RoleAdmin, clusterScope, "Open a backup repository, creating it if needed")
	NewStateKey = newEndpoint[struct{}, StateKey](
		"POST /v1/repositories/state-key", RoleAdmin, clusterScope, "Generate a key for backups of the cluster state")
	ListVolumeBackups = newEndpoint[StackQuery, []VolumeBackup](
		"GET /v1/volumes/backups", RoleViewer, stackScope, "Show the backup status of services")
	ListSnapshots = newEndpoint[SnapshotQuery, []Snapshot](
		"GET /v1/volumes/snapshots", RoleViewer, stackScope, "Read a stack's snapshots from its repositories")
	ListVolumeOperations = newEndpoint[StackQuery, []VolumeOperation](
		"GET /v1/volumes/operations", RoleViewer, stackScope, "List recent backups, restores and moves")
	PlanDataRollback = newEndpoint[DataRollbackQuery, DataRollback](
		"GET /v1/volumes/rollback", RoleViewer, stackScope, "Show what a rollback with data would discard")
	NodeRepository = newEndpoint[RepositoryName, RepositorySpec](
		"GET /v1/node/backup-repository", roleNode, clusterScope,
		"Get the credentials of a repository that a node uses")
	NodeVolumeCopy = newEndpoint[VolumeCopyRequest, Stream](
		"POST /v1/node/volume-copy", roleNode, clusterScope, "Send a volume to the node that it moves to")
)

// Metrics of backups.
var (
	MetricBackupSuccess = newGauge("gitopsd_backup_last_success_timestamp_seconds",
		"Time of the last successful backup, or 0 if there was none.", "stack", "service", "replica")
	MetricBackupFailing = newGauge("gitopsd_backup_failing",
		"1 if the last backup failed.", "stack", "service", "replica")
	MetricBackupSize = newGauge("gitopsd_backup_size_bytes",
		"Size of the data in the last successful backup.", "stack", "service", "replica")
	MetricBackupSuspect = newGauge("gitopsd_backup_suspect",
		"1 if the last backup succeeded, but may not restore the data.",
		"stack", "service", "replica")
	MetricRetentionFailing = newGauge("gitopsd_backup_retention_failing",
		"1 if old snapshots could not be deleted after the last backup.", "stack", "service", "replica")
	MetricVerifySuccess = newGauge("gitopsd_backup_verify_last_success_timestamp_seconds",
		"Time of the last successful restore rehearsal, or 0 if there was none.", "stack", "service", "replica")
	MetricVerifyFailing = newGauge("gitopsd_backup_verify_failing",
		"1 if the last restore rehearsal failed, or a verification has found damage.", "stack", "service", "replica")
)

// RepositorySpec is a repository with its credentials.
type RepositorySpec struct {
	Repository
	Password    Word   `json:"password"`
	AccessKeyID string `json:"accessKeyId,omitempty"`
	SecretKey   Word   `json:"secretKey,omitempty"`
	Region      string `json:"region,omitempty"`
	CACert      string `json:"caCert,omitempty"` // PEM
	SSHKey      Word   `json:"sshKey,omitempty"`
	KnownHosts  string `json:"knownHosts,omitempty"`
	// AbsentSnapshots passes the keys of [PreparedRepository.Absent] to [AddRepository].
	AbsentSnapshots []string `json:"absentSnapshots,omitempty"`
	// NoState removes the state key of the repository. Otherwise [AddRepository] keeps it unless it gets another.
	NoState bool `json:"noState,omitempty"`
}

// RepositoryName selects a repository.
type RepositoryName struct {
	Name string `json:"name"`
}

// StateKey is the result of [NewStateKey]. The cluster does not keep it.
type StateKey struct {
	Recipient string `json:"recipient"` // for [Repository.StateRecipient]
	File      string `json:"file"`      // the private key, for `gitopsd restore --identity`
}

// PreparedRepository is the result of [PrepareRepository].
type PreparedRepository struct {
	Created bool `json:"created"`
	// Absent maps the last snapshots that were stored under this name, and that the repository lacks, to their services.
	// It is a pointer because released programs may compare values of this type.
	Absent *map[string]string `json:"absent,omitempty"`
}

var sftpAddress = regexp.MustCompile(`^sftp:(//)?\w[\w.-]*@[\w\[][^\s@]*$`)

// Check validates the name, the URL and the presence of the credentials that the URL needs.
func (r RepositorySpec) Check() error {
	address, isS3 := strings.CutPrefix(r.URL, "s3:")
	bucket, err := url.Parse(address)
	isS3 = isS3 && err == nil && !strings.Contains(address, "@") && len(bucket.Path) > 1 && bucket.RawQuery == ""
	isSFTP := sftpAddress.MatchString(r.URL)
	switch {
	case !manifest.IsRepositoryName(r.Name):
		return Invalidf("invalid repository name %q: use up to 63 lowercase letters, digits, - and _",
			clip.Marked(r.Name, 100))
	case !isS3 && !isSFTP && !strings.HasPrefix(r.URL, "/"):
		return Invalidf("invalid repository URL: use /PATH, s3:https://HOST/BUCKET or sftp:USER@HOST:PATH, " +
			"without a password")
	case r.Password == "":
		return Invalidf("repository %s needs a password", r.Name)
	case isS3 && (r.AccessKeyID == "" || r.SecretKey == ""):
		return Invalidf("an S3 repository needs --access-key-id and --secret-key-file")
	case isSFTP && (r.SSHKey == "" || r.KnownHosts == ""):
		return Invalidf("an SFTP repository needs --ssh-key-file and --known-hosts-file")
	case len(manifest.Canonical(r)) > manifest.MaxSecret:
		return Invalidf("the settings of repository %s exceed %d bytes", r.Name, manifest.MaxSecret)
	}
	return nil
}

func validateRepository(_ Operation, r RepositorySpec) error { return r.Check() }

// NoBackupHint is the fix for a request about data that no backup policy covers.
const NoBackupHint = "the service needs `x-gitops: backup`, and a named volume, a data directory, or a dump " +
	"command for data on a host path"

// UnsavedDataHint replaces [NoBackupHint], now that host paths can be backed up.
const UnsavedDataHint = "the service needs `x-gitops: backup` or a default in gitops.yaml; " +
	"`gitopsctl volume status` says why data has no backup"

// VolumeSelection limits a backup to the replicas that use some volumes.
type VolumeSelection struct {
	Volumes []string `json:"volumes,omitempty"` // keys of volumes or services; empty means the whole stack
	// Confirm begins the first upload of a large directory without waiting for its announced time.
	Confirm bool `json:"confirm,omitempty"`
}

// NoRoomForCopyHint ends the error of a dump's restore that cannot keep the current data of a host path.
const NoRoomForCopyHint = "pass --force to load the dump without a copy of the current data"

// VolumeMove holds the options of [MoveVolume].
type VolumeMove struct {
	Cold bool `json:"cold,omitempty"` // stop first and copy once
}

// maxPathLength is that of Linux.
const maxPathLength = 4096

func validatePathSelection(op Operation, s PathSelection) error {
	if !strings.HasPrefix(s.Path, "/") || len(s.Path) > maxPathLength {
		return Invalidf("%s needs an absolute path of at most %d bytes, on the host or in the container", op.Kind, maxPathLength)
	}
	return validateOwnSnapshots(op, s.SnapshotSelection)
}

// PartialRestoreError refuses a restore that lacks some data without which the rest may not work.
func PartialRestoreError(lacks []string) error {
	return Conflictf("this would restore only a part of the data: %s; restore a backup instead, or pass --partial",
		state.ListSome(lacks))
}

// maxRehearsalCommand limits the bytes of [Rehearsal.Command].
const maxRehearsalCommand = 16 << 10

func validateRehearsal(op Operation, r Rehearsal) error {
	if len(strings.Join(r.Command, " ")) > maxRehearsalCommand {
		return Invalidf("the command exceeds %d bytes; put it in a script that the service mounts", maxRehearsalCommand)
	}
	return validateOwnSnapshots(op, r.SnapshotSelection)
}

// IsSnapshotID reports whether id is a restic snapshot ID or its short form.
func IsSnapshotID(id string) bool {
	return len(id) >= 8 && len(id) <= 64 && strings.Trim(id, "0123456789abcdef") == ""
}

func validateSnapshots(op Operation, s SnapshotSelection) error {
	isInvalid := func(u SnapshotUse) bool { return !IsSnapshotID(u.Snapshot) || len(u.Volumes) == 0 }
	if len(s.Items) == 0 || slices.ContainsFunc(s.Items, isInvalid) {
		return Invalidf("%s needs volumes and snapshot IDs of 8 to 64 hex digits", op.Kind)
	}
	if !slices.Contains([]ExistingFiles{"", KeepExisting, ReplaceExisting}, s.Existing) {
		return Invalidf("existing must be %s or %s", KeepExisting, ReplaceExisting)
	}
	return requireStack(op)
}

func validateOwnSnapshots(op Operation, s SnapshotSelection) error {
	if s.Repository != "" {
		return Invalidf("%s uses the repository of the backup policy; only volume.import accepts another", op.Kind)
	}
	return validateSnapshots(op, s)
}

// VolumeBackup is the backup status of the volumes that go into one snapshot.
type VolumeBackup struct {
	Stack       string               `json:"stack"`
	Service     string               `json:"service"`
	Replica     string               `json:"replica,omitempty"` // slot or node ID, if replicas have their own data
	Volumes     []state.Volume       `json:"volumes"`
	Repository  string               `json:"repository"`
	Consistency manifest.Consistency `json:"consistency"`
	Next        time.Time            `json:"next,omitzero"`
	// InPlace is set for a dump of a host path or device. A restore loads it over the current data.
	InPlace bool `json:"inPlace,omitempty"`
	// NodeLost is set if the node of the volumes is unreachable or has been removed.
	NodeLost bool `json:"nodeLost,omitempty"`
	// RejectedNodes have a copy of the volumes that was not chosen. Their snapshots are restored only by ID.
	RejectedNodes []string `json:"rejectedNodes,omitempty"`
	// SnapshotMissing is set if the repository lacks the last snapshot, which the result then omits.
	SnapshotMissing bool `json:"snapshotMissing,omitempty"`
	// Incomplete says why a restore of the last snapshot would not bring back all of Volumes.
	Incomplete string `json:"incomplete,omitempty"`
	// IsPending is set if that is a large directory whose upload is announced, under way or paused. AwaitsConfirmation
	// is set if [VolumeSelection.Confirm] would begin it.
	IsPending          bool `json:"pending,omitempty"`
	AwaitsConfirmation bool `json:"awaitsConfirmation,omitempty"`
	// KeepsCopy is set if a restore with InPlace first copies the current data.
	KeepsCopy bool `json:"keepsCopy,omitempty"`
	// Default is set if the policy comes from the defaults of the source.
	Default bool `json:"default,omitempty"`
	// TooLarge has the names of those Volumes that only earlier snapshots contain. Restore one only if a user names it.
	TooLarge []string `json:"tooLarge,omitempty"`
	// Damage describes what a verification has found in the snapshots, until the newest one passes.
	Damage string `json:"damage,omitempty"`
	BackupResult
}

// SnapshotQuery selects the snapshots of a stack.
type SnapshotQuery struct {
	Stack string `json:"stack"`
	// Repository lets an admin list snapshots of any source, and of a stack that no longer exists.
	Repository string `json:"repository"`
}

// VolumeOperation is the status of a backup, verification, restore or move.
type VolumeOperation struct {
	ID        string    `json:"id"`
	Kind      string    `json:"kind"`
	Trigger   string    `json:"trigger"`
	Stack     string    `json:"stack"`
	Summary   string    `json:"summary"`
	Phase     string    `json:"phase"`
	Finished  bool      `json:"finished"`
	Error     string    `json:"error,omitempty"`
	Warning   string    `json:"warning,omitempty"`
	Started   time.Time `json:"started"`
	Bytes     int64     `json:"bytes,omitempty"` // processed in this phase
	Total     int64     `json:"total,omitempty"` // 0 if unknown
	Snapshots []string  `json:"snapshots,omitempty"`
	// Downtime is the time from the request to stop the services until they were ready again.
	Downtime manifest.Duration `json:"downtime,omitzero"`
	OldData  bool              `json:"oldData,omitempty"` // replaced data is kept; see DiscardOldData
	// SetAside is set if the old data is a [DataCopy] with the ID of the operation.
	SetAside bool `json:"setAside,omitempty"`
	// HostFiles counts the new and changed files of host paths in that copy.
	HostFiles int `json:"hostFiles,omitempty"`
	// OldPaths says where on its node a restore keeps the replaced files of host paths.
	OldPaths string `json:"oldPaths,omitempty"`
	// Kept names the host paths whose files a recovery has used instead of the snapshot.
	Kept string `json:"kept,omitempty"`
	// RestoredTo is the path on its node to which [RestorePath] has written.
	RestoredTo string `json:"restoredTo,omitempty"`
	// IsPostponed is set if the backup of a large directory has ended without a snapshot; see [VolumeBackup.IsPending].
	IsPostponed bool `json:"postponed,omitempty"`
	// Waiting says what delays the operation now: an earlier one, a lock, or a repository that fails.
	Waiting string `json:"waiting,omitempty"`
	// Nodes has the IDs of the nodes that it needs, from its start until it has succeeded or failed.
	Nodes []string `json:"nodes,omitempty"`
}

// VolumeOperationRef selects a volume operation.
type VolumeOperationRef struct {
	ID string `json:"id"`
	// Partial lets [RollBackWithData] proceed despite [DataRollback.Lacks].
	Partial bool `json:"partial,omitempty"`
}

// DataRollbackQuery selects a rollback. An empty revision means the last deployed one.
type DataRollbackQuery struct {
	Stack    string `json:"stack"`
	Revision string `json:"revision"`
}

// VolumeCopyRequest asks the old node of a moving volume for the next pass of the copy.
type VolumeCopyRequest struct {
	Operation string `json:"operation"`
	Volume    string `json:"volume"` // key
	Index     uint64 `json:"index"`  // of the log, as the caller sees it
	Final     bool   `json:"final"`
}
