package policy

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file evaluates what only a node knows about a mount: where its links lead, and where the node keeps its data.

// CheckMount returns an error if a mount shows one of [Options.Private], or follows a link out of its exempted path,
// unless the stack's grant allows that. [Engine.Behind] evaluates the other links.
func (e *Engine) CheckMount(ctx context.Context, m NodeMount, g Grant) error {
	if g.IsLenient && (!g.MayTighten || m.Stack.Policy != string(Enforce)) {
		return nil
	}
	isLimited := false
	for _, x := range g.Mounts {
		isOwn := x.Service == "" || x.Service == m.Service.Name || m.Service.Container(x.Service) != nil
		if !isOwn || !isGrantedTo(x, m.Source, g.Grantee) || !m.Now.Before(x.Until) {
			continue
		}
		if x.Path == "" && x.Rule == ruleHostPaths || x.Path != "" && manifest.IsWithin(m.Real, m.Resolve(x.Path)) {
			return nil
		}
		isLimited = isLimited || x.Path != "" && manifest.IsWithin(realPath(m.Written), realPath(x.Path))
	}
	if isLimited {
		found, err := e.mountFindings(ctx, m.Stack, m.Real, m.ReadOnly, e.config())
		if err != nil || len(found) > 0 {
			return errors.Join(err, fmt.Errorf("%s leads to %s, which is outside its exempted path", m.Written, m.Real))
		}
	}
	for _, dir := range e.opts.Private {
		own := m.Resolve(dir)
		if !manifest.IsWithin(m.Real, own) && !manifest.IsWithin(own, m.Real) {
			continue
		}
		// Every leader denies a path such as /, so the stack had an exemption when it was accepted.
		anywhere := e.config()
		anywhere.Private = []string{}
		found, err := e.mountFindings(ctx, m.Stack, m.Written, m.ReadOnly, anywhere)
		isHostProgram := m.ReadOnly && path.Clean(m.Written) == "/usr" // its exemption covers no data
		if err != nil || len(found) > 0 && !isLimited && !isHostProgram {
			return err
		}
		return fmt.Errorf("host path %s would expose %s, where this node keeps its keys and the data of all stacks",
			m.Written, dir)
	}
	return nil
}

// Behind evaluates the real path behind a symbolic link. Links are in no file, so no review saw them. written is the
// path that was reviewed, or empty for one that needs no review. An error says what the baseline rules have against
// real and not against written.
func (e *Engine) Behind(ctx context.Context, s *manifest.Stack, written, real string, readOnly bool) error {
	if weaker(e.Level(s), e.setLevel(Baseline, &Input{Stack: *s})) != Enforce {
		return nil
	}
	found, err := e.mountFindings(ctx, s, real, readOnly, e.config())
	if err != nil || len(found) == 0 {
		return err
	}
	if written != "" {
		if let, err := e.mountFindings(ctx, s, written, readOnly, e.config()); err != nil || len(let) > 0 {
			return err
		}
	}
	return errors.New(found[0].Message)
}

// mountFindings returns what the baseline has against one host path.
func (e *Engine) mountFindings(
	ctx context.Context, s *manifest.Stack, host string, readOnly bool, config configFacts,
) ([]Finding, error) {
	m := manifest.Mount{Kind: manifest.MountBind, Source: host, Target: "/", ReadOnly: readOnly}
	c := manifest.Container{Name: "the task", Mounts: []manifest.Mount{m}} // the name begins the message
	services := []manifest.Service{{Name: c.Name, Containers: []manifest.Container{c}}}
	in := Input{Gate: RevisionGate, Stack: manifest.Stack{Name: s.Name, Policy: s.Policy, Services: services}}
	val, err := inputValue(in, nil, config)
	if err != nil {
		return nil, err
	}
	// Tightened checks must neither stop a deployed task nor count as an exemption.
	found, err := e.eval(ctx, Baseline, val)
	return slices.DeleteFunc(found, func(f Finding) bool { return f.Tightened }), err
}
