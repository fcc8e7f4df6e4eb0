package render

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// failNewcomers settles the names that several machines use. One stack keeps the name. Each of the others fails under
// the second name that its error proposes, because an error under the repeated name would stop the first one too.
func (l *Loader) failNewcomers(all []*Rendering) []*Rendering {
	if len(l.settings.Nodes) == 0 {
		return all
	}
	byName := map[string][]*Rendering{}
	isTaken := map[string]bool{}
	for _, r := range all {
		byName[r.Found.Name] = append(byName[r.Found.Name], r)
		isTaken[r.Found.Name] = true
	}
	out := slices.Clone(all)
	for i, r := range all {
		same := byName[r.Found.Name]
		if len(same) < 2 || !slices.ContainsFunc(same, isListed) {
			continue
		}
		_, hasBadPath := findPathError(same)
		if holder := l.findHolder(same); !hasBadPath && holder != nil && holder != r {
			out[i] = l.asNewcomer(r, holder, l.findVanished(r.Found.Name, byName), isTaken)
		}
	}
	return out
}

func isListed(r *Rendering) bool { return r.listing.Node != "" }

// findHolder returns the stack that keeps a name: the deployed one, or else the first in gitops.yaml. It returns nil if
// the deployed one could be any of them.
func (l *Loader) findHolder(same []*Rendering) *Rendering {
	at := slices.IndexFunc(l.deployed(), func(d manifest.DeployedStack) bool { return d.Name == same[0].Found.Name })
	if at < 0 {
		return slices.MinFunc(same, func(a, b *Rendering) int { return a.listing.Line - b.listing.Line })
	}
	deployed := l.deployed()[at]
	hasDir := func(r *Rendering) bool { return r.Found.Dir == deployed.Dir }
	hasNode := func(r *Rendering) bool { return r.listing.Node == deployed.Node }
	hasBoth := func(r *Rendering) bool { return hasDir(r) && hasNode(r) }
	for _, matches := range []func(*Rendering) bool{hasBoth, hasDir, hasNode} {
		if first := slices.IndexFunc(same, matches); first >= 0 && !slices.ContainsFunc(same[first+1:], matches) {
			return same[first]
		}
	}
	return nil
}

// findVanished returns the only deployed stack that has a second name for a project and has lost its directory, or nil.
func (l *Loader) findVanished(project string, byName map[string][]*Rendering) (found *manifest.DeployedStack) {
	for _, d := range l.deployed() {
		_, hasBadPath := findPathError(byName[d.Name])
		hasVanished := hasBadPath || len(byName[d.Name]) == 0
		if d.Project != project || !hasVanished {
			continue
		}
		if found != nil {
			return nil
		}
		found = &d
	}
	return found
}

func (l *Loader) asNewcomer(r, holder *Rendering, vanished *manifest.DeployedStack, isTaken map[string]bool) *Rendering {
	name := SecondName(r.Found.Name, r.listing.Node, isTaken)
	problem := l.repeatedName(r, holder, name)
	if vanished != nil { // under a new name, it would leave its data behind
		problem = l.repeatedName(r, holder, vanished.Name)
		problem.Message += ", in place of the item for " + l.relativeToBase(vanished.Dir) +
			"; choose a new name only if it has not moved from there"
	}
	problem.Stack = name
	out := &Rendering{listing: r.listing, Problems: []manifest.Problem{problem}}
	out.Found = r.Found
	out.Found.Name = name
	if r.Survey != nil {
		out.Survey = &StackSurvey{FoundStack: out.Found, Problems: out.Problems}
	}
	return out
}

// repeatedName returns the error of a stack whose name another machine's stack has.
func (l *Loader) repeatedName(r, other *Rendering, secondName string) manifest.Problem {
	where := other.Found.Dir
	if isListed(other) {
		where += " on node " + other.listing.Node
	}
	const text = "stack name %q is also used by %s; give this one a second name: add {path: %s, name: %s} to %s"
	pos, list := r.NamePos, "the stacks of its node in "+settings.FileName
	if isListed(r) {
		pos = manifest.Pos{File: l.settings.Path, Line: r.listing.Line}
		list = "the stacks of node " + r.listing.Node
	}
	dir := path.Clean(strings.TrimPrefix(l.relativeToBase(r.Found.Dir+"/"), "/"))
	return problemAt(manifest.Error, "stack-name-twice", r.Found.Name, pos, text, r.Found.Name, where, dir, secondName, list)
}

// SecondName returns a name for a stack of a node that is not taken yet, and marks it as taken. node or name may be empty.
func SecondName(name, node string, isTaken map[string]bool) string {
	return settings.UnusedName(cmp.Or(strings.TrimRight(settings.NormalizeName(node+"-"+name), "-"), "stack"), isTaken)
}

// checkSharedProjects removes the stacks whose second name hides that their node already has their Compose project.
// Both would use the same volumes and container names.
func checkSharedProjects(b *manifest.Bundle) (problems []manifest.Problem) {
	members := map[[2]string][]string{} // by node and project
	for i := range b.Stacks {
		if s := &b.Stacks[i]; s.Machine() != "" {
			key := [2]string{s.Node, s.ProjectName()}
			members[key] = append(members[key], s.Name)
		}
	}
	b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(s manifest.Stack) bool {
		same := members[[2]string{s.Node, s.Project}]
		other := slices.IndexFunc(same, func(name string) bool { return name != s.Name })
		if other >= 0 {
			problems = append(problems, problemAt(manifest.Error, "stack-name-twice", s.Name, s.Origin("node"),
				"stack %s is also the Compose project %s on node %s, so both would use the same volumes; to run this one "+
					"beside it, declare it with its name and path under stacks:", same[other], s.Project, s.Node))
		}
		return other >= 0
	})
	return problems
}
