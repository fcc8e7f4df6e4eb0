package change

import (
	"slices"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Gap is what nobody serves while a service replaces a removed one. It is empty if clients notice nothing.
type Gap string

// The gaps. In all but the last, the old task stops before the new one is ready.
const (
	GapData    Gap = "data"
	GapAddress Gap = "address"
	GapPort    Gap = "port"
	GapRoute   Gap = "route"
	GapWork    Gap = "work"    // the new service holds nothing of the old one, but continues it
	GapUnready Gap = "unready" // both run, but callers may turn to the new service before it is ready
)

// GapBetween is the filter of the plan's downtime. It predicts [BlocksStart] and [Cluster.HasStartingSuccessor] for
// the running task of a removed service, and a service of the revision.
func (r *Revision) GapBetween(removed *state.Task, next data.User) Gap {
	old := data.User{
		Stack: removed.Stack, Declarations: data.StackOfTask(r.View, removed), Spec: r.View.ServiceSpec(removed.Spec),
	}
	l := link{old, next}
	isRemoved := func(p data.User) bool { return p.Stack == removed.Stack && p.Spec.Name == removed.Service }
	isNew := !r.View.Services.Has(state.ServiceKey(next.Stack, next.Spec.Name))
	isSuccessor := isNew && slices.ContainsFunc(r.Predecessors(next), isRemoved)
	switch {
	case isNew && !next.Spec.ShareData && l.passesData():
		return GapData
	case holdsAddressOf(removed, next.Spec):
		return GapAddress
	case r.outlivesRollout(l):
		switchesWhenReady := next.Spec.IsPod() && l.passesFrontend()
		if isSuccessor && !switchesWhenReady {
			return GapUnready
		}
	case l.passesPort():
		return GapPort
	case l.passesRoute():
		return GapRoute
	case isSuccessor:
		return GapWork
	}
	return ""
}

// outlivesRollout reports whether a removed service keeps running until the other one has rolled out.
func (r *Revision) outlivesRollout(l link) bool {
	if l.from.Stack == l.to.Stack {
		return !l.passesPort() || l.canOverlap()
	}
	if staysInGit := r.Rendered(l.from.Stack) != nil; staysInGit {
		return false
	}
	next := l.to.Declarations
	var specs []*manifest.Service
	for i := range next.Services {
		specs = append(specs, &next.Services[i])
	}
	known, _ := r.View.Stacks.Get(next.Name)
	startsNow := known.Value.Stable == nil && !next.Gated() && !next.Suspended
	return startsNow && startsBesideStack(r.View, specs, &r.View.Stacks.Ref(l.from.Stack).Value)
}

// MovedContainerPort returns the open port of a server that its own changes and those of a caller move together, or
// "". It guesses from the numbers that their settings lose.
func MovedContainerPort(open []string, server, caller []manifest.Change) string {
	for _, socket := range open {
		port, _, _ := strings.Cut(socket, "/")
		isServerMoved := dropsNumber(server, port)
		isCallerMoved := dropsNumber(caller, port)
		mayServerMove := isServerMoved || changesFiles(server)
		mayCallerMove := isCallerMoved || changesFiles(caller)
		if mayServerMove && mayCallerMove && (isServerMoved || isCallerMoved) {
			return port
		}
	}
	return ""
}

// dropsNumber reports whether changes remove a number from a container's settings, such as its command.
func dropsNumber(changes []manifest.Change, number string) bool {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '.' }
	contains := func(text string) bool { return slices.Contains(strings.FieldsFunc(text, isSeparator), number) }
	return slices.ContainsFunc(changes, func(c manifest.Change) bool {
		c = c.Mask() // the warning must reveal nothing about a secret
		isSetting := c.Effect == manifest.Replace && !strings.HasSuffix(c.Path, ".image")
		return isSetting && contains(c.Old) && !contains(c.New)
	})
}

// changesFiles reports whether the content of a mounted file changes.
func changesFiles(changes []manifest.Change) bool {
	return slices.ContainsFunc(changes, func(c manifest.Change) bool { return strings.HasSuffix(c.Path, ".digest") })
}
