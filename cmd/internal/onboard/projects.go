package onboard

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the projects and profiles that another tool has given to stacks. Volumes are named after the project.

var notInProject = regexp.MustCompile(`^[_-]+|[^a-z0-9_-]`)

// projectOf normalizes a name as Docker Compose does.
func projectOf(name string) string { return notInProject.ReplaceAllString(strings.ToLower(name), "") }

// expand returns a deployment for each stack that one stands for. Of the environments, only production counts.
func (m *machines) expand(d deployment) (all []deployment) {
	if d.isEnvironment && !slices.Contains(m.known, d.node) {
		if !strings.HasPrefix(strings.ToLower(d.node), "prod") {
			return nil
		}
		d.node = ""
	}
	if !d.discovers {
		return []deployment{d}
	}
	top := path.Join("/", d.dir)
	for _, e := range m.entries {
		dir := path.Join(m.base, e.Path)
		below, isInside := strings.CutPrefix(path.Join("/", dir)+"/", strings.TrimSuffix(top, "/")+"/")
		isTooDeep := d.depth > 0 && strings.Count(below, "/") > d.depth
		if !isInside || isTooDeep || e.Disabled != "" || len(e.Files) > 0 {
			continue
		}
		found := deployment{name: path.Base(dir), node: d.node, dir: dir, profiles: d.profiles, origin: d.origin}
		if parent, isBelow := strings.CutSuffix(e.Path+"/", "/"+below); isBelow && below != "" && d.depth == 0 {
			found.pattern = globPattern.ReplaceAllString(parent, `\$0`) + "/*"
		}
		all = append(all, found)
	}
	return all
}

// keepProjects gives an entry of its own to each assignment that differs from its entry. If its name is taken, it gets
// its files instead, and so a second name under nodes:.
func (m *machines) keepProjects() {
	isReplaced := map[int]bool{}
	original := m.entries
	for i, a := range m.assignments {
		e := m.entries[a.entry]
		project := cmp.Or(a.project, e.Project)
		if project == e.Project && len(a.profiles) == 0 && a.files == nil {
			continue
		}
		files := a.files
		if files == nil {
			files = e.AllFiles
		}
		isPart := func(o compose.ProposedStack) bool {
			return o.Path == e.Path && slices.Contains(files, o.AllFiles[len(o.AllFiles)-1])
		}
		if m.isNameTaken(project, i, isPart) {
			m.assignments[i].files = files
			continue
		}
		for k := range original {
			isReplaced[k] = isReplaced[k] || isPart(original[k])
		}
		own := compose.ProposedStack{
			Name: project, Project: project, UniqueName: project, Path: e.Path, Files: files, AllFiles: files,
			EnvFiles: e.EnvFiles, Profiles: a.profiles,
		}
		m.assignments[i] = assignment{entry: len(m.entries), node: a.node, project: project}
		m.entries = append(m.entries, own)
	}
	for k := range slices.Backward(original) {
		if isReplaced[k] && !m.isAssigned(k, true) && !m.isAssigned(k, false) {
			m.removeEntry(k)
		}
	}
}

// isNameTaken reports whether another assignment, or an enabled entry that stays, needs a name.
func (m *machines) isNameTaken(name string, own int, isReplaced func(compose.ProposedStack) bool) bool {
	for i, a := range m.assignments {
		if i != own && a.project == name {
			return true
		}
	}
	return slices.ContainsFunc(m.entries, func(e compose.ProposedStack) bool {
		return e.UniqueName == name && e.Disabled == "" && !isReplaced(e)
	})
}

func (m *machines) removeEntry(at int) {
	m.entries = slices.Delete(slices.Clone(m.entries), at, at+1)
	for i := range m.assignments {
		if m.assignments[i].entry > at {
			m.assignments[i].entry--
		}
	}
}

// nameDirectory reports whether the stacks with a second name in a directory get a project. It adds an entry for that if
// they all have this one.
func (b *block) nameDirectory(dir, project string) bool {
	at := slices.IndexFunc(b.entries, func(e compose.ProposedStack) bool { return e.Path == dir && len(e.Files) == 0 })
	if at < 0 {
		return project == projectOf(path.Base(dir))
	}
	isAdded := slices.ContainsFunc(b.added, func(e compose.ProposedStack) bool { return e.Path == dir && e.Name == project })
	if isAdded || b.entries[at].Project == project {
		return true
	}
	hasOther := slices.ContainsFunc(b.assignments, func(a assignment) bool { return b.entries[a.entry].Path == dir && a.project != project })
	if hasOther || b.isTaken[project] || b.isKept(at) {
		return false
	}
	b.isTaken[project] = true
	b.added = append(b.added, compose.ProposedStack{Path: dir, Name: project})
	return true
}

// lostProject warns that a stack cannot keep its project.
func (m *machines) lostProject(a assignment) manifest.Problem {
	return unassigned(settingsFile, "%s was deployed as project %.80q, but another stack has that name; check its "+
		"profiles, and set name: on its volumes to keep their data", m.entries[a.entry].Path, a.project)
}

// suggestNodes mentions --node if stacks collide on one machine, by a name or a published port.
func suggestNodes(entries []compose.ProposedStack, stacks []compose.StackSurvey) []manifest.Problem {
	collides := slices.ContainsFunc(entries, func(e compose.ProposedStack) bool { return e.Disabled == "" && isRenamed(e) })
	owners := map[manifest.Port]string{}
	for i := range stacks {
		for k := 0; stacks[i].Stack != nil && k < len(stacks[i].Stack.Services); k++ {
			for _, p := range stacks[i].Stack.Services[k].Ports {
				host := manifest.Port{HostIP: p.HostIP, Published: p.Published, Protocol: p.Proto()}
				owners[host] = cmp.Or(owners[host], stacks[i].Name)
				collides = collides || p.Published != 0 && owners[host] != stacks[i].Name
			}
		}
	}
	if !collides {
		return nil
	}
	return []manifest.Problem{unassigned(settingsFile, "some stacks have the same name or port; if they run on different "+
		"machines, delete %s and run init again with --force, and --node NAME for each machine's directory", settingsFile)}
}
