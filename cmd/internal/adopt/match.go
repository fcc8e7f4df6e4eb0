package adopt

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// This file finds the stack of a project. Machines repeat the names of projects, so a name alone does not tell.

// matcher has what is known about the stacks and this machine.
type matcher struct {
	node    string // its name
	stacks  []api.StackLocation
	running []string // the names of Docker's projects
}

func projectOf(s api.StackLocation) string { return cmp.Or(s.Project, s.Name) }

// stackFor returns the stack of a project in a directory. It prefers the stacks that are listed for this node, and
// falls back on the project's name.
func (m matcher) stackFor(project, dir string) string {
	isOwn := func(s api.StackLocation) bool { return s.Node == m.node }
	hasName := func(s api.StackLocation) bool { return projectOf(s) == project }
	hasDir := func(s api.StackLocation) bool { return strings.HasSuffix(filepath.ToSlash(dir), "/"+s.Dir) }
	isFree := func(s api.StackLocation) bool { return !slices.Contains(m.running, projectOf(s)) }
	isNamesakeElsewhere := slices.ContainsFunc(m.stacks, func(s api.StackLocation) bool { return s.Name == project && !hasDir(s) })
	for _, matches := range []func(api.StackLocation) bool{
		func(s api.StackLocation) bool { return isOwn(s) && hasDir(s) && hasName(s) },
		func(s api.StackLocation) bool { return isOwn(s) && hasDir(s) && isFree(s) },
		func(s api.StackLocation) bool { return isOwn(s) && hasName(s) },
		func(s api.StackLocation) bool { return s.Node == "" && hasDir(s) && isFree(s) && isNamesakeElsewhere },
	} {
		if at := slices.IndexFunc(m.stacks, matches); at >= 0 && !slices.ContainsFunc(m.stacks[at+1:], matches) {
			return m.stacks[at].Name
		}
	}
	return project
}

// checkNode returns an error of kind NotFound if a stack is listed for another node.
func (m matcher) checkNode(stack string) error {
	at := slices.IndexFunc(m.stacks, func(s api.StackLocation) bool { return s.Name == stack })
	if at < 0 || m.stacks[at].Node == "" || m.stacks[at].Node == m.node {
		return nil
	}
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("stack %s is listed for node %s, and this is node %s; "+
		"list the project's directory for this node in gitops.yaml", stack, m.stacks[at].Node, m.node)}
}

// add records a stack of a revision that is not accepted yet.
func (m *matcher) add(planned api.StackLocation) {
	if !slices.ContainsFunc(m.stacks, func(s api.StackLocation) bool { return s.Name == planned.Name }) {
		m.stacks = append(m.stacks, planned)
	}
}
