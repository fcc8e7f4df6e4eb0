// Package adopt moves running Docker Compose projects into gitopsd stacks on the same machine.
//
// Everything that can fail early happens while Docker still serves: the stacks are accepted but kept
// stopped, and values and images are imported. The cutover then stops Docker's containers, copies
// their data and starts the stacks. A journal lets the cutover be undone, even after this process was
// killed or has succeeded. What the stacks have written by then is copied back, and no data is deleted.
//
// An [Ejection] returns any Compose stack to Docker: Compose creates new containers, and gets a copy of the data.
package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Options configure an adoption.
type Options struct {
	Projects   []string
	All        bool   // every running project that a source has a stack for
	Stack      string // of a single project; defaults to the one with its directory or name
	Source     string // defaults to the source that has the stack
	DockerHost string
	Force      bool // accept differences between the projects and the commit
	Copy       bool // copy relative data paths, instead of using them in place

	Client  *api.Client
	Actor   string
	Timeout time.Duration // of each wait for the daemon
	// Survey renders the files of a project as a stack, with the env files that Git does not have.
	Survey func(ctx context.Context, stack, dir string, files []string) (compose.StackSurvey, error)
	Logf   func(format string, args ...any)
}

// Adoption is one takeover. Call Preview and then Run, or call Undo.
type Adoption struct {
	Options
	docker         docker
	node, dataRoot string
	matcher        matcher
	host           *host
	moves          []*move
}

// move is the part of an adoption that concerns one project.
type move struct {
	name, stack, source string

	project *project
	local   compose.StackSurvey
	values  []manifest.VariableSet // to store
	ignored []string               // see [project.ignored]
	voided  []string               // see [host.voidedRules]
	preview Preview
	layout  api.Layout
	plan    *plan
}

// New checks that the daemon runs on this machine.
func New(ctx context.Context, o Options) (*Adoption, error) {
	switch {
	case o.All == (len(o.Projects) > 0):
		return nil, errors.New("name the projects to adopt, or pass --all")
	case o.Stack != "" && len(o.Projects) != 1:
		return nil, errors.New("--stack applies to a single project; give the stacks their projects' names in gitops.yaml")
	}
	o.Projects = slices.Compact(slices.Sorted(slices.Values(o.Projects)))
	for _, project := range o.Projects {
		stack := cmp.Or(o.Stack, project)
		if err := (api.Operation{Kind: api.Stop.Kind, ID: "check", Stack: stack}).Check(); err != nil {
			return nil, fmt.Errorf("invalid project or stack name %q; use a name from `docker compose ls`", stack)
		}
	}
	a, probe := &Adoption{Options: o, docker: docker{host: o.DockerHost}}, &move{}
	if err := a.loadLayout(ctx, probe); err != nil {
		return nil, err
	}
	if !probe.layout.IsThisMachine() {
		return nil, errors.New("the daemon runs on another machine; run this command on the node that runs the project")
	}
	a.node, a.dataRoot = probe.layout.Node, probe.layout.DataRoot
	a.matcher = matcher{node: probe.layout.NodeName, stacks: probe.layout.Stacks}
	return a, nil
}

func (a *Adoption) loadLayout(ctx context.Context, m *move) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	layout, err := api.GetLayout.Call(ctx, a.Client, api.StackQuery{Stack: m.stack})
	if err == nil {
		m.layout = layout
	}
	return err
}

// loadProjects takes the projects from the latest snapshot of Docker.
func (a *Adoption) loadProjects() (err error) {
	for _, m := range a.moves {
		if m.project, err = a.host.project(m.name, a.projects()); err != nil {
			return err
		}
		m.project.values, m.project.ignored = m.values, m.ignored
	}
	return nil
}

func (a *Adoption) projects() (names []string) {
	for _, m := range a.moves {
		names = append(names, m.name)
	}
	return names
}

func (a *Adoption) stacks() (names []string) {
	for _, m := range a.moves {
		names = append(names, m.stack)
	}
	return names
}

func (a *Adoption) operate(ctx context.Context, op api.Operation) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	op.ID, op.Actor = api.NewRequestID(), a.Actor
	_, err := a.Client.Operate(ctx, op)
	return err
}

// hold stops stacks, also those that do not exist yet.
func (a *Adoption) hold(ctx context.Context, stacks []string, reason string) error {
	for _, stack := range stacks {
		op := api.Operation{Kind: api.Stop.Kind, Stack: stack, Force: true, Reason: reason}
		if err := a.operate(ctx, op); err != nil {
			return err
		}
	}
	return nil
}

// accept fails on any difference, unless it is forced.
func (a *Adoption) accept(summary string, differences []string) error {
	if len(differences) > 0 && !a.Force {
		return fmt.Errorf("%s; fix this, or accept it with --force:\n  %s", summary, strings.Join(differences, "\n  "))
	}
	for _, difference := range differences {
		a.Logf("warning: %s", difference)
	}
	return nil
}

// Run performs the previewed adoption. If it fails, all projects run in Docker again, with the newest data.
func (a *Adoption) Run(ctx context.Context) error {
	unlock, err := lockDir(a.journalDir())
	if err != nil {
		return err
	}
	defer unlock()
	j, err := a.prepare(ctx)
	if err == nil {
		err = a.checkNoJournal()
	}
	if err == nil {
		j.Time = time.Now()
		j.RecordsStart = true
		err = a.writeJournal(j, unfinishedSuffix)
	}
	if err != nil {
		return fmt.Errorf("%w\nDocker's %s not stopped", err, a.wording("project was", "projects were"))
	}
	return a.cutOver(ctx, j)
}

func (a *Adoption) wording(one, several string) string {
	if len(a.moves) == 1 {
		return one
	}
	return several
}
