package accept

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file adapts the nested mounts of a service to what is deployed in this cluster.

// limitNestedMounts returns the bundle with a warning in place of each such mount, and with the deployed ones that a
// service may have written to. It does not modify b.
func limitNestedMounts(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	hasNested := func(s manifest.Service) bool {
		return slices.ContainsFunc(s.Containers, func(c manifest.Container) bool { return len(c.Nested) > 0 })
	}
	return compat.EditStacks(b, func(next *manifest.Stack) (problems []manifest.Problem) {
		hasOrHadNested := func(s manifest.Service) bool {
			e := v.Services.Ref(state.ServiceKey(next.Name, s.Name))
			return hasNested(s) || e != nil && hasNested(*v.ServiceSpec(e.Value.Target))
		}
		if !slices.ContainsFunc(next.Services, hasOrHadNested) {
			return nil
		}
		next.Services = slices.Clone(next.Services)
		deployed := compat.FindDeployed(v, next.Name).Stack
		for k := range next.Services {
			n := nesting{v: v, stack: next, spec: &next.Services[k], deployed: &deployed}
			problems = append(problems, n.limit(deployed.Service(n.spec.Name))...)
		}
		dropUnusedWorkCopies(v, next)
		return problems
	})
}

// dropUnusedWorkCopies turns the work copies that have lost their only writer, a nested mount, back into plain content.
// The caller owns the stack's services and containers.
func dropUnusedWorkCopies(v *state.View, stack *manifest.Stack) {
	isWritable := map[string]bool{}
	for i := range stack.Services {
		for _, m := range data.WorkCopies(&stack.Services[i]) {
			isWritable[m.Source] = isWritable[m.Source] || !m.ReadOnly
		}
	}
	isUnused := func(m manifest.Mount) bool {
		return m.Checkout && !isWritable[m.Source] && data.WrittenCopy(v, data.MountKey(stack.Name, m)) == nil
	}
	for i := range stack.Services {
		for k := range stack.Services[i].Containers {
			c := &stack.Services[i].Containers[k]
			c.Nested = slices.DeleteFunc(slices.Clone(c.Nested), isUnused)
			c.Mounts = slices.Clone(c.Mounts)
			for j, m := range c.Mounts {
				c.Mounts[j].Checkout = m.Checkout && !isUnused(m)
			}
		}
	}
}

// nesting decides about the nested mounts of one service.
type nesting struct {
	v        *state.View
	stack    *manifest.Stack
	spec     *manifest.Service
	deployed *manifest.Stack
	homes    []string // the nodes that have all of its data so far; empty if it has none
}

// limit changes n.spec. was is the deployed service, or nil.
func (n *nesting) limit(was *manifest.Service) (problems []manifest.Problem) {
	n.spec.Containers = slices.Clone(n.spec.Containers)
	for i := range n.spec.Containers {
		for _, m := range n.spec.Containers[i].Mounts {
			n.addData(m)
		}
	}
	for i := range n.spec.Containers {
		c := &n.spec.Containers[i]
		var old *manifest.Container
		if was != nil {
			old = was.Container(c.Name)
		}
		wanted := c.Nested
		c.Nested = nil
		for _, m := range wanted {
			switch why := n.obstacle(old, c, m); {
			case why == "":
				c.Nested = append(c.Nested, m)
			case !m.Checkout || data.WrittenCopy(n.v, data.MountKey(n.stack.Name, m)) != nil:
				problems = append(problems, n.warning(c, m, why))
			}
		}
		if old != nil {
			problems = append(problems, n.keepWritable(old, c)...)
		}
	}
	return problems
}

// keepWritable keeps the data that a container can have written through a directory, when the service that mounted it
// directly no longer does.
func (n *nesting) keepWritable(old, c *manifest.Container) (problems []manifest.Problem) {
	for _, m := range old.Nested {
		was, now := data.CoveringMount(old, m.Target), data.CoveringMount(c, m.Target)
		hasSameParent := was != nil && now != nil && was.Target == now.Target && was.Source == now.Source && now.Dir
		isListed := slices.ContainsFunc(c.Nested, func(o manifest.Mount) bool { return o.Target == m.Target })
		if hasSameParent && !isListed && !m.ReadOnly && data.WrittenCopy(n.v, data.MountKey(n.stack.Name, m)) != nil {
			m.ReadOnly = now.ReadOnly
			c.Nested = append(c.Nested, m)
			if m.Checkout && m.Digest != "" {
				frozen := n.warning(c, m, "")
				frozen.Message = fmt.Sprintf("%s keeps what was written to ./%s, but does not see later commits to it; "+
					"mount ./%[2]s at %s", c.Name, m.Source, m.Target)
				problems = append(problems, frozen)
			}
		}
	}
	c.Nested = slices.Clone(c.Nested)
	slices.SortStableFunc(c.Nested, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
	return problems
}

// obstacle says why a container does not get a nested mount, or returns "".
func (n *nesting) obstacle(old, c *manifest.Container, m manifest.Mount) string {
	isSame := func(a, b manifest.Mount) bool { return a.Target == b.Target && a.Source == b.Source }
	switch fits := n.addData(m); {
	case old != nil && slices.ContainsFunc(old.Nested, func(o manifest.Mount) bool { return isSame(o, m) }):
		return ""
	case n.wasDeployedWithout(c, m): // a web server must not begin to serve a database
		return "it was deployed without that data"
	case !fits:
		return "the data is on a node where it cannot run"
	}
	return ""
}

// wasDeployedWithout reports whether the directory around a nested mount is deployed without it: in the same container,
// in one that it may be a new name for, or in one that may have written its own files at that path.
func (n *nesting) wasDeployedWithout(c *manifest.Container, m manifest.Mount) bool {
	parent := data.CoveringMount(c, m.Target)
	if parent == nil {
		return false
	}
	below := strings.TrimPrefix(m.Target, parent.Target)
	for i := range n.deployed.Services {
		was := &n.deployed.Services[i]
		for k := range was.Containers {
			old := &was.Containers[k]
			shown := &manifest.Container{Mounts: old.AllMounts()}
			for _, dir := range old.Mounts {
				if dir.Kind != parent.Kind || dir.Source != parent.Source {
					continue
				}
				target := path.Join(dir.Target, below)
				cover := data.CoveringMount(shown, target)
				isLacking := cover != nil && cover.Target != target && cover.Dir
				mayBeRenamed := n.stack.Service(was.Name) == nil && dir.Target == parent.Target
				sharesWrites := dir.Checkout && !dir.ReadOnly && !parent.ReadOnly
				if isLacking && (old.Name == c.Name || mayBeRenamed || sharesWrites) {
					return true
				}
			}
		}
	}
	return false
}

// addData narrows the nodes of the service to those with the data of a mount, unless that leaves none.
func (n *nesting) addData(m manifest.Mount) (fits bool) {
	copies := data.RecordedCopies(n.v, data.MountKey(n.stack.Name, m))
	if len(copies) == 0 || m.Shared {
		return true
	}
	cache := nodes.NewCache(n.v)
	copies = slices.DeleteFunc(slices.Clone(copies), func(node string) bool {
		return len(n.homes) > 0 && !slices.Contains(n.homes, node) || !cache.MeetsConstraints(n.spec, node)
	})
	if len(copies) > 0 {
		n.homes = copies
	}
	return len(copies) > 0
}

func (n *nesting) warning(c *manifest.Container, m manifest.Mount, why string) manifest.Problem {
	pos := n.stack.Origin(c.Name)
	if parent := data.CoveringMount(c, m.Target); parent != nil {
		pos = n.stack.Origin(c.Name + ".mounts[" + parent.Target + "]")
	}
	return manifest.Problem{
		Severity: manifest.Warn, Rule: manifest.RuleDataUnseen, Stack: n.stack.Name, Service: c.Name,
		File: pos.File, Line: pos.Line,
		Message: fmt.Sprintf("%s does not see what is written to ./%s at %s, because %s; mount ./%[2]s there, or a tmpfs to hide it",
			c.Name, m.Source, m.Target, why),
	}
}
