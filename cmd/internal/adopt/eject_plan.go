package adopt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file checks and lists an ejection. It changes nothing.

// Step is one thing that an ejection does, or that Compose does not.
type Step struct {
	Stack  string `json:"stack"`
	Step   string `json:"step"`
	Object string `json:"object"`
}

// Plan fails if the ejection could not finish, as far as that shows without writing a file.
func (e *Ejection) Plan(ctx context.Context) (steps []Step, err error) {
	if err := e.checkNoJournal(); err != nil {
		return nil, err
	}
	if e.journals, err = e.findJournals(finishedSuffix); err != nil {
		return nil, err
	}
	dockerRoot, err := e.findDocker(ctx)
	if err != nil {
		return nil, err
	}
	var estimates []transfer
	var risks []string
	claimed := map[string]string{}
	for _, name := range e.Projects {
		l, err := e.loadLeaving(ctx, name)
		if err != nil {
			return nil, err
		}
		e.leaving = append(e.leaving, l)
		l.values = planValues(l, e.checkout(ctx), nil, claimed)
		risks = append(risks, e.findRisks(ctx, l)...)
		steps = append(steps, l.listSteps(e.Root)...)
		for _, d := range l.Data {
			to := filepath.Join(dockerRoot, "volumes")
			if isInCheckout(d) {
				to = filepath.Join(l.dir, d.Name)
			}
			if !slices.ContainsFunc(estimates, func(t transfer) bool { return data.IsWithin(d.Path, t.From) }) {
				estimates = append(estimates, transfer{From: d.Path, To: to})
			}
		}
	}
	for _, c := range e.host.containers {
		if c.State.Running && c.belongsTo(e.dockerProjects()...) {
			return nil, fmt.Errorf("container %s runs in Docker; stop it first", c.name())
		}
	}
	return steps, errors.Join(checkSpace(estimates), e.accept("the move would lose data or service", risks))
}

func (e *Ejection) loadDeparture(ctx context.Context, stack string) (api.Departure, error) {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	return api.GetDeparture.Call(ctx, e.Client, api.StackQuery{Stack: stack})
}

// loadLeaving reads a stack from the daemon and from the checkout, and checks that they agree.
func (e *Ejection) loadLeaving(ctx context.Context, name string) (l *leaving, err error) {
	l = &leaving{name: name}
	if l.Departure, err = e.loadDeparture(ctx, name); err != nil {
		return nil, err
	}
	opts, err := e.RenderOptions(ctx, l.Departure)
	if err != nil {
		return nil, err
	}
	opts.Revision.Commit = l.Commit
	if opts.Ignored, err = runGit(ctx, e.Root, "ls-files", "-z", "--others", "--directory"); err != nil {
		return nil, err
	}
	if l.inputs, err = render.LoadInputs(ctx, opts, name); err != nil {
		return nil, fmt.Errorf("%w; %s", err, l.checkoutAdvice())
	}
	if format := l.inputs.Stack.Format; format != "" {
		return nil, fmt.Errorf("stack %s has the format %s, which Docker Compose cannot run", name, format)
	}
	l.dir = filepath.Join(e.Root, l.inputs.Dir)
	l.project = l.inputs.Stack.ProjectName()
	for _, j := range slices.Backward(e.journals) {
		if i := slices.Index(j.Stacks, name); i >= 0 && i < len(j.Projects) {
			l.project = j.Projects[i]
		}
	}
	return l, e.checkCommit(ctx, l)
}

func (l *leaving) checkoutAdvice() string {
	return fmt.Sprintf("stack %s runs commit %.12s of source %s, so check that out; after a rollback, revert the failed "+
		"commit and push that first",
		l.name, l.Commit, l.Source)
}

// checkCommit fails if the stack's files in the checkout differ from those that run.
func (e *Ejection) checkCommit(ctx context.Context, l *leaving) error {
	paths := append([]string{l.inputs.Dir}, l.inputs.Files...)
	for _, c := range l.Layout.Containers {
		for _, m := range c.Mounts {
			if name := path.Join(l.inputs.Dir, m.Checkout); filepath.IsLocal(name) {
				paths = append(paths, name)
			}
		}
	}
	args := append([]string{"diff", "-z", "--name-only", "--end-of-options", l.Commit, "--"}, paths...)
	changed, err := runGit(ctx, e.Root, args...)
	if err != nil {
		return fmt.Errorf("%w; run `git pull`: %s", err, l.checkoutAdvice())
	}
	if len(changed) == 0 {
		return nil
	}
	return e.accept("the checkout differs from what runs", []string{state.ListSome(changed) + ": " + l.checkoutAdvice()})
}

func (e *Ejection) findRisks(ctx context.Context, l *leaving) []string {
	risks := slices.Concat(l.Risks, layerRisks(l.Layout))
	for _, other := range state.Keys(l.Shared) {
		if !slices.Contains(e.Projects, other) {
			risks = append(risks, fmt.Sprintf("stack %s shares %s with %s; eject them together", l.name, l.Shared[other], other))
		}
	}
	for _, c := range e.host.containers {
		if !c.belongsTo(l.project) {
			continue
		}
		if layer, err := e.docker.inspectLayer(ctx, c); err == nil && layer.risk() != "" { // Compose may replace it
			risks = append(risks, layer.risk())
		}
	}
	return risks
}

func (l *leaving) listSteps(root string) (steps []Step) {
	add := func(step string, objects ...string) {
		for _, object := range objects {
			steps = append(steps, Step{l.name, step, object})
		}
	}
	for _, f := range l.values.files {
		add("write", strings.TrimPrefix(f.location(), root+"/"))
	}
	for _, service := range state.Keys(l.Images) {
		add("load image", fmt.Sprintf("%.19s for %s", l.Images[service].Digest, service))
	}
	add("create", "the containers of project "+l.project)
	if len(l.Running) > 0 {
		add("stop", strings.Join(l.Running, ", "))
	}
	for _, d := range l.Data {
		add("copy", fmt.Sprintf("%s (%s)", l.describeData(d), plain.Size(diskUsage(d.Path))))
	}
	for _, w := range l.Layout.Written {
		add("copy", "the changed files of "+path.Join(l.inputs.Dir, w.Source))
	}
	add("lose", l.Losses...)
	return steps
}

func isInCheckout(d api.DepartingData) bool {
	return d.Kind == manifest.MountData || d.Kind == manifest.MountContent
}

func (l *leaving) describeData(d api.DepartingData) string {
	if isInCheckout(d) {
		return path.Join(l.inputs.Dir, d.Name)
	}
	return "volume " + d.Name
}

// runGit returns the NUL-separated output of a Git command.
func runGit(ctx context.Context, root string, args ...string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", append([]string{"-c", "core.fsmonitor=false"}, args...)...)
	cmd.Dir = root
	cmd.Stderr = &stderr
	cmd.Env = append(os.Environ(), "GIT_OPTIONAL_LOCKS=0")
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}
