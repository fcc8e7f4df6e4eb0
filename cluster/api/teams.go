package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The endpoints of usage by source. The answering node queries the others, so they work without a leader.
var (
	GetSourceUsage = newEndpoint[struct{}, UsageReport]("GET /v1/usage/sources", RoleViewer, stackScope,
		"Report reserved and used CPU, memory and disk by source and stack")
	ListTaskLoads = newEndpoint[struct{}, []TaskLoad]("GET /v1/usage/tasks", roleNode, clusterScope,
		"Measure the tasks of this node")
)

// TaskLoad is the current load of one task.
type TaskLoad struct {
	Task   string   `json:"task"`
	Cores  *float64 `json:"cores"` // nil if a container has just started
	Memory int64    `json:"memory"`
}

// UsageReport is what the visible stacks reserve and use now.
type UsageReport struct {
	Sources []SourceUsage `json:"sources"`
	Prices  team.Prices   `json:"prices,omitzero"`
	Errors  []string      `json:"errors,omitempty"` // why values are unknown
}

// SourceUsage sums the visible stacks of a source and of its previews. The volumes of removed stacks have no source.
type SourceUsage struct {
	Source string `json:"source"`
	Consumption
	Stacks []StackUsage `json:"stacks"`
	// Quota, and how much of it is taken, are set only if the caller sees all stacks of the source.
	Quota      manifest.Quota `json:"quota,omitzero"`
	QuotaTaken manifest.Quota `json:"quotaTaken,omitzero"`
}

// StackUsage is the consumption of one stack.
type StackUsage struct {
	Stack string `json:"stack"`
	Consumption
}

// Consumption is an amount of resources. Sizes are in bytes, and nil means unknown.
type Consumption struct {
	Tasks          int      `json:"tasks"`
	ReservedCores  float64  `json:"reservedCores"`
	ReservedMemory int64    `json:"reservedMemory"`
	Cores          *float64 `json:"cores"`
	Memory         *int64   `json:"memory"`
	Disk           *int64   `json:"disk"`
	// Cost is for a month at the greater of reserved and used. It is also nil without prices.
	Cost *float64 `json:"cost"`
}

func validateScope(op Operation) error {
	if op.Scope == (team.Scope{}) && !op.Rescope {
		return nil
	}
	if !op.Kind.Has(takesSource) || op.Scope.Stack != "" && !op.Kind.Has(takesStack) {
		return Invalidf("%s does not take this scope", op.Kind)
	}
	for _, name := range []string{op.Scope.Source, op.Scope.Stack} {
		if name != "" && !sourceName.MatchString(name) {
			return Invalidf("invalid source or stack name %q; use letters, digits, ., - and _", clip.Marked(name, 100))
		}
	}
	return nil
}

// ResolveScope completes the scope of an operation with the source of its stack. The source need not exist, because
// credentials are best set before the first sync.
func ResolveScope(v *state.View, s team.Scope) (team.Scope, error) {
	switch actual := team.ScopeOfStack(v, s.Stack); {
	case s.Stack == "":
	case s.Source == "" && actual.Source == "":
		return s, Invalidf("stack %s does not exist yet; name its source with --source", s.Stack)
	case s.Source == "":
		return actual, nil
	case actual.Source != "" && actual.Source != s.Source:
		return s, Conflictf("stack %s belongs to source %s, not %s", s.Stack, actual.Source, s.Source)
	}
	return s, nil
}

// sourceGrant starts an entry of [state.Access.Stacks] that stands for all stacks of a source. No stack has such a
// name, so an older node grants nothing for it, and a source without stacks does not read as cluster-wide access.
const sourceGrant = "source:"

// grantedStacks returns the entries of a token, followed by the current stacks of its sources and their previews.
func grantedStacks(v *state.View, entries []string) []string {
	if !slices.ContainsFunc(entries, func(e string) bool { return strings.HasPrefix(e, sourceGrant) }) {
		return entries
	}
	out := slices.Clone(entries)
	for name, e := range v.Stacks.All() {
		if slices.Contains(entries, sourceGrant+team.Of(e.Value.Source)) && !slices.Contains(entries, name) {
			out = append(out, name)
		}
	}
	return out
}

// at returns the caller with the stacks that its sources have in a view.
func (c Caller) at(v *state.View) Caller {
	if len(c.granted) > 0 {
		c.Stacks = grantedStacks(v, c.granted)
	}
	return c
}

// ownsSource reports whether a whole source, or the parent of a preview, is within the caller's scope.
func (c Caller) ownsSource(source string) bool { return c.sees(sourceGrant + team.Of(source)) }

// hasSources reports whether the caller is limited to sources, and perhaps further stacks.
func (c Caller) hasSources() bool {
	return slices.ContainsFunc(c.Stacks, func(e string) bool { return strings.HasPrefix(e, sourceGrant) })
}

// seesEvent reports whether an event is within the caller's scope. Two sources may have used the name of a stack.
func (c Caller) seesEvent(e *state.Event) bool {
	if e.Source != "" && c.hasSources() {
		return c.ownsSource(e.Source) || slices.Contains(c.granted, e.Stack)
	}
	return c.sees(e.Stack)
}

// visibleSources returns the sources within the caller's scope.
func (c Caller) visibleSources(v *state.View) []SourceStatus {
	return slices.DeleteFunc(sourcesOf(v), func(s SourceStatus) bool { return !c.ownsSource(s.Name) })
}

// withNewStacks lets a caller with access to a whole source see the stacks that a plan would add to it.
func (c Caller) withNewStacks(v *state.View, p Preview) Caller {
	if !slices.Contains(c.Stacks, sourceGrant+p.Source) {
		return c
	}
	c.Stacks = slices.Clone(c.Stacks)
	add := func(stack string) {
		if stack != "" && v.Stacks.Ref(stack) == nil && !c.sees(stack) {
			c.Stacks = append(c.Stacks, stack)
		}
	}
	for _, step := range p.Steps {
		add(step.Stack)
	}
	for _, problem := range slices.Concat(p.Problems, p.Findings) {
		add(problem.Stack)
	}
	return c
}
