package catalog

import "github.com/gitopsd/gitopsd/sync/manifest"

// The IDs about tasks, their images and their credentials.
const (
	AutoscaleAsleep     = "autoscale.asleep"
	AutoscaleUnmeasured = "autoscale.unmeasured"
	DockerRefused       = "docker.refused"
	DockerSocketLost    = "docker.socket-lost"
	DockerUnserved      = "docker.unserved"
	DriftFile           = "drift.file"
	DriftImage          = "drift.image"
	DriftLimits         = "drift.limits"
	DriftMissing        = "drift.missing"
	DriftPaused         = "drift.paused"
	IdentityFailed      = "identity.failed"
	IdentityUnavailable = "identity.unavailable"
	ImageAvailable      = "image.available"
	ImageDenied         = "image.denied"
	ImageEarlierDigest  = "image.earlier-digest"
	ImageFailed         = "image.failed"
	ImageMissing        = "image.missing"
	ImagePulling        = "image.pulling"
	ImageRegistry       = "image.registry"
	ImageUnscanned      = "image.unscanned"
	ImageUnsigned       = "image.unsigned"
	ImageUnverified     = "image.unverified"
	ImageVulnerable     = "image.vulnerable"
	JobDeadline         = "job.deadline"
	JobFailed           = "job.failed"
	JobImageMissing     = "job.image-missing"
	JobMissed           = "job.missed"
	JobUndone           = "job.undone"
	ProcessEventsLost   = "process.events-lost"
	ProcessKilled       = "process.killed"
	ProcessNoService    = "process.no-service"
	ProcessUnlisted     = "process.unlisted"
	ProcessUnwatched    = "process.unwatched"
	RefreshCanceled     = "refresh.canceled"
	SecretStoreExpired  = "secret-store.expired"
	SecretStoreLease    = "secret-store.lease"
	SecretStorePending  = "secret-store.pending"
	SecretStoreRead     = "secret-store.read"
	SecretStoreToken    = "secret-store.token"
	SecretMissing       = "secret.missing"
	ServiceDown         = "service.down"
	ServiceRolledBack   = "service.rolledback"
	ServiceStopped      = "service.stopped"
	TaskAttempts        = "task.attempts"
	TaskCheckIgnored    = "task.check-ignored"
	TaskCrashLoop       = "task.crash-loop"
	TaskCreate          = "task.create"
	TaskCredentials     = "task.credentials"
	TaskCredentialsHeld = "task.credentials-held"
	TaskDataAwaited     = "task.data-awaited"
	TaskExited          = "task.exited"
	TaskHook            = "task.hook"
	TaskInit            = "task.init"
	TaskJoinedStopped   = "task.joined-stopped"
	TaskLease           = "task.lease"
	TaskLeaseAwaited    = "task.lease-awaited"
	TaskLeavingAwaited  = "task.leaving-awaited"
	TaskLost            = "task.lost"
	TaskMissing         = "task.missing"
	TaskMoveStalled     = "task.move-stalled"
	TaskNodeAwaited     = "task.node-awaited"
	TaskNodeGone        = "task.node-gone"
	TaskOneOff          = "task.one-off"
	TaskOOM             = "task.oom"
	TaskOOMKills        = "task.oom-kills"
	TaskOrder           = "task.order"
	TaskPreparing       = "task.preparing"
	TaskProcessLimit    = "task.process-limit"
	TaskReload          = "task.reload"
	TaskRestart         = "task.restart"
	TaskShared          = "task.shared"
	TaskStart           = "task.start"
	TaskStarting        = "task.starting"
	TaskStop            = "task.stop"
	TaskStopped         = "task.stopped"
	TaskSuperseded      = "task.superseded"
	TaskUnhealthy       = "task.unhealthy"
	TaskUnplaced        = "task.unplaced"
	TaskUnready         = "task.unready"
	TemplateChanged     = "template.changed"
	TemplateFailed      = "template.failed"
)

var taskRows = map[string]Row{
	AutoscaleAsleep:            {Alert: Usual},
	AutoscaleUnmeasured:        {Alert: Usual},
	DockerRefused:              {Alert: Usual},
	DockerSocketLost:           {Alert: Usual},
	DockerUnserved:             {Alert: Silent},
	DriftFile:                  {Alert: Usual},
	DriftImage:                 {Alert: Usual},
	DriftLimits:                {Alert: Usual},
	DriftMissing:               {Alert: Usual},
	DriftPaused:                {Alert: Usual},
	IdentityFailed:             {Alert: Usual},
	IdentityUnavailable:        {Alert: Usual},
	ImageAvailable:             {Alert: Silent},
	ImageDenied:                {Alert: Usual, Repeats: true},
	ImageEarlierDigest:         {Alert: Usual, Repeats: true},
	ImageFailed:                {Alert: Usual, Repeats: true},
	ImageMissing:               {Alert: Usual, Repeats: true, Fault: FaultUnknown, EndedBy: ByCommit, next: "check the name and tag"},
	ImagePulling:               {Alert: Symptom, Repeats: true, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	ImageRegistry:              {Alert: Delayed, Repeats: true, Fault: FaultOutside, EndedBy: ByItself, Class: ClassResumes},
	ImageUnscanned:             {Alert: Usual, Repeats: true},
	ImageUnsigned:              {Alert: Usual, Repeats: true, Fault: FaultChange, EndedBy: ByOperator, Class: ClassRefusal, next: "sign the image"},
	ImageUnverified:            {Alert: Usual, Repeats: true},
	ImageVulnerable:            {Alert: Urgent, Repeats: true, Fault: FaultChange, EndedBy: ByOperator, Class: ClassRefusal},
	JobDeadline:                {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	JobFailed:                  {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	JobImageMissing:            {Alert: Usual},
	JobMissed:                  {Alert: Usual},
	JobUndone:                  {Alert: Urgent, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassFails},
	ProcessEventsLost:          {Alert: Usual},
	ProcessKilled:              {Alert: Usual, Fault: FaultChange, EndedBy: ByOperator, Class: ClassCrash, next: "add the program to runtime.yaml if it is intended"},
	ProcessNoService:           {Alert: Usual},
	ProcessUnlisted:            {Alert: Urgent},
	ProcessUnwatched:           {Alert: Usual},
	manifest.RuleSecretPending: {Alert: Usual},
	RefreshCanceled:            {Alert: Usual},
	SecretStoreExpired:         {Alert: Delayed, Fault: FaultOutside, EndedBy: ByItself, Class: ClassResumes | ClassExpiry},
	SecretStoreLease:           {Alert: Usual},
	SecretStorePending:         {Alert: Usual},
	SecretStoreRead:            {Alert: Usual, Class: ClassExpiry},
	SecretStoreToken:           {Alert: Usual},
	SecretMissing:              {Alert: Usual},
	ServiceDown:                {Alert: Usual},
	ServiceRolledBack:          {Alert: Pause, Fault: FaultChange, EndedBy: ByCommit},
	ServiceStopped:             {Alert: Stop},
	TaskAttempts:               {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, next: seeLogs},
	TaskCheckIgnored:           {Alert: Silent},
	TaskCrashLoop:              {Alert: Symptom, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCrash | ClassSymptom, next: seeLogs},
	TaskCreate:                 {Alert: Usual},
	TaskCredentials:            {Alert: Usual},
	TaskCredentialsHeld:        {Alert: Usual, Fault: FaultUnknown, EndedBy: ByOperator},
	TaskDataAwaited:            {Alert: Usual},
	TaskExited:                 {Alert: Symptom, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCrash | ClassSymptom, next: seeLogs},
	TaskHook:                   {Alert: Usual},
	TaskInit:                   {Alert: Usual},
	TaskJoinedStopped:          {Alert: Usual},
	TaskLease:                  {Alert: Symptom, Fault: FaultCluster, EndedBy: ByItself, Class: ClassWaiting},
	TaskLeaseAwaited:           {Alert: Symptom, Fault: FaultCluster, EndedBy: ByItself, Class: ClassNode | ClassWaiting | ClassResumes},
	TaskLeavingAwaited:         {Alert: Usual, Fault: FaultCluster, EndedBy: ByItself, Class: ClassResumes},
	TaskLost:                   {Alert: Symptom, Fault: FaultCluster, EndedBy: ByItself, Class: ClassWaiting},
	TaskMissing:                {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	TaskMoveStalled:            {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator},
	TaskNodeAwaited:            {Alert: Symptom, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNode | ClassWaiting | ClassResumes | ClassStanding},
	TaskNodeGone:               {Alert: Symptom, Fault: FaultCluster, EndedBy: ByItself, Class: ClassWaiting},
	TaskOneOff:                 {Alert: Usual},
	TaskOOM:                    {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCrash, next: "raise its memory limit, or find the leak"},
	TaskOOMKills:               {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCrash, next: seeLogs},
	TaskOrder:                  {Alert: Usual},
	TaskPreparing:              {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	TaskProcessLimit:           {Alert: Usual},
	TaskReload:                 {Alert: Usual},
	TaskRestart:                {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting},
	TaskShared:                 {Alert: Usual},
	TaskStart:                  {Alert: Usual},
	TaskStarting:               {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassWaiting | ClassSymptom},
	TaskStop:                   {Alert: Usual},
	TaskStopped:                {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	TaskSuperseded:             {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassGate | ClassResumes},
	TaskUnhealthy:              {Alert: Symptom, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCrash | ClassSymptom, next: seeLogs},
	TaskUnplaced:               {Alert: Symptom, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassUnplaced | ClassWaiting},
	TaskUnready:                {Alert: Symptom, Fault: FaultChange, EndedBy: ByCommit, Class: ClassSymptom, next: seeLogs},
	TemplateChanged:            {Alert: Usual},
	TemplateFailed:             {Alert: Usual},
}
