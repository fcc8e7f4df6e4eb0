package onboard

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file proposes nodes: for a repository of several machines. A wrong guess only makes stacks wait for a node that
// does not join.

// assignment puts a proposed stack on a node.
type assignment struct {
	entry int
	node  string
	// files replace the entry, which is then a variant or an overlay for this machine.
	files []string
	// pattern is set if the stack is in the machine's directory.
	pattern string
	// project and profiles are set if another tool has deployed it.
	project  string
	profiles []string
}

// machines works out the assignments of one repository.
type machines struct {
	base        string // the source's path
	entries     []compose.ProposedStack
	known       []string // names of nodes
	assignments []assignment
	problems    []manifest.Problem
}

// proposeNodes returns the text of nodes:, and the entries that remain under stacks:. The text is empty for a single
// machine, unless the user has named it.
func (r *Result) proposeNodes(o compose.Options, entries []compose.ProposedStack) ([]compose.ProposedStack, string, error) {
	deployments, problems, err := findDeployments(o)
	if err != nil {
		return nil, "", err
	}
	m := machines{base: o.Path, entries: slices.Clone(entries), known: slices.Clone(r.Nodes), problems: slices.Clone(problems)}
	for _, d := range deployments {
		for _, found := range m.expand(d) {
			m.assignDeployment(found)
		}
	}
	m.keepProjects()
	isSingle := len(m.nodes()) < 2 && len(r.Nodes) == 0
	for _, a := range m.assignments {
		if a.files != nil && (isSingle || a.node == "") { // it gets no second name
			problems = append(problems, m.lostProject(a))
			m.problems = append(m.problems, m.lostProject(a))
		}
	}
	m.assignments = slices.DeleteFunc(m.assignments, func(a assignment) bool { return a.node == "" })
	if len(m.assignments) == 0 {
		m.assignDirectories()
	}
	m.assignHostFiles()
	if len(m.nodes()) < 2 && len(r.Nodes) == 0 {
		r.Problems = problems
		return m.entries, "", nil
	}
	r.Nodes = m.nodes()
	text := m.text()
	r.Problems = m.problems
	return m.entries, text, nil
}

func (m *machines) nodes() (names []string) {
	for _, a := range m.assignments {
		if a.node != "" {
			names = append(names, a.node)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (m *machines) add(a assignment) {
	isSame := func(o assignment) bool { return o.entry == a.entry && o.node == a.node && o.project == a.project }
	if !slices.ContainsFunc(m.assignments, isSame) {
		m.assignments = append(m.assignments, a)
	}
}

func unassigned(file, format string, args ...any) manifest.Problem {
	return manifest.Problem{
		Severity: manifest.Warn, Rule: "init-unassigned", File: file, Message: oneLine(fmt.Sprintf(format, args...)),
	}
}

// assignDeployment finds the entry that has a deployment's last file, or else the first one of its directory.
func (m *machines) assignDeployment(d deployment) {
	isAt := func(own, theirs string) bool {
		own = path.Join(m.base, own)
		return own == theirs || path.IsAbs(theirs) && strings.HasSuffix(theirs, "/"+own)
	}
	at := slices.IndexFunc(m.entries, func(e compose.ProposedStack) bool {
		if len(d.files) == 0 {
			return d.dir != "" && e.Disabled == "" && isAt(e.Path, path.Clean(d.dir))
		}
		last := path.Join(d.dir, d.files[len(d.files)-1])
		return slices.ContainsFunc(e.AllFiles, func(file string) bool { return isAt(path.Join(e.Path, file), last) })
	})
	if at < 0 && len(d.files) == 0 && d.dir == "" { // its own repository or directory is named after it
		at = slices.IndexFunc(m.entries, func(e compose.ProposedStack) bool { return e.Disabled == "" && e.Project == d.name })
	}
	if at < 0 && d.node == "" {
		return
	}
	if at < 0 {
		m.problems = append(m.problems, unassigned(d.origin,
			"stack %.80q of node %.80q matches no Compose file here; if it has one, list it under nodes:", d.name, d.node))
		return
	}
	e := m.entries[at]
	a := assignment{entry: at, node: d.node, pattern: d.pattern, project: projectOf(d.name), profiles: d.profiles}
	for _, file := range d.files {
		relative, _ := filepath.Rel(path.Dir(path.Join("/", d.dir, d.files[len(d.files)-1])), path.Join("/", d.dir, file))
		a.files = append(a.files, path.Join(path.Dir(e.AllFiles[len(e.AllFiles)-1]), filepath.ToSlash(relative)))
	}
	if e.Disabled == "" && slices.Equal(a.files, e.AllFiles) {
		a.files = nil
	}
	m.add(a)
}

var (
	// machineParent matches the directory above those of the machines. Servers and nodes may also be programs.
	machineParent = regexp.MustCompile(`(?i)^(?:.*/)?(?:(?:hosts|machines)/[^/]+|(?:servers|nodes)/[^/]+/)`)
	// notAMachine matches the names of environments, flavors and shared directories.
	notAMachine = regexp.MustCompile(`(?i)^(_.*|all|apps?|archived?|backups?|base|ci|common|defaults?|demos?|deprecated|` +
		`dev|development|docs|examples?|global|local|old|override|prod|production|qa|samples?|services|shared|stacks|` +
		`stage|staging|templates?|test|testing|tests|uat|unused|v\d+|arm|arm64|amd64|cpu|gpu|cuda|nvidia|rocm|` +
		`mariadb|mysql|postgres|postgresql|sqlite)$`)
)

// assignDirectories assigns the stacks below the directory of a machine.
func (m *machines) assignDirectories() {
	parents := m.parentsWithRepeats()
	for i, e := range m.entries {
		dir := m.machineDirectory(e.Path, parents)
		if dir == "" || e.Disabled != "" {
			continue
		}
		pattern := globPattern.ReplaceAllString(dir, `\$0`)
		if dir != e.Path {
			pattern += "/*"
		}
		m.add(assignment{entry: i, node: path.Base(dir), pattern: pattern})
	}
}

// machineDirectory returns the directory of the machine that a stack's directory belongs to, or "".
func (m *machines) machineDirectory(stackDir string, parents map[string]bool) string {
	named := strings.TrimSuffix(machineParent.FindString(stackDir), "/")
	dir := ""
	for name := range strings.SplitSeq(stackDir, "/") {
		dir = path.Join(dir, name)
		isGuessed := len(m.known) == 0 && (dir == named || named == "" && parents[path.Dir(dir)] && dir != stackDir)
		if slices.Contains(m.known, name) || isGuessed && !notAMachine.MatchString(name) {
			return dir
		}
	}
	return ""
}

// parentsWithRepeats returns the directories in which two subdirectories have a stack of the same name, as machines do.
func (m *machines) parentsWithRepeats() map[string]bool {
	parents, firstDirs := map[string]bool{}, map[[2]string]string{}
	for _, e := range m.entries {
		dir := path.Dir(e.Path)
		if e.Disabled != "" || dir == "." || notAMachine.MatchString(path.Base(dir)) || notAMachine.MatchString(path.Base(e.Path)) {
			continue
		}
		key := [2]string{path.Dir(dir), path.Base(e.Path)}
		if first, isSeen := firstDirs[key]; isSeen && first != dir {
			parents[key[0]] = true
		}
		firstDirs[key] = dir
	}
	return parents
}

var hostFile = regexp.MustCompile(`^(?:docker-)?compose[._-](.+)\.ya?ml$`)

// suffixOf returns HOST of an entry whose last file is docker-compose.HOST.yml, or "".
func suffixOf(e compose.ProposedStack) string {
	if match := hostFile.FindStringSubmatch(path.Base(e.AllFiles[len(e.AllFiles)-1])); match != nil {
		return match[1]
	}
	return ""
}

// assignHostFiles assigns the files that are named after a machine. Its name is known, or the directory has only such
// files, which share services.
func (m *machines) assignHostFiles() {
	known := slices.Concat(m.known, m.nodes())
	hasVariant, hasOther := map[string]bool{}, map[string]bool{} // by directory
	for _, e := range m.entries {
		hasVariant[e.Path] = hasVariant[e.Path] || e.IsVariant
		hasOther[e.Path] = hasOther[e.Path] || suffixOf(e) == "" || notAMachine.MatchString(suffixOf(e))
	}
	for i, e := range m.entries {
		isAssigned := slices.ContainsFunc(m.assignments, func(a assignment) bool { return a.entry == i })
		isGuessed := len(known) == 0 && hasVariant[e.Path] && !hasOther[e.Path]
		if node := suffixOf(e); !isAssigned && (isGuessed || slices.Contains(known, node)) && (e.Disabled == "" || e.IsVariant) {
			m.add(assignment{entry: i, node: node, files: e.AllFiles})
		}
	}
}

// isAssigned reports whether a node runs an entry: with files of its own, or as it is.
func (m *machines) isAssigned(entry int, hasFiles bool) bool {
	return slices.ContainsFunc(m.assignments, func(a assignment) bool { return a.entry == entry && (a.files != nil) == hasFiles })
}

// isKept reports whether an entry stays under stacks:.
func (m *machines) isKept(entry int) bool {
	return m.isAssigned(entry, false) || !m.isAssigned(entry, true)
}

// isRenamed reports whether a discovered stack has lost its name to another one.
func isRenamed(e compose.ProposedStack) bool { return e.UniqueName != e.Project && len(e.Files) == 0 }

// block collects the items of nodes:.
type block struct {
	*machines
	items    map[string][]string // by node
	isTaken  map[string]bool     // the names of stacks
	isListed map[int]bool        // by entry
	added    []compose.ProposedStack
}

// text returns the block. It moves the second names and the files of machines from the entries to the block.
func (m *machines) text() string {
	if len(m.assignments) == 0 {
		return ""
	}
	b := block{machines: m, items: map[string][]string{}, isTaken: map[string]bool{}, isListed: map[int]bool{}}
	for i, e := range m.entries {
		getsSecondName := isRenamed(e) && m.isAssigned(i, false)
		b.isTaken[e.UniqueName] = m.isKept(i) && !getsSecondName
	}
	for _, a := range m.assignments {
		if a.pattern != "" && !slices.Contains(b.items[a.node], yamlList(a.pattern)) {
			b.items[a.node] = append(b.items[a.node], yamlList(a.pattern))
		}
		if item := b.itemOf(a); item != "" {
			b.items[a.node] = append(b.items[a.node], item)
		}
	}
	var kept []compose.ProposedStack
	for i, e := range m.entries {
		if m.isKept(i) {
			kept = append(kept, e)
		}
	}
	m.entries = slices.Concat(kept, b.added)
	return nodesText(b.items)
}

// itemOf returns the item for an assignment, or "" if its pattern is enough.
func (b *block) itemOf(a assignment) string {
	if a.files != nil {
		return b.itemWithFiles(a, a.files)
	}
	e := &b.entries[a.entry]
	wasListed := b.isListed[a.entry]
	b.isListed[a.entry] = true
	switch {
	case wasListed && len(e.Files) > 0:
		return b.itemWithFiles(a, e.Files)
	case wasListed || isRenamed(*e):
		if isRenamed(*e) {
			e.Name = ""
		}
		return fmt.Sprintf("{path: %s, name: %s}", yamlList(e.Path), yamlList(render.SecondName(e.Project, a.node, b.isTaken)))
	case a.pattern != "":
		return ""
	case len(e.Files) > 0:
		return fmt.Sprintf("{name: %s}", yamlList(e.UniqueName))
	}
	return yamlList(globPattern.ReplaceAllString(e.Path, `\$0`))
}

// itemWithFiles keeps the directory's project, unless the node has another stack there. Each then needs its own.
func (b *block) itemWithFiles(a assignment, files []string) string {
	e := b.entries[a.entry]
	hasNeighbor := slices.ContainsFunc(b.assignments, func(o assignment) bool {
		isReplacedBase := o.pattern != "" && len(b.entries[o.entry].Files) == 0
		return o.entry != a.entry && o.node == a.node && b.entries[o.entry].Path == e.Path && !isReplacedBase
	})
	own := compose.ProposedStack{EnvFiles: e.EnvFiles, Profiles: a.profiles}
	if a.project != "" && (hasNeighbor || !b.nameDirectory(e.Path, a.project)) {
		b.problems = append(b.problems, b.lostProject(a))
	}
	if hasNeighbor {
		own.Name = render.SecondName(e.Project, a.node, b.isTaken)
		own.Path = e.Path
		own.Files = files
		b.added = append(b.added, own)
		return fmt.Sprintf("{name: %s}", yamlList(own.Name))
	}
	ofDirectory := strings.TrimPrefix(path.Base(e.Path), ".")
	own.Name = render.SecondName(cmp.Or(a.project, ofDirectory), a.node, b.isTaken)
	if len(e.EnvFiles)+len(own.Profiles) > 0 {
		b.added = append(b.added, own)
	}
	return fmt.Sprintf("{path: %s, name: %s, files: [%s]}", yamlList(e.Path), yamlList(own.Name), yamlList(files...))
}

func nodesText(items map[string][]string) string {
	var b strings.Builder
	b.WriteString("\n# Each of these stacks runs on its node as under Docker. The keys must be the names of the nodes,\n" +
		"# which are their host names unless you set --name. A stack whose name repeats has a second one.\nnodes:\n")
	for _, node := range slices.Sorted(maps.Keys(items)) {
		fmt.Fprintf(&b, "  %s:\n    stacks:\n", yamlList(node))
		for _, item := range items[node] {
			fmt.Fprintf(&b, "      - %s\n", item)
		}
	}
	return b.String()
}

// findUnassigned warns about the stacks that a proposed block leaves out, and about named nodes without stacks.
func findUnassigned(stacks []compose.StackSurvey, named []string) (problems []manifest.Problem) {
	var dirs []string
	hasStacks := map[string]bool{}
	for i := range stacks {
		if hasStacks[stacks[i].Node] = true; stacks[i].Node == "" {
			dirs = append(dirs, stacks[i].Dir)
		}
	}
	for _, node := range named {
		if !hasStacks[node] {
			problems = append(problems, unassigned(settingsFile, "no directory or file is named after node %.80q", node))
		}
	}
	if len(dirs) > 0 && len(dirs) < len(stacks) {
		problems = append(problems, unassigned(settingsFile, "no machine was found for %s; list each under nodes:, "+
			"or it runs on any node with its ports open on all", state.ListSome(dirs)))
	}
	return problems
}
