package catalog

// The IDs about sources, policy, stacks and their rollouts.
const (
	BuildFailed            = "build.failed"
	BuildMissing           = "build.missing"
	BuildRunning           = "build.running"
	BuildUnavailable       = "build.unavailable"
	ChangeBudget           = "change.budget"
	ReasonDependsOn        = "depends_on"
	DependsOnFailed        = "depends_on.failed"
	DependsOnWaiting       = "depends_on.waiting"
	ForgeFailed            = "forge.failed"
	PolicyBroken           = "policy.broken"
	PolicyDenied           = "policy.denied"
	PolicyDiffers          = "policy.differs"
	PolicyEmptied          = "policy.emptied"
	PolicyExemptionEnds    = "policy.exemption-ends"
	PolicyMissing          = "policy.missing"
	ReasonPrune            = "prune"
	PruneBudget            = "prune.budget"
	PruneWaiting           = "prune.waiting"
	RenderFailed           = "render.failed"
	ReasonRevision         = "revision"
	RolloutAborted         = "rollout.aborted"
	RolloutAnalysis        = "rollout.analysis"
	RolloutCanary          = "rollout.canary"
	RolloutCanaryFailing   = "rollout.canary-failing"
	RolloutDeadline        = "rollout.deadline"
	RolloutDisruption      = "rollout.disruption"
	RolloutDone            = "rollout.done"
	RolloutFailed          = "rollout.failed"
	RolloutHalted          = "rollout.halted"
	RolloutMigrating       = "rollout.migrating"
	RolloutPartition       = "rollout.partition"
	RolloutPaused          = "rollout.paused"
	RolloutProgress        = "rollout.progress"
	RolloutPromote         = "rollout.promote"
	RolloutRolledback      = "rollout.rolledback"
	RolloutRollingBack     = "rollout.rolling-back"
	RolloutSnapshotAwaited = "rollout.snapshot-awaited"
	SourceCheckFailed      = "source.check-failed"
	SourceCheckMissing     = "source.check-missing"
	SourceCheckPending     = "source.check-pending"
	SourceCheckSkipped     = "source.check-skipped"
	SourceCheckUnknown     = "source.check-unknown"
	SourceFetch            = "source.fetch"
	SourceFirst            = "source.first"
	SourceLocal            = "source.local"
	SourceOmitted          = "source.omitted"
	SourceRewind           = "source.rewind"
	SourceUnsigned         = "source.unsigned"
	StackApproval          = "stack.approval"
	StackMissing           = "stack.missing"
	StackNodeAbsent        = "stack.node-absent"
	StackNodeConflict      = "stack.node-conflict"
	StackOrder             = "stack.order"
	StackOwned             = "stack.owned"
	StackPinned            = "stack.pinned"
	StackRenamed           = "stack.renamed"
	StackNotAdopted        = "stack.not-adopted"
	InputMissing           = "input.missing"
	StackSuspended         = "stack.suspended"
	StackTied              = "stack.tied"
	StackUnlisted          = "stack.unlisted"
	StackUpgrade           = "stack.upgrade"
	StackWaiting           = "stack.waiting"
	StackWindow            = "stack.window"
	TeamMisplaced          = "team.misplaced"
	TeamNoSource           = "team.no-source"
	TeamOverQuota          = "team.over-quota"
	TeamShared             = "team.shared"
	ValueFailed            = "value.failed"
	WritebackFailed        = "writeback.failed"
)

var stackRows = map[string]Row{
	BuildFailed:            {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassStanding},
	BuildMissing:           {Alert: Usual, Class: ClassStanding},
	BuildRunning:           {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassStanding},
	BuildUnavailable:       {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassStanding},
	ChangeBudget:           {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassPublic},
	ReasonDependsOn:        {Alert: Usual, Fault: NoFault, EndedBy: ByItself},
	DependsOnFailed:        {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassGate | ClassResumes | ClassDependency},
	DependsOnWaiting:       {Alert: Symptom, Fault: NoFault, EndedBy: ByItself, Class: ClassGate | ClassWaiting | ClassDependency},
	ForgeFailed:            {Alert: Forge},
	PolicyBroken:           {Alert: Usual},
	PolicyDenied:           {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassPublic | ClassResumes},
	PolicyDiffers:          {Alert: Usual},
	PolicyEmptied:          {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassPublic},
	PolicyExemptionEnds:    {Alert: Usual},
	PolicyMissing:          {Alert: Usual},
	"policy.unenforced":    {Alert: Usual}, // only in what earlier releases stored
	ReasonPrune:            {Alert: Usual},
	PruneBudget:            {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassPublic},
	PruneWaiting:           {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	RenderFailed:           {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassPublic},
	ReasonRevision:         {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassPublic},
	RolloutAborted:         {Alert: Usual, Fault: NoFault, EndedBy: ByOperator, Class: ClassRollout},
	RolloutAnalysis:        {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassRollout},
	RolloutCanary:          {Alert: Usual, Class: ClassRollout},
	RolloutCanaryFailing:   {Alert: Pause, Fault: FaultChange, EndedBy: ByOperator, Class: ClassStep | ClassRollout},
	RolloutDeadline:        {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassRollout},
	RolloutDisruption:      {Alert: Usual, Fault: FaultCluster, EndedBy: ByItself, Class: ClassResumes | ClassRollout},
	RolloutDone:            {Alert: Usual, Class: ClassRollout},
	RolloutFailed:          {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassRollout},
	RolloutHalted:          {Alert: Pause, Fault: NoFault, EndedBy: ByOperator, Class: ClassStep | ClassRollout},
	RolloutMigrating:       {Alert: Usual, Fault: FaultUnknown, EndedBy: ByItself, Class: ClassRollout},
	RolloutPartition:       {Alert: Usual, Class: ClassRollout},
	RolloutPaused:          {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassRollout},
	RolloutProgress:        {Alert: Usual, Class: ClassRollout},
	RolloutPromote:         {Alert: Pause, Fault: NoFault, EndedBy: ByApproval, Class: ClassStep | ClassRollout},
	RolloutRolledback:      {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassRollout},
	RolloutRollingBack:     {Alert: Usual, Fault: FaultChange, EndedBy: ByItself, Class: ClassRollout},
	RolloutSnapshotAwaited: {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassRollout},
	SourceCheckFailed: {
		Alert: Usual, Fault: FaultChange, EndedBy: ByCommit, Class: ClassCheck,
		next: "run it again, or push a fix",
	},
	SourceCheckMissing: {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassCheck},
	SourceCheckPending: {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassCheck},
	SourceCheckSkipped: {Alert: Silent, Fault: NoFault, EndedBy: ByCommit, Class: ClassCheck},
	SourceCheckUnknown: {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassCheck, next: "run `gitopsctl source test SUBJECT`"},
	SourceFetch:        {Alert: Delayed, Fault: FaultOutside, EndedBy: ByItself, next: "run `gitopsctl source test SUBJECT`"},
	SourceFirst:        {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassPublic},
	SourceLocal:        {Alert: Silent},
	SourceOmitted:      {Alert: Usual, Fault: NoFault, EndedBy: ByApproval},
	SourceRewind:       {Alert: Usual, Fault: NoFault, EndedBy: ByApproval},
	SourceUnsigned:     {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	StackApproval:      {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassPublic},
	StackMissing:       {Alert: Symptom, Fault: FaultUnknown, EndedBy: ByOperator, Class: ClassWaiting},
	StackNodeAbsent:    {Alert: Symptom, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassWaiting},
	StackNodeConflict:  {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	StackOrder:         {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassGate},
	StackOwned:         {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	StackPinned:        {Alert: Usual, Fault: NoFault, EndedBy: ByOperator},
	StackNotAdopted:    {Alert: Usual, Fault: NoFault, EndedBy: ByOperator},
	InputMissing:       {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	StackRenamed:       {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	StackSuspended:     {Alert: Usual, Fault: NoFault, EndedBy: ByOperator},
	StackTied:          {Alert: Usual, Fault: FaultChange, EndedBy: ByCommit},
	StackUnlisted:      {Alert: Usual, Fault: NoFault, EndedBy: ByApproval, Class: ClassHold},
	StackUpgrade:       {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator},
	StackWaiting:       {Alert: Usual, Fault: NoFault, EndedBy: ByItself},
	StackWindow:        {Alert: Usual, Fault: NoFault, EndedBy: ByItself, Class: ClassPublic},
	TeamMisplaced:      {Alert: Usual},
	TeamNoSource:       {Alert: Usual},
	TeamOverQuota:      {Alert: Usual},
	TeamShared:         {Alert: Silent},
	ValueFailed:        {Alert: Usual, Fault: FaultChange, EndedBy: ByOperator, Class: ClassPublic},
	WritebackFailed:    {Alert: Usual},
}
