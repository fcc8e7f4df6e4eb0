package verdict

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// Evidence is everything that concerns are derived from. Its times are wall times.
type Evidence struct {
	Now        time.Time
	Stacks     []status.StackStatus
	Sources    []Source
	Nodes      []state.Node
	Conditions []state.Reason // outages of the whole cluster
	Notices    []Notice
	Network    []status.NetworkNotice
}

// maxMessage limits a message, in bytes. Messages quote programs, registries and other nodes.
const maxMessage = 2000

// Concerns returns everything that is not as it should be, most serious first.
func Concerns(e Evidence) []Concern {
	all := clusterConcerns(e)
	stacks := make(map[string]*status.StackStatus, len(e.Stacks))
	for i := range e.Stacks {
		stacks[e.Stacks[i].Name] = &e.Stacks[i]
		all = append(all, withAwaitedImage(&e.Stacks[i], stackConcerns(&e.Stacks[i], e.Sources))...)
		all = append(all, taskWarnings(&e.Stacks[i])...)
	}
	all = addSharedCauses(all, stacks)
	all = append(all, certificateConcerns(stacks)...)
	for _, n := range e.Notices {
		all = append(all, n.concern())
	}
	all = append(addRepositoryCauses(all), networkConcerns(e.Network)...)
	all = withAwaitedAdoptions(all, stacks)
	for i := range all {
		c := &all[i]
		if s := stacks[c.Stack]; s != nil {
			c.Source = cmp.Or(c.Source, s.Source)
		}
		c.Message = clip.Marked(c.Message, maxMessage)
		c.limitPreview(SeverityError) // a broken preview is no outage
		if _, advice := c.splitMessage(); c.Action == "" && advice == "" && c.Reason != "" && c.Severity != SeverityInfo {
			c.Action = "see `gitopsctl explain " + c.Reason + "`"
			if c.Kind == ConcernService && c.is(catalog.ClassCrash) {
				c.Action = catalog.Lookup(c.Reason).Next(c.Subject)
			}
		}
		*c = c.Described()
	}
	sortConcerns(all)
	traceCauses(all, stacks)
	traceExpiries(all)
	for i := range all {
		all[i].addFailure(stacks[all[i].Stack], e.Stacks)
	}
	attributeCauses(all)
	return all
}

// withAwaitedAdoptions replaces the concerns of the stacks that still run in Docker with one note.
//
//inplace:ok it edits its argument
func withAwaitedAdoptions(all []Concern, stacks map[string]*status.StackStatus) []Concern {
	names := slices.DeleteFunc(state.Keys(stacks), func(name string) bool { return !stacks[name].AwaitsAdoption })
	if len(names) == 0 {
		return all
	}
	note := newConcern(ConcernDeployment, "adoption", SeverityInfo, AwaitedAdoptions(names))
	note.named = names
	return append(slices.DeleteFunc(all, func(c Concern) bool { return slices.Contains(names, c.Stack) }), note)
}

// AwaitedAdoptions says that the projects of some stacks still run in Docker.
func AwaitedAdoptions(stacks []string) state.Reason {
	why := state.Reason{ID: catalog.StackNotAdopted, Message: "still in Docker: " + state.ListSome(stacks)}
	return why.Advise("run `gitopsctl adopt PROJECT`, or `gitopsctl adopt --all`")
}

// LowerPreviews keeps the problems of previews from failing the status of the cluster.
//
//inplace:ok it edits and reorders its argument
func LowerPreviews(all []Concern) {
	for i := range all {
		all[i].limitPreview(SeverityWarning)
	}
	sortConcerns(all)
}

func (c *Concern) limitPreview(limit Severity) {
	if _, isPreview := state.ParentSource(c.Source); isPreview {
		c.Severity = c.Severity.atMost(limit)
	}
}
