package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// prepare does everything that is possible while Docker's projects keep running.
func (a *Adoption) prepare(ctx context.Context) (j *journal, err error) {
	if err := errors.Join(a.checkCutOff(), a.checkRisks()); err != nil {
		return nil, err
	}
	if err := a.submit(ctx); err != nil {
		return nil, err
	}
	problems := map[*move][]manifest.Problem{}
	for _, m := range a.moves {
		a.Logf("waiting for stack %s to be accepted and built", m.stack)
		status, err := a.awaitAccepted(ctx, m)
		problems[m] = status.Problems
		if err != nil {
			return nil, err
		}
	}
	if a.host, err = a.docker.snapshot(ctx); err != nil { // it may have changed during a build
		return nil, err
	}
	if err := a.loadProjects(); err != nil {
		return nil, err
	}
	for _, m := range a.moves {
		if err := a.completeImages(ctx, m); err != nil {
			return nil, err
		}
		if m.plan, err = newPlan(m.stack, m.project, m.layout); err != nil {
			return nil, fmt.Errorf("project %s: %w", m.name, err)
		}
		for _, problem := range problems[m] {
			if problem.Rule == "variable-unset" {
				m.plan.differ("%s", problem)
			}
		}
	}
	if j, err = a.newJournal(); err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context) error{
		a.checkDependencies, a.checkDifferences, a.importSecrets, a.importImages, a.markPulledImages, a.recheckRisks,
	} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	return j, checkSpace(j.Copies)
}

func (a *Adoption) checkCutOff() error {
	var lost []string
	for _, m := range a.moves {
		for _, other := range m.preview.CutOff {
			lost = append(lost, other+" would be cut off from project "+m.name+"; adopt them in one command, or use --all")
		}
	}
	return a.accept("Docker's networks are not connected to gitopsd's", lost)
}

// newJournal combines the plans of all projects.
func (a *Adoption) newJournal() (j *journal, err error) {
	j = &journal{
		DockerHost: a.DockerHost, Stacks: a.stacks(), Projects: a.projects(),
		Restart: map[string]string{}, Shapes: map[string]shape{},
	}
	var layouts []api.Layout
	for _, m := range a.moves {
		layouts, j.Copies = append(layouts, m.layout), append(j.Copies, m.plan.copies...)
		s := shapeOf(m.layout)
		s.Checkouts, s.WrittenDir = m.plan.checkouts, m.layout.WrittenDir
		for _, t := range m.plan.copies {
			s.Copies = append(s.Copies, t.To)
		}
		j.Shapes[m.stack] = s
		for _, c := range m.project.containers {
			j.Restart[c.ID] = c.restartPolicy()
			if c.State.Running {
				j.Containers = append(j.Containers, c.ID)
			}
		}
	}
	declared := declaredNetworks(layouts)
	for _, m := range a.moves {
		if err := m.plan.checkNetworks(a.host, declared); err != nil {
			return nil, fmt.Errorf("project %s: %w", m.name, err)
		}
		for _, other := range a.moves {
			if other != m {
				m.plan.checkSharedWith(other.plan)
			}
		}
	}
	if j.Copies, err = mergeCopies(j.Copies); err != nil {
		return nil, err
	}
	j.Networks, err = a.host.networksToRelease(declared, a.moves[0].project.others)
	return j, err
}

// submit stores the values and has the revisions accepted, without starting anything.
func (a *Adoption) submit(ctx context.Context) error {
	approvals := map[string]string{} // by source
	for _, m := range a.moves {
		approvals[m.source] = cmp.Or(approvals[m.source], m.preview.Approve)
		if err := a.hold(ctx, append([]string{m.stack}, m.preview.Hold...), state.NotAdopted); err != nil {
			return err
		}
	}
	for _, m := range a.moves {
		for _, set := range m.values {
			set.Source, set.Stack = m.source, m.stack
			if err := a.operate(ctx, api.SetVariables.With(api.Operation{}, set)); err != nil {
				return err
			}
		}
	}
	for _, source := range state.Keys(approvals) {
		if err := a.sync(ctx, source, approvals[source]); err != nil {
			return err
		}
	}
	for _, m := range a.moves {
		// The cause of an earlier failure may be gone. If there is none to retry, the wait reports any other problem.
		_ = a.operate(ctx, api.RetryBuilds.With(api.Operation{Stack: m.stack}, struct{}{}))
	}
	return nil
}

// sync falls back on the accepted revision, because an earlier adoption may have cut off the Git server.
func (a *Adoption) sync(ctx context.Context, source, approve string) error {
	op := api.Operation{Kind: api.OpSync, Source: source}
	err := a.operate(ctx, op)
	op.Force = true
	if err != nil && approve == "" && a.operate(ctx, op) == nil {
		a.Logf("warning: using the accepted revision: %v", err)
		return nil
	}
	if err != nil || approve == "" {
		return err
	}
	return a.operate(ctx, api.Operation{Kind: api.OpApprove, Source: source, Revision: approve})
}

// explain returns the most important reason that is not the stop itself.
func explain(s status.StackStatus) string {
	if i := slices.IndexFunc(s.Reasons, func(r state.Reason) bool { return r.ID != api.ReasonStopped }); i >= 0 {
		return s.Reasons[i].Message
	}
	return "see `gitopsctl status`"
}

func (a *Adoption) awaitAccepted(ctx context.Context, m *move) (st status.StackStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	const acceptTime = 10 * time.Second // a worker sees a new stack later than the approval of its commit
	began := time.Now()
	err = await.Stack(ctx, a.Client, m.stack, func(s status.StackStatus) (string, error) {
		st = s
		if s.Name == "" && time.Since(began) < acceptTime {
			return "it has not been accepted", nil
		}
		if a.suppliesInputs(s) {
			approval := api.Operation{Kind: api.OpApprove, Stack: m.stack, Revision: s.ChangedAt}
			if err := a.operate(ctx, approval); api.KindOf(err) != api.Conflict { // otherwise the status was old
				return explain(s), err
			}
			return explain(s), nil
		}
		if i := slices.IndexFunc(s.Problems, isDenial); i >= 0 && s.Sync == status.Blocked {
			return "", fmt.Errorf("stack %s cannot be deployed: %s\nTo allow that, run `gitopsctl policy exempt %[1]s --reason TEXT`",
				m.stack, s.Problems[i])
		}
		if s.Name == "" || s.Sync == status.Blocked || s.Sync == status.Failed {
			return "", fmt.Errorf("stack %s cannot be deployed: %s", m.stack, explain(s))
		}
		if err := a.loadLayout(ctx, m); err != nil || m.layout.Current {
			return "", err
		}
		return explain(s), nil
	})
	return st, err
}

func isDenial(p manifest.Problem) bool {
	return p.Severity == manifest.Error && strings.Contains(p.Rule, "/")
}

// suppliesInputs reports whether a stack waits only for files that the cutover copies, or for what --force accepts.
func (a *Adoption) suppliesInputs(s status.StackStatus) bool {
	isInput := func(r state.Reason) bool { return r.ID == catalog.InputMissing || r.ID == catalog.DataSourceMissing }
	isOther := func(r state.Reason) bool { return r.ID != api.ReasonStopped && !isInput(r) }
	lacksValue := slices.ContainsFunc(s.Problems, func(p manifest.Problem) bool { return p.Rule == "variable-unset" })
	return slices.ContainsFunc(s.Reasons, isInput) && !slices.ContainsFunc(s.Reasons, isOther) && (a.Force || !lacksValue)
}

func (a *Adoption) checkDependencies(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for _, m := range a.moves {
		for _, name := range m.layout.DependsOn {
			if slices.Contains(a.stacks(), name) {
				continue
			}
			status, err := a.Client.Status(ctx, name)
			if err != nil {
				return err
			}
			if len(status.Stacks) == 0 || !status.Stacks[0].Ready {
				return fmt.Errorf("stack %s depends on %s, which is not ready; adopt or start it first", m.stack, name)
			}
		}
	}
	return nil
}

func (a *Adoption) checkDifferences(ctx context.Context) (err error) {
	for _, m := range a.moves {
		p := m.plan
		for _, ref := range state.Keys(p.images) {
			if id := p.images[ref].Image; !a.canImport(ctx, ref, id) {
				p.differ("the tag %s no longer names the running image; run `docker tag %s %[1]s`", ref, id)
				delete(p.images, ref)
			}
		}
		err = errors.Join(err, a.accept("stack "+m.stack+" differs from the running project", p.differences))
	}
	return err
}

func (a *Adoption) importSecrets(ctx context.Context) error {
	for _, m := range a.moves {
		for _, name := range state.Keys(m.plan.secrets) {
			if err := a.importSecret(ctx, name, m.plan.secrets[name]); err != nil {
				return err
			}
		}
	}
	for _, m := range a.moves {
		if _, err := a.awaitAccepted(ctx, m); err != nil { // a secret changes the release
			return err
		}
	}
	return nil
}

func (a *Adoption) importSecret(ctx context.Context, name, file string) error {
	if info, err := os.Stat(file); err == nil && info.Size() > manifest.MaxSecret {
		return fmt.Errorf("secret %s exceeds %s; use a volume", name, manifest.Bytes(manifest.MaxSecret))
	}
	value, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	a.Logf("storing secret %s", name)
	return a.operate(ctx, api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: name, Value: value}})
}
