package admission

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PlanBundle previews a bundle that the caller rendered.
func (rv *Reviewer) PlanBundle(ctx context.Context, b *manifest.Bundle) (api.Preview, error) {
	if b.Source == "" { // default to the only source
		if names := stackSources(rv.View()); len(names) == 1 {
			b.Source = names[0]
		}
	}
	if !slices.Contains(stackSources(rv.View()), b.Source) {
		return api.Preview{}, api.NotFoundf("source", b.Source, stackSources(rv.View()))
	}
	in, err := rv.review(ctx, &Loaded{Bundle: b}, nil)
	if err != nil {
		return api.Preview{}, err
	}
	return rv.preview(ctx, in, reconcile.RelationForward)
}

// PlanRevision fetches, renders and previews a ref of a source.
func (rv *Reviewer) PlanRevision(ctx context.Context, source, ref string) (api.Preview, error) {
	e, ok := rv.View().Sources.Get(source)
	if !ok {
		return api.Preview{}, api.NotFoundf("source", source, stackSources(rv.View()))
	}
	if e.Value.Policy {
		return api.Preview{}, api.Invalidf(
			"source %s contains policy, not stacks; test it with `gitopsctl policy check PATH --policy DIR`", source)
	}
	src, err := rv.OpenSource(e.Value)
	if err != nil {
		return api.Preview{}, err
	}
	loaded, err := rv.load(ctx, src, manifest.Revision{Ref: ref})
	if err != nil {
		return api.Preview{}, api.Invalidf("%v", err)
	}
	in, err := rv.review(ctx, loaded, nil)
	if err != nil {
		return api.Preview{}, err
	}
	return rv.preview(ctx, in, reconcile.RelationForward)
}

// TestSource checks access to a source step by step.
func (rv *Reviewer) TestSource(ctx context.Context, s api.SourceSpec) (api.SourceReport, error) {
	src := SourceOf(s)
	if s.URL == "" { // an existing source
		e, ok := rv.View().Sources.Get(s.Name)
		if !ok {
			return api.SourceReport{}, api.NotFoundf("source", s.Name, control.Keys(rv.View().Sources))
		}
		var err error
		if src, err = rv.OpenSource(e.Value); err != nil {
			return api.SourceReport{}, err
		}
	}
	return rv.cfg.Sources.Test(ctx, src)
}

func (rv *Reviewer) preview(ctx context.Context, in *revision, relation reconcile.Relation) (api.Preview, error) {
	v := rv.View()
	b, err := rv.cfg.Secrets.PreviewBundle(ctx, v, in.loaded.Bundle)
	if err != nil {
		return api.Preview{}, err
	}
	b = reconcile.CarryOver(v, b, v.Readable(rv.cfg.ID))
	input := reconcile.Intake{
		Source:    b.Source,
		Bundle:    b,
		Reviews:   in.reviews,
		Relation:  relation,
		Unsigned:  in.loaded.Unsigned,
		Now:       rv.Now().Log,
		Platforms: in.platforms,
		Format:    rv.View().Readable(rv.cfg.ID),
	}
	if input.Reviews, err = rv.reviewPlan(ctx, v, input, in.images); err != nil {
		return api.Preview{}, err
	}
	plan, err := reconcile.Preview(v, input, rv.Now())
	if err != nil {
		return api.Preview{}, fmt.Errorf("plan %s: %w", b.Revision, err)
	}
	out := api.Preview{
		Source:   b.Source,
		Revision: b.Revision,
		Steps:    plan.Steps,
		Problems: slices.Clone(b.Problems),
		Summary:  api.Summarize(plan.Steps),
	}
	for i := range b.Stacks {
		st := &b.Stacks[i]
		out.Problems = append(slices.Concat(out.Problems, unsetSecretWarnings(v, st)), networkChangeWarnings(v, st)...)
		out.Findings = append(out.Findings, input.Reviews[st.Name].Findings...)
		if _, known := v.Stacks.Get(st.Name); known && !changesStack(plan, st.Name) {
			continue
		}
		for _, a := range in.stacks[st.Name].applied {
			out.Hardening = append(out.Hardening, api.Hardening{Stack: st.Name, Applied: a})
		}
	}
	for _, d := range reconcile.Data(v, b) {
		out.Data = append(out.Data, api.DataNote{
			Stack:   d.Stack,
			Name:    d.Name,
			Kind:    string(d.Kind),
			Node:    d.Node,
			Message: d.Message,
		})
	}
	return out, nil
}

// stackSources returns the names of all sources except previews and the policy source.
func stackSources(v *state.View) []string {
	return slices.DeleteFunc(control.Keys(v.Sources), func(name string) bool {
		e, _ := v.Sources.Get(name)
		return e.Value.Policy || api.IsPreviewSource(name)
	})
}

// unsetSecretWarnings warns about external secrets that have no value.
func unsetSecretWarnings(v *state.View, st *manifest.Stack) []manifest.Problem {
	var out []manifest.Problem
	for _, sec := range st.Secrets {
		if _, ok := v.Secrets.Get(sec.Name); sec.External && !ok {
			out = append(out, manifest.Problem{Severity: manifest.Warn, Rule: "secret-unset", Stack: st.Name,
				Message: fmt.Sprintf(
					"external secret %s is not set; tasks that use it wait until you run `gitopsctl secret set %s`",
					sec.Name, sec.Name)})
		}
	}
	return out
}

// networkChangeWarnings warns about network changes that take effect only after the last task has
// left the network.
func networkChangeWarnings(v *state.View, st *manifest.Stack) []manifest.Problem {
	var out []manifest.Problem
	for _, n := range st.Networks {
		has, known := v.Networks.Get(n.Name)
		if !known || n.External {
			continue
		}
		var keeps []string
		if !has.Value.Macvlan.Equal(n.Macvlan) {
			keeps = append(keeps, "its driver settings")
		}
		if is := has.Value.Internal; is != n.Internal {
			keeps = append(keeps, fmt.Sprintf("internal: %t", is))
		}
		for _, f := range []struct {
			key, is, wanted string
		}{{"subnet", has.Value.Subnet, n.Subnet}, {"gateway", has.Value.Gateway, n.Gateway}} {
			switch {
			case f.is == f.wanted:
			case f.is == "":
				keeps = append(keeps, "its default ipam "+f.key)
			default:
				keeps = append(keeps, "ipam "+f.key+" "+f.is)
			}
		}
		on := ""
		for id, t := range v.Tasks.All() {
			if _, ok := t.Value.Addrs[n.Name]; ok {
				on = id
				break
			}
		}
		if len(keeps) > 0 && on != "" {
			out = append(out, manifest.Problem{Severity: manifest.Warn, Rule: "network-kept", Stack: st.Name,
				Message: fmt.Sprintf(
					"network %s keeps %s while tasks such as %s are attached; scale its services to 0 and back, "+
						"or rename it with networks.%s.name",
					n.Name, strings.Join(keeps, ", "), on, n.Key)})
		}
	}
	return out
}

func changesStack(p reconcile.Plan, stack string) bool {
	for _, s := range p.Steps {
		if s.Stack == stack {
			return true
		}
	}
	return false
}
