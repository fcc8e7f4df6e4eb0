// Package catalog declares each ID that can become a reason or a concern, and has a row of properties for it. Code looks
// an ID up here, instead of keeping a list or testing a prefix. Package cluster/status/explain says what each one means.
package catalog

import (
	"maps"
	"slices"
	"strings"
)

// Row has the properties of an ID. Fault and EndedBy are required if it can delay or fail a deployment.
type Row struct {
	Alert   Alert
	Kind    string // of its notification, if the kind of the concern does not decide that
	Repeats bool   // each new message of a notice is sent, and no recovery
	Fault   Fault
	EndedBy Resolver
	Class   Class
	next    string // the next step; STACK and SUBJECT are replaced
}

// Alert says when a concern is sent. Each row names one.
type Alert int

// The alert classes. Package alerting has their delays and inhibitors.
const (
	Undeclared Alert = iota // of an ID without a row, as from a newer node
	Silent                  // never
	Usual                   // at once if it holds up a deployment or a source, and otherwise after the destination's delay
	Urgent                  // at once, unless it is the outage of a service
	Pause                   // at once, for each pause of a rollout
	Delayed                 // after the delay, even if it holds up a deployment
	Symptom                 // likewise, unless a boot, a silent node, or a restart or stop of a dependency explains it
	Link                    // likewise, unless a boot or a silent node explains it
	Stop                    // likewise, but not within an hour of the command
	Absence                 // likewise, but not within an hour of the shutdown of a drained node
	Forge                   // likewise, unless a source cannot be fetched
)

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

// Class is a set of rules that apply to a reason.
type Class uint

// The classes.
const (
	ClassPublic     Class = 1 << iota // its message derives from the repository and policy alone
	ClassWaiting                      // tasks are absent or starting, and have not failed
	ClassResumes                      // a paused rollout continues once the cause is gone
	ClassNode                         // it waits for a lost node or its lease
	ClassGate                         // a node delays a task for a dependency
	ClassUnplaced                     // a task cannot be created
	ClassData                         // a volume must be moved, chosen or provided
	ClassRefusal                      // a node retries a task that it has refused to start
	ClassCrash                        // tasks keep ending or failing their health check
	ClassSymptom                      // programs also fail like this without their database
	ClassNoAnswer                     // tasks run, but clients get no answers
	ClassStep                         // a rollout has begun and waits for `gitopsctl promote`
	ClassNodeDown                     // the node runs nothing, as far as the cluster knows
	ClassFails                        // a deployed stack does not work, even if nothing is completely down
	ClassHold                         // an approval that only the stacks concerned wait for
	ClassRollout                      // it is about a rollout, so the report of a failing task says more
	ClassSite                         // only the answer of a site shows that it has ended
	ClassExpiry                       // expired credentials explain it anywhere in their stack
	ClassStanding                     // a plan may repeat it from an earlier revision
	ClassDependency                   // a task waits for a service of its depends_on
	ClassNews                         // its notice is sent as a warning even with the severity info
	ClassCheck                        // a commit has not passed the checks that its source waits for
)

const seeLogs = "see `gitopsctl logs SUBJECT`"

var rows = func() map[string]Row {
	all := map[string]Row{}
	for _, subject := range []map[string]Row{stackRows, taskRows, nodeRows, dataRows, networkRows} {
		maps.Copy(all, subject)
	}
	return all
}()

// Lookup returns the row of an ID, or a zero one.
func Lookup(id string) Row { return rows[id] }

// IDs returns the sorted IDs that have a row.
func IDs() []string { return slices.Sorted(maps.Keys(rows)) }

// Is reports whether the ID belongs to one of the classes.
func (r Row) Is(classes Class) bool { return r.Class&classes != 0 }

// Next returns the next step for a source, a stack or STACK/SERVICE. It is empty if the reason's message has it.
func (r Row) Next(subject string) string {
	stack, _, _ := strings.Cut(subject, "/")
	return strings.NewReplacer("SUBJECT", subject, "STACK", stack).Replace(r.next)
}
