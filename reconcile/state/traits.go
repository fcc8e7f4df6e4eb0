package state

import "strings"

// This file declares what follows from each reason that can delay or fail a deployment. Code looks a reason up here
// instead of keeping a list of IDs. The texts of `gitopsctl explain` are in cluster/api/explain.

// Traits are the properties of a reason ID.
type Traits struct {
	Fault   Fault
	EndedBy Resolver
	Class   ReasonClass
	next    string // the next step; STACK and SUBJECT are replaced
}

// Fault says what is to blame for a reason.
type Fault string

// The faults.
const (
	NoFault      Fault = "none"    // an intended wait
	FaultChange  Fault = "change"  // the commit or value that was deployed
	FaultCluster Fault = "cluster" // a node, its data or its capacity
	FaultOutside Fault = "outside" // a registry, a Git server or another system
	FaultUnknown Fault = "unknown" // the change, or something that it calls
)

// Resolver says who or what ends a wait.
type Resolver string

// The resolvers.
const (
	ByItself   Resolver = "itself"
	ByApproval Resolver = "approval"
	ByOperator Resolver = "operator" // any other command or repair
	ByCommit   Resolver = "commit"
)

// ReasonClass is a set of rules that apply to a reason.
type ReasonClass uint

// The classes.
const (
	ClassPublic   ReasonClass = 1 << iota // its message derives from the repository and policy alone
	ClassWaiting                          // tasks are absent or starting, and have not failed
	ClassResumes                          // a paused rollout continues once the cause is gone
	ClassNode                             // it waits for a lost node or its lease
	ClassGate                             // a node delays a task for a dependency
	ClassUnplaced                         // a task cannot be created
	ClassData                             // a volume must be moved, chosen or provided
	ClassRefusal                          // a node retries a task that it has refused to start
	ClassCrash                            // tasks keep ending or failing their health check
	ClassSymptom                          // programs also fail like this without their database
	ClassNoAnswer                         // tasks run, but clients get no answers
	ClassStep                             // a rollout has begun and waits for `gitopsctl promote`
	ClassNodeDown                         // the node runs nothing, as far as the cluster knows
	ClassFails                            // a deployed stack does not work, even if nothing is completely down
	ClassHold                             // an approval that only the stacks concerned wait for
)

const seeLogs = "see `gitopsctl logs SUBJECT`"

var reasonTraits = map[string]Traits{
	// Sources and approvals.
	"source.fetch":          {FaultOutside, ByItself, 0, "run `gitopsctl source test SUBJECT`"},
	"source.first":          {NoFault, ByApproval, ClassPublic, ""},
	"source.omitted":        {NoFault, ByApproval, 0, ""},
	"source.rewind":         {NoFault, ByApproval, 0, ""},
	"source.unsigned":       {FaultChange, ByCommit, 0, ""},
	"prune.budget":          {NoFault, ByApproval, ClassPublic, ""},
	"policy.emptied":        {NoFault, ByApproval, ClassPublic, ""},
	"change.budget":         {NoFault, ByApproval, ClassPublic, ""},
	"stack.renamed":         {NoFault, ByApproval, ClassHold, ""},
	"stack.unlisted":        {NoFault, ByApproval, ClassHold, ""},
	"stack.approval":        {NoFault, ByApproval, ClassPublic, ""},
	"data.generated-values": {NoFault, ByApproval, ClassHold, ""},
	"data.hidden":           {NoFault, ByApproval, ClassHold, ""},
	"data.image-moved":      {NoFault, ByApproval, ClassData, ""},
	"data.second-writer":    {NoFault, ByApproval, ClassHold, ""},
	"data.moved":            {NoFault, ByApproval, ClassHold, ""},
	"data.replaced":         {NoFault, ByApproval, ClassHold, ""},
	"data.unknown":          {NoFault, ByApproval, ClassHold, ""},
	"data.source-missing":   {NoFault, ByApproval, ClassHold, ""},
	"data.split":            {NoFault, ByApproval, ClassHold, ""},
	"data.starts-empty":     {NoFault, ByApproval, ClassHold, ""},
	"name.takeover":         {NoFault, ByApproval, ClassHold, ""},
	"network.deserted":      {NoFault, ByApproval, ClassHold, ""},
	"port.takeover":         {NoFault, ByApproval, ClassHold, ""},

	// Stacks.
	"revision":              {NoFault, ByItself, ClassPublic, ""},
	"render.failed":         {FaultChange, ByCommit, ClassPublic, ""},
	"stack.owned":           {FaultChange, ByCommit, 0, ""},
	"volume.owned":          {FaultChange, ByCommit, 0, ""},
	"volume.plugin-options": {FaultChange, ByCommit, 0, ""},
	"route.conflict":        {FaultChange, ByCommit, 0, ""},
	"route.backend-lost":    {FaultChange, ByCommit, ClassPublic, ""},
	"route.port":            {FaultChange, ByCommit, 0, ""},
	"prune.waiting":         {FaultChange, ByCommit, 0, ""},
	"stack.tied":            {FaultChange, ByCommit, 0, ""},
	"stack.waiting":         {NoFault, ByItself, 0, ""},
	"stack.upgrade":         {FaultCluster, ByOperator, 0, ""},
	"stack.node-absent":     {FaultCluster, ByOperator, ClassWaiting, ""},
	"stack.node-conflict":   {FaultChange, ByCommit, 0, ""},
	"stack.window":          {NoFault, ByItself, ClassPublic, ""},
	"stack.suspended":       {NoFault, ByOperator, 0, ""},
	"stack.pinned":          {NoFault, ByOperator, 0, ""},
	"stack.missing":         {FaultUnknown, ByOperator, ClassWaiting, ""},
	"value.failed":          {FaultChange, ByOperator, ClassPublic, ""},
	"build.running":         {NoFault, ByItself, 0, ""},
	"build.failed":          {FaultChange, ByCommit, 0, ""},
	"build.unavailable":     {FaultCluster, ByOperator, 0, ""},
	"policy.denied":         {FaultChange, ByCommit, ClassPublic | ClassResumes, ""},

	// Rollouts.
	"rollout.promote":          {NoFault, ByApproval, ClassStep, ""},
	"rollout.canary-failing":   {FaultChange, ByOperator, ClassStep, ""},
	"rollout.halted":           {NoFault, ByOperator, ClassStep, ""},
	"rollout.aborted":          {NoFault, ByOperator, 0, ""},
	"rollout.snapshot-awaited": {NoFault, ByItself, 0, ""},
	"rollout.migrating":        {FaultUnknown, ByItself, 0, ""},
	"rollout.disruption":       {FaultCluster, ByItself, ClassResumes, ""},
	"rollout.deadline":         {FaultChange, ByCommit, 0, ""},
	"rollout.analysis":         {FaultChange, ByCommit, 0, ""},
	"rollout.failed":           {FaultChange, ByCommit, 0, ""},
	"rollout.paused":           {FaultChange, ByCommit, 0, ""},
	"rollout.rolledback":       {FaultChange, ByCommit, 0, ""},
	"rollout.rolling-back":     {FaultChange, ByItself, 0, ""},
	"task.credentials-held":    {FaultUnknown, ByOperator, 0, ""},
	"depends_on":               {NoFault, ByItself, 0, ""},
	"depends_on.waiting":       {NoFault, ByItself, ClassGate | ClassWaiting, ""},
	"depends_on.failed":        {FaultChange, ByCommit, ClassGate | ClassResumes, ""},
	"stack.order":              {NoFault, ByItself, ClassGate, ""},
	"task.superseded":          {NoFault, ByItself, ClassGate | ClassResumes, ""},
	"task.leaving-awaited":     {FaultCluster, ByItself, ClassResumes, ""},

	// Nodes and placement.
	"node.gone":          {FaultCluster, ByOperator, ClassNodeDown, ""},
	"node.not-joined":    {FaultCluster, ByOperator, ClassNodeDown, ""},
	"node.held":          {FaultCluster, ByOperator, ClassNodeDown, ""},
	"node.runtime":       {FaultCluster, ByOperator, ClassNodeDown | ClassWaiting, ""},
	"task.node-gone":     {FaultCluster, ByItself, ClassWaiting, ""},
	"task.node-awaited":  {FaultCluster, ByOperator, ClassNode | ClassWaiting | ClassResumes, ""},
	"task.lease-awaited": {FaultCluster, ByItself, ClassNode | ClassWaiting | ClassResumes, ""},
	"task.lease":         {FaultCluster, ByItself, ClassWaiting, ""},
	"task.lost":          {FaultCluster, ByItself, ClassWaiting, ""},
	"task.unplaced":      {FaultCluster, ByOperator, ClassUnplaced | ClassWaiting, ""},
	"network.full":       {FaultCluster, ByOperator, ClassUnplaced, ""},

	// Data.
	"volume.in-use":            {FaultCluster, ByOperator, ClassUnplaced, ""},
	"volume.apart":             {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"volume.split":             {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"volume.not-found":         {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"placement.looking":        {NoFault, ByItself, ClassWaiting, ""},
	"placement.ambiguous":      {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"placement.files-missing":  {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"placement.data-not-moved": {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"placement.superseded":     {FaultCluster, ByOperator, ClassUnplaced | ClassData, ""},
	"volume.missing":           {FaultCluster, ByOperator, ClassRefusal, ""},
	"volume.link":              {FaultCluster, ByOperator, ClassRefusal, ""},
	"volume.private":           {FaultCluster, ByOperator, ClassRefusal, ""},
	"job.undone":               {FaultCluster, ByOperator, ClassFails, ""},

	// Images.
	"image.pulling":    {NoFault, ByItself, ClassWaiting, ""},
	"image.missing":    {FaultUnknown, ByCommit, 0, "check the name and tag"},
	"image.registry":   {FaultOutside, ByItself, ClassResumes, ""},
	"image.unsigned":   {FaultChange, ByOperator, ClassRefusal, "sign the image"},
	"image.vulnerable": {FaultChange, ByOperator, ClassRefusal, ""},

	// Tasks.
	"task.missing":    {NoFault, ByItself, ClassWaiting, ""},
	"task.restart":    {NoFault, ByItself, ClassWaiting, ""},
	"task.preparing":  {NoFault, ByItself, ClassWaiting, ""},
	"task.starting":   {NoFault, ByItself, ClassWaiting | ClassSymptom, ""},
	"task.unready":    {FaultChange, ByCommit, ClassSymptom, seeLogs},
	"task.exited":     {FaultChange, ByCommit, ClassCrash | ClassSymptom, seeLogs},
	"task.unhealthy":  {FaultChange, ByCommit, ClassCrash | ClassSymptom, seeLogs},
	"task.crash-loop": {FaultChange, ByCommit, ClassCrash | ClassSymptom, seeLogs},
	"task.oom":        {FaultChange, ByCommit, ClassCrash, "raise its memory limit, or find the leak"},
	"task.oom-kills":  {FaultChange, ByCommit, ClassCrash, seeLogs},
	"task.attempts":   {FaultChange, ByCommit, 0, seeLogs},
	"task.stopped":    {FaultChange, ByCommit, 0, ""},
	"job.failed":      {FaultChange, ByCommit, 0, ""},
	"job.deadline":    {FaultChange, ByCommit, 0, ""},

	// Credentials and runtime rules.
	"secret-store.expired": {FaultOutside, ByItself, ClassResumes, ""},
	"process.killed":       {FaultChange, ByOperator, ClassCrash, "add the program to runtime.yaml if it is intended"},

	// Ports and routes.
	"port.closed":       {FaultChange, ByCommit, ClassNoAnswer, ""},
	"port.taken":        {FaultCluster, ByOperator, ClassNoAnswer, ""},
	"route.no-tasks":    {NoFault, ByItself, ClassWaiting, ""},
	"route.errors":      {FaultUnknown, ByCommit, ClassNoAnswer, "see `gitopsctl logs STACK`"},
	"route.errors-rose": {FaultUnknown, ByCommit, ClassFails, "see `gitopsctl logs STACK`"},
	"site.awaited":      {FaultUnknown, ByItself, ClassNoAnswer, ""},
}

// TraitsOf returns the traits of a reason ID. They are zero for one that no rule depends on.
func TraitsOf(id string) Traits { return reasonTraits[id] }

// ReasonsWithTraits returns the sorted IDs that have traits.
func ReasonsWithTraits() []string { return Keys(reasonTraits) }

// Is reports whether the reason belongs to one of the classes.
func (t Traits) Is(classes ReasonClass) bool { return t.Class&classes != 0 }

// Is reports whether the reason belongs to one of the classes.
func (r Reason) Is(classes ReasonClass) bool { return r.ID != "" && TraitsOf(r.ID).Is(classes) }

// Next returns the next step for a source, a stack or STACK/SERVICE. It is empty if the reason's message has it.
func (t Traits) Next(subject string) string {
	stack, _, _ := strings.Cut(subject, "/")
	return strings.NewReplacer("SUBJECT", subject, "STACK", stack).Replace(t.next)
}
