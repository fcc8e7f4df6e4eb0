package adopt

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Preview describes what Run will do with one project. It holds no values.
type Preview struct {
	Project    string   `json:"project"`
	Stack      string   `json:"stack"`
	Source     string   `json:"source"`
	Approve    string   `json:"approve,omitempty"` // the source's first commit
	Hold       []string `json:"hold,omitempty"`    // the other stacks of that commit, which stay stopped
	Containers []string `json:"containers"`
	Images     []string `json:"images"`
	Data       []Data   `json:"data,omitempty"`
	Sealed     []string `json:"sealed,omitempty"` // names of variables
	Plain      []string `json:"plain,omitempty"`

	Ports   []string `json:"ports,omitempty"`
	Release []string `json:"release,omitempty"` // Docker's networks whose subnet the stack takes over
	CutOff  []string `json:"cutOff,omitempty"`  // containers that stay in Docker and lose their connection
	// StaleRules are the firewall rules that would no longer protect Ports.
	StaleRules []string `json:"staleRules,omitempty"`

	Leftovers []Leftover `json:"leftovers,omitempty"`
	// Denied has what policy is known to deny in the stack. Run fails on that.
	Denied []string `json:"denied,omitempty"`
	// Risks describes the data, service and protection that would be lost. Run fails on them without [Options.Force].
	Risks []string `json:"risks,omitempty"`
}

// The values of [Data.Action].
const (
	Copy    = "copy"
	InPlace = "in-place"
	FromGit = "git"
)

// Data is a volume or path that the project mounts.
type Data struct {
	Name string `json:"name"`
	// Kind is volume, path (in the project directory) or external.
	Kind string `json:"kind"`
	// Action is empty if the project's files do not render here.
	Action      string `json:"action,omitempty"`
	Bytes       int64  `json:"bytes,omitempty"` // of a copy
	Destination string `json:"destination,omitempty"`
	// Reason says why a relative path is copied, and not used in place.
	Reason string `json:"reason,omitempty"`
	// Ignored names the files of a mount from Git that are copied, because Git ignores them.
	Ignored []string `json:"ignored,omitempty"`
}

// Preview inspects the projects and their sources, and changes nothing. It also returns the running
// projects that [Options.All] leaves out, because no source has their stack.
func (a *Adoption) Preview(ctx context.Context) (previews []Preview, skipped []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	if a.checkNoJournal() != nil {
		if unlock, err := lockDir(a.journalDir()); err == nil { // otherwise that adoption is still running
			_ = a.finishInterrupted(ctx) // the journal stays after a failure, and is reported next
			unlock()
		}
	}
	if err := a.checkNoJournal(); err != nil {
		return nil, nil, err
	}
	if a.host, err = a.docker.snapshot(ctx); err != nil {
		return nil, nil, err
	}
	if skipped, err = a.selectProjects(ctx); err != nil {
		return nil, nil, err
	}
	if err := a.loadProjects(); err != nil {
		return nil, nil, err
	}
	for _, m := range a.moves {
		if err := a.loadLayout(ctx, m); err != nil {
			return nil, nil, err
		}
		if m.local, err = a.Survey(ctx, m.stack, m.project.dir, m.project.files); err != nil {
			return nil, nil, fmt.Errorf("read the files of project %s: %w", m.name, err)
		}
		if err := m.findIgnored(ctx); err != nil {
			return nil, nil, err
		}
	}
	a.describeNetworks(readFilterRules(ctx))
	for _, m := range a.moves {
		if err := a.describe(ctx, m); err != nil {
			return nil, nil, err
		}
		a.describeRisks(ctx, m)
		previews = append(previews, m.preview)
	}
	return previews, skipped, nil
}

func (a *Adoption) describe(ctx context.Context, m *move) error {
	p, images := &m.preview, map[string]bool{}
	p.Project, p.Stack, p.Source, p.CutOff = m.name, m.stack, m.source, a.host.cutOff(m.project)
	for _, c := range m.project.containers {
		p.Containers, images[c.Config.Image] = append(p.Containers, c.name()), true
	}
	p.Images = state.Keys(images)
	hostPaths := a.describeData(ctx, m)
	files, err := m.filesToStore()
	if err != nil {
		return err
	}
	m.values = slices.Concat(m.local.Local, files)
	for name, entries := range map[string][]string{
		compose.HostPathsVariable: hostPaths, compose.SubnetsVariable: a.externalSubnets(m),
	} {
		if i := slices.IndexFunc(entries, func(e string) bool { return strings.Contains(e, ",") }); i >= 0 {
			return fmt.Errorf("project %s: cannot store %q, which has a comma; use an absolute path", m.name, entries[i])
		}
		endsEarlierUse := name == compose.HostPathsVariable && a.Copy // of an adoption that was undone
		if len(entries) > 0 || endsEarlierUse {
			variable := manifest.Variable{Name: name, Value: strings.Join(entries, ","), Plain: true}
			m.values = append(m.values, manifest.VariableSet{Variables: []manifest.Variable{variable}})
		}
	}
	for _, set := range m.values {
		for _, v := range set.Variables {
			if v.Normalized().Plain && !set.Mounted {
				p.Plain = append(p.Plain, v.Name)
			} else {
				p.Sealed = append(p.Sealed, v.Name)
			}
		}
	}
	p.Plain = slices.Clone(p.Plain)
	slices.Sort(p.Plain)
	return nil
}

// describeNetworks uses the projects' own files. The cutover checks the commit.
func (a *Adoption) describeNetworks(rules string) {
	var released []string
	for _, m := range a.moves {
		for _, entry := range a.externalSubnets(m) {
			name, _, _ := strings.Cut(entry, "=")
			m.preview.Release = append(m.preview.Release, name)
		}
		for _, n := range cmp.Or(m.local.Stack, &manifest.Stack{}).Networks {
			name := cmp.Or(a.host.networks[n.Name].Name, m.name+"_"+n.Key)
			if n.Subnet+n.Subnet6 != "" && a.host.networks[name].Driver == "bridge" {
				m.preview.Release = append(m.preview.Release, name)
			}
		}
		released = append(released, m.preview.Release...)
	}
	stale := a.host.staleRules(rules, released)
	for _, m := range a.moves {
		for _, c := range m.project.containers {
			m.preview.Ports = append(m.preview.Ports, c.ports()...)
		}
		m.voided = a.host.voidedRules(stale, m.project)
		if len(m.preview.Ports) > 0 {
			m.preview.StaleRules = stale
		}
	}
}

// selectProjects finds the source of each project's stack.
func (a *Adoption) selectProjects(ctx context.Context) (skipped []string, err error) {
	status, err := a.Client.Status(ctx, "")
	if err != nil {
		return nil, err
	}
	names, offers := a.Projects, &offers{Adoption: a, status: status}
	a.matcher.running = a.host.runningProjects()
	if a.All {
		names = a.matcher.running
	}
	for _, name := range names {
		project, err := a.host.project(name, nil)
		if err != nil {
			return nil, err
		}
		m := &move{name: name, project: project}
		switch err := offers.findStack(ctx, m); {
		case err == nil:
			m.preview.Denied = offers.denials(m.stack)
			a.moves = append(a.moves, m)
		case a.All && api.KindOf(err) == api.NotFound:
			skipped = append(skipped, name)
		default:
			return nil, err
		}
	}
	if len(a.moves) == 0 {
		return nil, fmt.Errorf("no source has a stack for any of Docker's %s; compare `docker compose ls` with "+
			"`gitopsctl plan`", state.Count(len(names), "running project"))
	}
	offers.approveFirstCommits()
	return skipped, nil
}

// offers knows the stacks that the newest revision of each source would add.
type offers struct {
	*Adoption
	status   api.Status
	added    map[string]map[string]bool // by source; nil until needed
	first    map[string]string          // commit by source, if none is accepted
	findings []manifest.Problem         // of those revisions
}

func (o *offers) load(ctx context.Context) error {
	o.added, o.first = map[string]map[string]bool{}, map[string]string{}
	for _, s := range o.status.Sources {
		if s.Policy || strings.Contains(s.Name, "#") || (o.Source != "" && s.Name != o.Source) {
			continue
		}
		planned, err := o.Client.PlanRevision(ctx, s.Name, "")
		if err != nil && o.All && s.Accepted.Commit != "" {
			o.Logf("warning: source %s offers only its accepted stacks: %v", s.Name, err)
			continue
		} else if err != nil {
			return fmt.Errorf("%w; fix source %s, or name another with --source", err, s.Name)
		}
		o.findings = append(o.findings, planned.Findings...)
		for _, location := range planned.Listed {
			o.matcher.add(location)
		}
		o.added[s.Name] = map[string]bool{}
		for _, step := range planned.Steps {
			isKnown := func(s status.StackStatus) bool { return s.Name == step.Stack }
			if step.Stack != "" && !slices.ContainsFunc(o.status.Stacks, isKnown) {
				o.added[s.Name][step.Stack] = true
			}
		}
		if s.Accepted.Commit == "" {
			o.first[s.Name] = planned.Revision.Commit
		}
	}
	return nil
}

// findStack sets the stack of a project and its source. It plans the sources only if no accepted stack fits.
func (o *offers) findStack(ctx context.Context, m *move) error {
	m.stack = cmp.Or(o.Stack, o.matcher.stackFor(m.name, m.project.dir))
	isAccepted := slices.ContainsFunc(o.status.Stacks, func(s status.StackStatus) bool { return s.Name == m.stack })
	if fits := isAccepted && o.matcher.checkNode(m.stack) == nil; !fits && o.added == nil {
		if err := o.load(ctx); err != nil {
			return err
		}
		m.stack = cmp.Or(o.Stack, o.matcher.stackFor(m.name, m.project.dir))
	}
	if err := o.matcher.checkNode(m.stack); err != nil {
		return err
	}
	if at := slices.IndexFunc(o.moves, func(other *move) bool { return other.stack == m.stack }); at >= 0 {
		return fmt.Errorf("projects %s and %s both match stack %s; adopt only one of them", o.moves[at].name, m.name, m.stack)
	}
	return o.findSource(m)
}

func (o *offers) denials(stack string) (texts []string) {
	problems := o.findings
	if i := slices.IndexFunc(o.status.Stacks, func(s status.StackStatus) bool { return s.Name == stack }); i >= 0 {
		problems = o.status.Stacks[i].Problems
	}
	for _, p := range problems {
		if p.Stack == stack && isDenial(p) {
			texts = append(texts, p.String())
		}
	}
	return texts
}

func (o *offers) findSource(m *move) error {
	for _, stack := range o.status.Stacks {
		if stack.Name == m.stack {
			m.source = stack.Source
			return checkStopped(stack)
		}
	}
	sources := state.Keys(o.added)
	having := slices.DeleteFunc(slices.Clone(sources), func(s string) bool { return !o.added[s][m.stack] })
	switch {
	case len(having) == 1:
		m.source = having[0]
		return nil
	case len(having) > 1:
		return fmt.Errorf("sources %s have a stack %s; name one with --source", strings.Join(having, " and "), m.stack)
	case len(sources) == 0:
		return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("cannot tell which source has stack %s; add its "+
			"repository with `gitopsctl source add` (without --yes), and name it with --source", m.stack)}
	}
	return &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("source %s has no stack %s; see `gitopsctl plan`, "+
		"and name the stack with --stack", strings.Join(sources, " or "), m.stack)}
}

// approveFirstCommits has the first project of each new source approve it, and hold its other stacks.
func (o *offers) approveFirstCommits() {
	for _, m := range o.moves {
		delete(o.added[m.source], m.stack)
	}
	for _, m := range o.moves {
		if commit := o.first[m.source]; commit != "" {
			m.preview.Approve, m.preview.Hold = commit, state.Keys(o.added[m.source])
			delete(o.first, m.source)
		}
	}
}

func checkStopped(stack status.StackStatus) error {
	for _, service := range stack.Services {
		if slices.ContainsFunc(service.Tasks, func(t status.TaskStatus) bool { return !t.Over() }) {
			return fmt.Errorf("stack %s already runs under gitopsd; run `gitopsctl stop %[1]s` first", stack.Name)
		}
	}
	return nil
}
