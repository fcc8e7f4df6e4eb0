// Package adopt moves a running Docker Compose project into a gitopsd stack on the same machine.
//
// Everything that can fail early happens while Docker still serves: the stack is accepted but kept
// stopped, and values and images are imported. The cutover then stops Docker's containers, copies
// their data and starts the stack. Docker's data is only read. A journal lets the cutover be undone,
// even after this process was killed.
package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Options configure an adoption.
type Options struct {
	Project    string
	Stack      string // defaults to Project
	Source     string // defaults to the stack's source, or the only one
	DockerHost string
	Force      bool // accept differences between the project and the commit

	Client  *api.Client
	Actor   string
	Timeout time.Duration // of each wait for the daemon
	// Values reads the env files of a project that Git does not have.
	Values func(ctx context.Context, dir string, files []string) ([]manifest.VariableSet, error)
	Logf   func(format string, args ...any)
}

// Adoption is one takeover. Call Preview and then Run, or call Undo.
type Adoption struct {
	Options
	docker  docker
	layout  api.Layout
	project *project
	values  []manifest.VariableSet
	preview Preview
}

// Preview describes what Run will do. It holds no values.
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
}

// Data is a volume or path that the project mounts.
type Data struct {
	Name string `json:"name"`
	// Kind is volume, path (in the project directory) or external (neither measured nor usually copied).
	Kind  string `json:"kind"`
	Bytes int64  `json:"bytes,omitempty"`
}

// New checks that the daemon runs on this machine.
func New(ctx context.Context, o Options) (*Adoption, error) {
	o.Stack = cmp.Or(o.Stack, o.Project)
	if err := (api.Operation{Kind: api.Stop.Kind, ID: "check", Stack: o.Stack}).Check(); err != nil {
		return nil, fmt.Errorf("invalid project or stack name %q; use a name from `docker compose ls`", o.Stack)
	}
	a := &Adoption{Options: o, docker: docker{o.DockerHost}}
	if err := a.loadLayout(ctx); err != nil {
		return nil, err
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil || strings.TrimSpace(string(boot)) != a.layout.Boot {
		return nil, errors.New("the daemon runs on another machine; run adopt on the node that runs the project")
	}
	return a, nil
}

func (a *Adoption) loadLayout(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	layout, err := api.GetLayout.Call(ctx, a.Client, api.StackQuery{Stack: a.Stack})
	if err == nil {
		a.layout = layout
	}
	return err
}

func (a *Adoption) operate(ctx context.Context, op api.Operation) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	op.ID, op.Actor = api.NewRequestID(), a.Actor
	_, err := a.Client.Operate(ctx, op)
	return err
}

// Preview inspects the project and the source. It changes nothing.
func (a *Adoption) Preview(ctx context.Context) (_ Preview, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	if err := a.checkNoJournal(); err != nil {
		return Preview{}, err
	}
	if a.project, err = a.docker.project(ctx, a.Project); err != nil {
		return Preview{}, err
	}
	if err := a.inspectSource(ctx); err != nil {
		return Preview{}, err
	}
	if a.values, err = a.Values(ctx, a.project.dir, a.project.files); err != nil {
		return Preview{}, fmt.Errorf("read the variables of project %s: %w", a.Project, err)
	}
	p := &a.preview
	p.Project, p.Stack, p.Source = a.Project, a.Stack, a.Source
	for _, set := range a.values {
		for _, v := range set.Variables {
			if v.Normalized().Plain {
				p.Plain = append(p.Plain, v.Name)
			} else {
				p.Sealed = append(p.Sealed, v.Name)
			}
		}
	}
	a.project.describe(p)
	return *p, nil
}

func (p *project) describe(out *Preview) {
	images, mounts := map[string]bool{}, map[string]mount{}
	for _, c := range p.containers {
		out.Containers, images[c.Config.Image] = append(out.Containers, strings.TrimPrefix(c.Name, "/")), true
		for _, m := range c.Mounts {
			if m.Source != "" && filepath.Base(m.Source) != "docker.sock" {
				mounts[cmp.Or(m.Name, m.Source)] = m
			}
		}
	}
	out.Images = state.Keys(images)
	for _, name := range state.Keys(mounts) {
		data := Data{Name: name, Kind: "external"}
		if p.volumes[name].isDirectory() {
			data.Kind, data.Bytes = "volume", diskUsage(p.volumes[name].Mountpoint)
		} else if isWithin(name, p.dir) {
			data.Kind, data.Bytes = "path", diskUsage(name)
		}
		out.Data = append(out.Data, data)
	}
}

// inspectSource finds the stack's source, and what approving its first revision would start.
func (a *Adoption) inspectSource(ctx context.Context) error {
	status, err := a.Client.Status(ctx, "")
	if err != nil {
		return err
	}
	var deployed []string
	for _, stack := range status.Stacks {
		if deployed = append(deployed, stack.Name); stack.Name == a.Stack {
			a.Source = stack.Source
			return checkStopped(stack)
		}
	}
	sources := slices.DeleteFunc(status.Sources, func(s api.SourceStatus) bool {
		return s.Policy || (a.Source != "" && s.Name != a.Source)
	})
	if len(sources) != 1 {
		return fmt.Errorf("cannot tell which source has stack %s; add its repository with "+
			"`gitopsctl source add` (without --yes), and name it with --source", a.Stack)
	}
	a.Source = sources[0].Name
	planned, err := a.Client.PlanRevision(ctx, a.Source, "")
	if err != nil {
		return err
	}
	added := map[string]bool{}
	for _, step := range planned.Steps {
		if step.Stack != "" && !slices.Contains(deployed, step.Stack) {
			added[step.Stack] = true
		}
	}
	if !added[a.Stack] {
		return fmt.Errorf("source %s has no stack %s; see `gitopsctl plan`, and name the stack with --stack",
			a.Source, a.Stack)
	}
	if delete(added, a.Stack); sources[0].Accepted.Commit == "" {
		a.preview.Approve, a.preview.Hold = planned.Revision.Commit, state.Keys(added)
	}
	return nil
}

func checkStopped(stack reconcile.StackStatus) error {
	for _, service := range stack.Services {
		if slices.ContainsFunc(service.Tasks, func(t reconcile.TaskStatus) bool { return !t.Over() }) {
			return fmt.Errorf("stack %s already runs under gitopsd; run `gitopsctl stop %[1]s` first", stack.Name)
		}
	}
	return nil
}

// Run performs the previewed adoption. If it fails, Docker's project runs again.
func (a *Adoption) Run(ctx context.Context) error {
	unlock, err := lockDir(filepath.Dir(a.journalPath()))
	if err != nil {
		return err
	}
	defer unlock()
	p, err := a.prepare(ctx)
	if err != nil {
		return fmt.Errorf("%w\nDocker's project was not stopped", err)
	}
	return a.cutOver(ctx, p)
}
