package catalog

import "github.com/gitopsd/gitopsd/sync/manifest"

// The IDs about data, its placement and its copies.
const (
	BackupDamaged           = "backup.damaged"
	BackupAnnounced         = "backup.announced"
	BackupFailed            = "backup.failed"
	BackupIncomplete        = "backup.incomplete"
	BackupLapsed            = "backup.lapsed"
	BackupLeftOut           = "backup.left-out"
	BackupOverdue           = "backup.overdue"
	BackupRepositoryExposed = "backup.repository-exposed"
	BackupRetentionFailed   = "backup.retention-failed"
	BackupSnapshotMissing   = "backup.snapshot-missing"
	BackupSuspect           = "backup.suspect"
	BackupVerifyFailed      = "backup.verify-failed"
	CheckpointSkipped       = "checkpoint.skipped"
	DataHidden              = "data.hidden"
	DataImageMoved          = "data.image-moved"
	DataImageVolume         = "data.image-volume"
	DataMoved               = "data.moved"
	DataOutsideVolume       = "data.outside-volume"
	DataReplaced            = "data.replaced"
	DataSecondWriter        = "data.second-writer"
	DataSourceMissing       = "data.source-missing"
	DataSplit               = "data.split"
	DataStartsEmpty         = "data.starts-empty"
	DataUnknown             = "data.unknown"
	FilesEdited             = "files.edited"
	FilesLeftBehind         = "files.left-behind"
	FilesReplaced           = "files.replaced"
	FilesUnshared           = "files.unshared"
	PlacementAmbiguous      = "placement.ambiguous"
	PlacementCrowded        = "placement.crowded"
	PlacementDataNotMoved   = "placement.data-not-moved"
	PlacementEmptyDirectory = "placement.empty-directory"
	PlacementFilesMissing   = "placement.files-missing"
	PlacementLooking        = "placement.looking"
	PlacementPinned         = "placement.pinned"
	PlacementSuperseded     = "placement.superseded"
	PlacementUnfenced       = "placement.unfenced"
	StandbyAbandoned        = "standby.abandoned"
	StandbyAvailable        = "standby.available"
	StandbyBlocked          = "standby.blocked"
	StandbyCleanup          = "standby.cleanup"
	StandbyFailedOver       = "standby.failed-over"
	StandbyFailing          = "standby.failing"
	StandbyFailingOver      = "standby.failing-over"
	StandbyFewServers       = "standby.few-servers"
	StandbyMissing          = "standby.missing"
	StandbyStale            = "standby.stale"
	VolumeApart             = "volume.apart"
	VolumeDataMissing       = "volume.data-missing"
	VolumeHeld              = "volume.held"
	VolumeHolding           = "volume.holding"
	VolumeInUse             = "volume.in-use"
	VolumeLink              = "volume.link"
	VolumeMissing           = "volume.missing"
	VolumeNotFound          = "volume.not-found"
	VolumeOldData           = "volume.old-data"
	VolumeOwned             = "volume.owned"
	VolumePluginOptions     = "volume.plugin-options"
	VolumePrivate           = "volume.private"
	VolumeRestoreFailed     = "volume.restore-failed"
	VolumeRestoreStranded   = "volume.restore-stranded"
	VolumeRollbackFailed    = "volume.rollback-failed"
	VolumeSplit             = "volume.split"
	VolumeStuck             = "volume.stuck"
)

var dataRows = map[string]Row{
	BackupDamaged:              {Alert: Urgent, Kind: "backup"},
	BackupAnnounced:            {Alert: Urgent, Kind: "backup"},
	BackupFailed:               {Alert: Urgent, Kind: "backup"},
	BackupIncomplete:           {Alert: Urgent, Kind: "backup"},
	BackupLapsed:               {Alert: Urgent, Kind: "backup"},
	BackupLeftOut:              {Alert: Urgent, Kind: "backup"},
	BackupOverdue:              {Alert: Urgent, Kind: "backup"},
	BackupRepositoryExposed:    {Alert: Urgent, Kind: "backup"},
	BackupRetentionFailed:      {Alert: Urgent, Kind: "backup"},
	BackupSnapshotMissing:      {Alert: Usual, Kind: "backup"},
	BackupSuspect:              {Alert: Urgent, Kind: "backup"},
	BackupVerifyFailed:         {Alert: Urgent, Kind: "backup"},
	CheckpointSkipped:          {Alert: Usual},
	manifest.RuleDataUnseen:    {Alert: Usual},
	manifest.RuleGeneratedLost: {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataHidden:                 {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataImageMoved:             {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassData},
	DataImageVolume:            {Alert: Usual},
	DataMoved:                  {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataOutsideVolume:          {Alert: Usual},
	DataReplaced:               {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataSecondWriter:           {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataSourceMissing:          {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataSplit:                  {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataStartsEmpty:            {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	DataUnknown:                {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	FilesEdited:                {Alert: Silent},
	FilesLeftBehind:            {Alert: Usual},
	FilesReplaced:              {Alert: Silent},
	FilesUnshared:              {Alert: Usual},
	PlacementAmbiguous:         {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	PlacementCrowded:           {Alert: Silent},
	PlacementDataNotMoved:      {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	PlacementEmptyDirectory:    {Alert: Usual},
	PlacementFilesMissing:      {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	PlacementLooking:           {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	PlacementPinned:            {Alert: Usual},
	PlacementSuperseded:        {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	PlacementUnfenced:          {Alert: Silent},
	StandbyAbandoned:           {Alert: Usual},
	StandbyAvailable:           {Alert: Usual},
	StandbyBlocked:             {Alert: Usual},
	StandbyCleanup:             {Alert: Usual},
	StandbyFailedOver:          {Alert: Urgent},
	StandbyFailing:             {Alert: Usual},
	StandbyFailingOver:         {Alert: Usual},
	StandbyFewServers:          {Alert: Usual},
	StandbyMissing:             {Alert: Usual},
	StandbyStale:               {Alert: Usual},
	VolumeApart:                {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	VolumeDataMissing:          {Alert: Urgent, Class: ClassNews},
	VolumeHeld:                 {Alert: Usual},
	VolumeHolding:              {Alert: Usual},
	VolumeInUse:                {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced},
	VolumeLink:                 {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassRefusal},
	VolumeMissing:              {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassRefusal},
	VolumeNotFound:             {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	VolumeOldData:              {Alert: Usual},
	VolumeOwned:                {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	VolumePluginOptions:        {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	VolumePrivate:              {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassRefusal},
	VolumeRestoreFailed:        {Alert: Urgent, Repeats: true},
	VolumeRestoreStranded:      {Alert: Urgent},
	VolumeRollbackFailed:       {Alert: Urgent},
	VolumeSplit:                {Alert: Urgent, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassData},
	VolumeStuck:                {Alert: Usual},
}
