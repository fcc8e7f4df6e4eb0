package adopt

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// prepare does everything that is possible while Docker's project keeps running.
func (a *Adoption) prepare(ctx context.Context) (*plan, error) {
	if err := a.submit(ctx); err != nil {
		return nil, err
	}
	a.Logf("waiting for stack %s to be accepted and built", a.Stack)
	status, err := a.awaitAccepted(ctx)
	if err != nil {
		return nil, err
	}
	if a.project, err = a.docker.project(ctx, a.Project); err != nil { // it may have changed during a build
		return nil, err
	}
	p, err := newPlan(a.Stack, a.project, a.layout)
	if err != nil {
		return nil, err
	}
	for _, problem := range status.Problems {
		if problem.Rule == "variable-unset" {
			p.differ("%s", problem)
		}
	}
	for _, step := range []func(context.Context, *plan) error{
		a.checkDependencies, a.checkDifferences, a.importSecrets, a.importImages,
	} {
		if err := step(ctx, p); err != nil {
			return nil, err
		}
	}
	return p, checkSpace(p.copies)
}

func stopOperation(stack string) api.Operation {
	return api.Operation{Kind: api.Stop.Kind, Stack: stack, Force: true, Reason: "not adopted from Docker yet"}
}

// submit stores the values and has the revision accepted, without starting anything.
func (a *Adoption) submit(ctx context.Context) error {
	ops := []api.Operation{stopOperation(a.Stack)}
	for _, stack := range a.preview.Hold {
		ops = append(ops, stopOperation(stack))
	}
	for _, set := range a.values {
		set.Source, set.Stack = a.Source, a.Stack
		ops = append(ops, api.SetVariables.With(api.Operation{}, set))
	}
	ops = append(ops, api.Operation{Kind: api.OpSync, Source: a.Source})
	if a.preview.Approve != "" {
		ops = append(ops, api.Operation{Kind: api.OpApprove, Source: a.Source, Revision: a.preview.Approve})
	}
	for _, op := range ops {
		if err := a.operate(ctx, op); err != nil {
			return err
		}
	}
	return nil
}

// explain returns the most important reason that is not the stop itself.
func explain(s reconcile.StackStatus) string {
	if i := slices.IndexFunc(s.Reasons, func(r state.Reason) bool { return r.ID != api.ReasonStopped }); i >= 0 {
		return s.Reasons[i].Message
	}
	return "see `gitopsctl status`"
}

func (a *Adoption) awaitAccepted(ctx context.Context) (status reconcile.StackStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	err = await.Stack(ctx, a.Client, a.Stack, func(s reconcile.StackStatus) (string, error) {
		if status = s; s.Name == "" || s.Sync == reconcile.Blocked || s.Sync == reconcile.Failed {
			return "", fmt.Errorf("stack %s cannot be deployed: %s", a.Stack, explain(s))
		}
		if err := a.loadLayout(ctx); err != nil || a.layout.Current {
			return "", err
		}
		return explain(s), nil
	})
	return status, err
}

func (a *Adoption) checkDependencies(ctx context.Context, p *plan) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for _, name := range p.layout.DependsOn {
		status, err := a.Client.Status(ctx, name)
		if err != nil {
			return err
		}
		if len(status.Stacks) == 0 || !status.Stacks[0].Ready {
			return fmt.Errorf("stack %s depends on %s, which is not ready; adopt or start it first", a.Stack, name)
		}
	}
	return nil
}

func (a *Adoption) checkDifferences(ctx context.Context, p *plan) error {
	for _, ref := range state.Keys(p.images) {
		found, err := inspect[struct{ ID string }](ctx, a.docker, "image", ref)
		if err != nil || len(found) == 0 || found[0].ID != p.images[ref] {
			p.differ("the tag %s no longer names the running image; run `docker tag %s %[1]s`", ref, p.images[ref])
			delete(p.images, ref)
		}
	}
	if len(p.differences) > 0 && !a.Force {
		return fmt.Errorf("stack %s differs from the running project; fix this, or accept it with --force:\n  %s",
			a.Stack, strings.Join(p.differences, "\n  "))
	}
	for _, difference := range p.differences {
		a.Logf("warning: %s", difference)
	}
	return nil
}

func (a *Adoption) importSecrets(ctx context.Context, p *plan) error {
	for _, name := range state.Keys(p.secrets) {
		if info, err := os.Stat(p.secrets[name]); err == nil && info.Size() > manifest.MaxSecret {
			return fmt.Errorf("secret %s exceeds %s; use a volume", name, manifest.Bytes(manifest.MaxSecret))
		}
		value, err := os.ReadFile(p.secrets[name])
		if err != nil {
			return err
		}
		a.Logf("storing secret %s", name)
		op := api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: name, Value: value}}
		if err := a.operate(ctx, op); err != nil {
			return err
		}
	}
	_, err := a.awaitAccepted(ctx) // a secret changes the release
	return err
}

func (a *Adoption) importImages(ctx context.Context, p *plan) error {
	if len(p.images) == 0 {
		return nil
	}
	refs := state.Keys(p.images)
	a.Logf("importing %s", strings.Join(refs, ", "))
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	go func() { w.CloseWithError(a.docker.run(ctx, changeTimeout, w, append([]string{"save"}, refs...)...)) }()
	return api.ImportImages.Run(ctx, a.Client, struct{}{}, r, io.Discard)
}
