package render

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies nodes: of gitops.yaml to the plans. A stack that is listed for several nodes gets a plan for each.

// lister matches the listings with the plans.
type lister struct {
	*Loader
	all      []settings.Listing
	byPath   map[string][]int // indexes of the listings without wildcards, by repository path
	byName   map[string]int   // of those without a path
	patterns []int
	isUsed   []bool
}

// applyListings returns the plans with their nodes. It stops once they exceed the limit.
func (l *Loader) applyListings(plans []Plan) []Plan {
	ls := lister{Loader: l, all: l.settings.Listings(), byPath: map[string][]int{}, byName: map[string]int{}}
	if len(ls.all) == 0 {
		return plans
	}
	ls.isUsed = make([]bool, len(ls.all))
	for i, listing := range ls.all {
		switch {
		case listing.Path == "":
			ls.byName[listing.Name] = i
		case listing.IsPattern():
			ls.patterns = append(ls.patterns, i)
		default:
			ls.byPath[ls.dirOf(listing)] = append(ls.byPath[ls.dirOf(listing)], i)
		}
	}
	var out []Plan
	for _, p := range plans {
		if out = append(out, ls.instancesOf(p)...); len(out) > l.opts.Limits.Stacks {
			return out
		}
	}
	for i, listing := range ls.all {
		if !ls.isUsed[i] {
			out = append(out, ls.planUnmatched(listing)...)
		}
	}
	return out
}

// dirOf returns the repository path of a listing, with symbolic links resolved.
func (ls *lister) dirOf(listing settings.Listing) string {
	dir := path.Join(ls.base, listing.Path)
	if resolved, err := ls.tree.Resolve(dir); err == nil {
		return resolved
	}
	return dir
}

// homeOf returns the directory by which a plan is listed. The first file of an entry may be in another one.
func (ls *lister) homeOf(p Plan) string {
	if len(p.Entry.Files) > 0 && p.Entry.Path != "" {
		return ls.dirOf(settings.Listing{Path: p.Entry.Path})
	}
	return p.Dir
}

// instancesOf returns a copy of a plan for each node that lists it, or the plan itself if there is none.
func (ls *lister) instancesOf(p Plan) (out []Plan) {
	if i, isListed := ls.byName[p.Name]; isListed && p.Entry.HasLocation() {
		ls.isUsed[i] = true
		return []Plan{ls.listed(p, ls.all[i])}
	}
	if p.Entry.Chart != nil { // it has no directory
		return []Plan{p}
	}
	home := ls.homeOf(p)
	hasInstance := map[string]bool{} // by node
	for _, i := range ls.byPath[home] {
		listing := ls.all[i]
		if !listing.IsSingle() || len(listing.Files) > 0 && len(p.Entry.Files) > 0 {
			continue
		}
		ls.isUsed[i] = true
		hasInstance[listing.Node] = true
		out = append(out, ls.listed(p, listing))
	}
	for _, i := range ls.selecting(home) {
		if listing := ls.all[i]; !hasInstance[listing.Node] {
			hasInstance[listing.Node] = true
			out = append(out, ls.listed(p, listing))
		}
	}
	if len(out) == 0 {
		return []Plan{p}
	}
	return out
}

// selecting returns the paths and patterns that match a directory, or else its nearest parent. The source's own
// directory does not select what is below it.
func (ls *lister) selecting(home string) (nearest []int) {
	for dir := home; ; dir = path.Dir(dir) {
		matches := slices.DeleteFunc(slices.Clone(ls.byPath[dir]), func(i int) bool { return ls.all[i].IsSingle() })
		for _, i := range ls.patterns {
			if ok, _ := path.Match(ls.all[i].Path, ls.relativeToBase(dir)); ok && dir != ls.base {
				matches = append(matches, i)
			}
		}
		for _, i := range matches {
			ls.isUsed[i] = true
		}
		if len(nearest) == 0 {
			nearest = matches
		}
		if parent := path.Dir(dir); dir == ls.base || parent == ls.base || parent == dir {
			slices.Sort(nearest)
			return nearest
		}
	}
}

// listed returns a plan as one node runs it.
func (ls *lister) listed(p Plan, listing settings.Listing) Plan {
	p.listing = listing
	p.nodeVars = ls.settings.Nodes[listing.Node].Vars
	if listing.Path == "" || !listing.IsSingle() {
		return p
	}
	p.isDeclared = true
	if len(listing.Files) > 0 {
		p.Entry.Files = listing.Files
		p.Files = nil
		for _, name := range listing.Files {
			p.Files = append(p.Files, path.Join(ls.dirOf(listing), name))
		}
		p.Dir = path.Dir(p.Files[0])
		p.Problem = nil
	}
	if listing.Name == "" || listing.Name == p.Name {
		return p
	}
	if p.Entry.Name != "" && p.Name == "" && p.Entry.Name != listing.Name { // it configures the stack with the first name
		p.Entry = settings.Stack{Files: listing.Files}
		p.Line = 0
	}
	p.HasSecondName = true
	p.FirstName = p.Name
	p.Name = listing.Name
	configures := func(e settings.Stack) bool { return e.Name == listing.Name && !e.HasLocation() }
	if i := slices.IndexFunc(ls.settings.Stacks, configures); i >= 0 {
		p.Entry = p.Entry.WithSettings(ls.settings.Stacks[i])
		p.Line = ls.settings.Line("stacks", i)
	}
	return p
}

// planUnmatched handles a listing that no plan has matched. If it describes one stack, it declares it. A path that is
// gone fails the stacks that were deployed from it, so that a stale listing removes nothing.
func (ls *lister) planUnmatched(listing settings.Listing) (out []Plan) {
	dir := ls.dirOf(listing)
	stale := ls.settingsError(listing.Line, stackPathRule,
		fmt.Sprintf("path %q of node %s has no stack; correct it, or remove it from the list", listing.Path, listing.Node))
	if listing.IsSingle() {
		p := Plan{Dir: dir, format: ls.defaultFormat()}
		entries, err := ls.tree.ReadDir(dir)
		if err == nil {
			p.Files, p.Problem = ls.defaultReader.Detect(Dir{Tree: ls.tree, Path: dir, Entries: entries})
		}
		if p = ls.listed(p, listing); err != nil || len(p.Files) == 0 {
			p.Problem = stale
		}
		return []Plan{p}
	}
	for _, d := range ls.deployed() {
		isOwn := d.Node == listing.Node && !listing.IsPattern() && manifest.IsWithin(d.Dir, dir)
		if isOwn && !ls.settings.IsSecondName(d.Name) {
			p := Plan{Name: d.Name, Dir: d.Dir, Problem: stale, format: ls.defaultFormat(), isDeclared: true}
			out = append(out, ls.listed(p, listing))
		}
	}
	if len(out) == 0 {
		stale.Severity = manifest.Warn
		ls.problems = append(ls.problems, *stale)
	}
	return out
}

// list marks a stack as listed, and returns the errors of the services that ask for another node.
func (in *Input) list(s *manifest.Stack) (problems []manifest.Problem) {
	node := in.Plan.listing.Node
	if s == nil || node == "" {
		return nil
	}
	s.ClusterWide = s.Format != ""
	s.ListFor(node)
	s.Origins["node"] = in.loader.listingPos(in.Plan)
	refuse := func(field, format string, args ...any) {
		problems = append(problems, problemAt(manifest.Error, "node-conflict", s.Name, s.Origin(field),
			"%s, but the stack is listed for node %s; remove that, or remove the stack from nodes: in %s",
			fmt.Sprintf(format, args...), node, settings.FileName))
	}
	for i := range s.Services {
		service := &s.Services[i]
		if service.Standby != nil {
			refuse(service.Name+".standby", "%s has a standby on another node", service.Name)
		}
		constraints, _ := manifest.ParseConstraints(service.Placement.Constraints) // the reader reports the error
		for _, c := range constraints {
			if other := c.Hostname(); other != node && in.isListedNode(other) {
				refuse(service.Name+".placement", "%s requires %s", service.Name, c)
			}
		}
	}
	return problems
}

func (in *Input) isListedNode(name string) bool {
	is := func(l *Loader) bool {
		_, isListed := l.settings.Nodes[name]
		return isListed
	}
	was := is(in.loader)
	in.rendering.addCondition(func(l *Loader) bool { return is(l) == was })
	return was
}

func (l *Loader) listingPos(p Plan) manifest.Pos {
	return manifest.Pos{File: l.settings.Path, Line: p.listing.Line}
}

// checkHiddenNodeVariables warns about the variables of a node that a stored one of the source overrides.
func (l *Loader) checkHiddenNodeVariables() (problems []manifest.Problem) {
	isStored := func(owner, name string) bool {
		return slices.ContainsFunc(l.sets[owner], func(set manifest.VariableSet) bool {
			return set.File == "" && slices.ContainsFunc(set.Variables, func(v manifest.Variable) bool { return v.Name == name })
		})
	}
	for node, entry := range l.settings.Nodes {
		for name := range entry.Vars {
			if isStored("", name) && !isStored(manifest.VariableScope{Node: node}.Owner(), name) {
				pos := manifest.Pos{File: l.settings.Path, Line: l.settings.NodeLine(node, "vars", name)}
				problems = append(problems, problemAt(manifest.Warn, "variable-hidden", "", pos,
					"%[1]s of node %[2]s has no effect, because the cluster stores %[1]s for the whole source; "+
						"run `gitopsctl var rm --source %[3]s %[1]s`, or store it with `gitopsctl var set --node %[2]s`",
					name, node, cmp.Or(l.opts.Source, "SOURCE")))
			}
		}
	}
	return problems
}
