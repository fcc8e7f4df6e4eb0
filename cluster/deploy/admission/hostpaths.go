package admission

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxCheckedPaths limits [api.HostPathsQuery.Paths].
const maxCheckedPaths = 10

// CheckHostPaths returns the rules that deny a service with some host paths, and would not with a volume instead.
func (rv *Reviewer) CheckHostPaths(ctx context.Context, q api.HostPathsQuery) ([]string, error) {
	engine, err := rv.activePolicy()
	if err != nil {
		return nil, api.Conflictf("%v", err)
	}
	if len(q.Paths) > maxCheckedPaths {
		return nil, api.Invalidf("too many paths; the limit is %d", maxCheckedPaths)
	}
	denials := func(kind manifest.MountKind) (rules []string) {
		c := manifest.Container{Name: q.Service}
		for _, name := range q.Paths {
			c.Mounts = append(c.Mounts, manifest.Mount{Kind: kind, Source: name, Target: "/data"})
		}
		stack := manifest.Stack{Name: q.Stack, Services: []manifest.Service{{Name: q.Service, Containers: []manifest.Container{c}}}}
		input := policy.Input{Gate: policy.RevisionGate, Stack: stack, Source: q.Source}
		review, _ := rv.evaluateWith(ctx, engine, input, stackImages{}) // the only error is the context's
		for _, p := range review.Findings {
			if review.Deny && p.Severity == manifest.Error && !slices.Contains(rules, p.Rule) {
				rules = append(rules, p.Rule)
			}
		}
		return rules
	}
	unrelated := denials(manifest.MountData)
	return slices.DeleteFunc(denials(manifest.MountBind), func(rule string) bool { return slices.Contains(unrelated, rule) }), ctx.Err()
}
