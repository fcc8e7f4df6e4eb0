package policy

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// LiftedBy describes what the next policy loosens. A change counts unless it is known to be at least as strict.
// sources names those that exist, whose limits may come from the entry for all others.
func (e *Engine) LiftedBy(next *Engine, sources []string) []string {
	was, is := &e.opts.Source, &next.opts.Source
	lifted := slices.Concat(e.loweredLevels(next), e.removedRules(next), e.addedExemptions(next),
		liftedLimits(was.Teams, is.Teams, sources))
	isHarmless := map[string]bool{
		// The functions above describe these.
		"level": true, "sets": true, "dockerAPI": true, "stacks": true, "exemptions": true, "sources": true,

		"prices":     true,
		"registries": was.Registries == nil || is.Registries != nil && isSubset(is.Registries, was.Registries),
		"hostPaths":  isNarrower(is.HostPaths, was.HostPaths),
		"scan":       isStricterScan(is.Node.Scan, was.Node.Scan),
	}
	for _, c := range e.ChangesTo(next) {
		switch key := c.Key(); {
		case isHarmless[key]:
		case key == "rego" && c.Old != "" && c.New != "":
			lifted = append(lifted, "Changes the code of "+strings.TrimPrefix(c.Path, "rego.")+", which may allow more")
		case key == "rego": // a new package can only add findings, and a removed one matters only if it is a rule
		case key == "signatures" && c.Old == "" && strings.HasSuffix(c.Path, "]"): // the first match decides
		case key == "services" && hasStricterPrograms(is.Node.Programs, was.Node.Programs):
		default:
			lifted = append(lifted, "May allow more under "+key)
		}
	}
	return slices.Compact(lifted)
}

// loweredLevels describes the levels and Docker API grants that loosen, for all stacks and for each that differs.
func (e *Engine) loweredLevels(next *Engine) (lifted []string) {
	grants, before, after := next.Grants(), e.DockerGrants(), next.DockerGrants()
	lowered := func(stack string) (all []string) {
		in := &Input{Stack: manifest.Stack{Name: stack}}
		for _, set := range setNames {
			was, is := weaker(e.floor(stack), e.setLevel(set, in)), weaker(next.floor(stack), next.setLevel(set, in))
			hasRules := slices.ContainsFunc(e.rules, func(r Rule) bool { return r.Set == set })
			if hasRules && strictness[is] < strictness[was] {
				all = append(all, "Lowers the "+set+" rules from "+string(was)+" to "+string(is))
			}
		}
		rank := map[DockerAccess]int{DockerLogs: 1, DockerControl: 2}
		mayGetSocket := after.Of(stack) == "" && (grants[stack].IsLenient || len(grants[stack].Mounts) > 0)
		if rank[after.Of(stack)] > rank[before.Of(stack)] || mayGetSocket && before.Of(stack) != "" {
			all = append(all, "Raises dockerAPI to "+cmp.Or(string(after.Of(stack)), "the host's socket"))
		}
		return all
	}
	named := e.Grants()
	maps.Copy(named, grants)
	forAll := lowered("")
	for _, stack := range state.Keys(named) {
		for _, text := range lowered(stack) {
			if !slices.Contains(forAll, text) {
				lifted = append(lifted, text+" for stack "+stack)
			}
		}
	}
	return append(forAll, lifted...)
}

func (e *Engine) removedRules(next *Engine) []string {
	var removed []string
	for _, old := range e.rules {
		if _, isKept := next.byID[old.ID]; !isKept {
			removed = append(removed, old.ID)
		}
	}
	if len(removed) == 0 {
		return nil
	}
	return []string{"Removes " + listSome(removed)}
}

// addedExemptions describes the exemptions that no earlier one covers in scope and time. One from a rule that
// was off lifts nothing. Only the restricted set can be off, because previews enforce the others.
func (e *Engine) addedExemptions(next *Engine) (lifted []string) {
	earlier := allExemptions(&e.opts.Source)
	for _, x := range allExemptions(&next.opts.Source) {
		_, wasRule := e.byID[x.Rule]
		_, isRule := next.byID[x.Rule]
		wasUnrestricted := e.setLevel(Restricted, &Input{Stack: manifest.Stack{Name: x.Stack}}) == Off
		if isRule && !wasRule || wasUnrestricted && strings.HasPrefix(x.Rule, Restricted+"/") {
			continue
		}
		includes := func(old Exemption) bool {
			hasScope := (old.Stack == "" || old.Stack == x.Stack) && (old.Service == "" || old.Service == x.Service)
			hasPath := old.Path == "" || x.Path != "" && manifest.IsWithin(x.Path, old.Path)
			return old.Rule == x.Rule && old.Source == x.Source && hasScope && hasPath && !old.Until.Before(x.Until)
		}
		if !slices.ContainsFunc(earlier, includes) {
			lifted = append(lifted, "Exempts "+describeExemption(x)+" "+describeEnd(x))
		}
	}
	return lifted
}

func liftedLimits(was, is team.Settings, sources []string) (lifted []string) {
	names := slices.Concat(sources, state.Keys(was.Sources), state.Keys(is.Sources))
	for _, source := range slices.Compact(slices.Sorted(slices.Values(names))) {
		before, after := was.Of(source), is.Of(source)
		wasShared := len(was.Sources) == 0 // only the first entry separates networks and volumes
		isStricter := map[string]bool{
			"quota":    after.Quota.IsWithin(before.Quota),
			"hosts":    isNarrower(after.Hosts, before.Hosts),
			"ports":    isNarrower(after.Ports, before.Ports),
			"nodes":    isNarrower(after.Nodes, before.Nodes),
			"networks": wasShared || isSubset(after.Networks, before.Networks),
			"volumes":  wasShared || isSubset(after.Volumes, before.Volumes),
			"secrets":  isSubset(after.Secrets, before.Secrets),
		}
		var keys []string
		for _, c := range manifest.CompareSettings(manifest.Canonical(before), manifest.Canonical(after)) {
			switch key := c.Key(); {
			case isStricter[key]:
			case key == "quota":
				keys = append(keys, c.Path+" (from "+cmp.Or(c.Old, "no limit")+" to "+cmp.Or(c.New, "no limit")+")")
			default:
				keys = append(keys, key)
			}
		}
		if len(keys) > 0 {
			lifted = append(lifted, "Lifts the limits of source "+source+" on "+listSome(keys))
		}
	}
	if len(was.Sources) > 0 && len(is.Sources) == 0 {
		lifted = append(lifted, "Lifts the separation of the networks and volumes of sources")
	}
	return lifted
}

// isStricterScan reports whether a scan differs from the earlier one at most by lower thresholds and intervals.
func isStricterScan(is, was *ScanRule) bool {
	if is == nil || was == nil {
		return was == nil
	}
	blocksAsMuch := was.Block == "" || is.Block != "" && SeverityRank(is.Block) <= SeverityRank(was.Block)
	rest := withoutExemptions(*is)
	rest.Block, rest.Report, rest.Interval = was.Block, was.Report, was.Interval
	return blocksAsMuch && SeverityRank(is.Report) <= SeverityRank(was.Report) && is.Interval <= was.Interval &&
		manifest.Hash(rest) == manifest.Hash(withoutExemptions(*was))
}

// hasStricterPrograms reports whether each service that had a rule gets no further program, and no milder action.
func hasStricterPrograms(is, was map[string]ProgramRule) bool {
	rank := map[string]int{ProgramsReport: 1, ProgramsStop: 2}
	for service, old := range was {
		rule := is[service]
		if old.Action != ProgramsLearn && (rank[rule.Action] < rank[old.Action] || !isSubset(rule.Programs, old.Programs)) {
			return false
		}
	}
	return true
}

// isNarrower is isSubset for lists that allow everything if they are nil.
func isNarrower[T comparable](list, than []T) bool {
	return than == nil || list != nil && isSubset(list, than)
}

func isSubset[T comparable](list, of []T) bool {
	return !slices.ContainsFunc(list, func(item T) bool { return !slices.Contains(of, item) })
}
