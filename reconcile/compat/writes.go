package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Releases up to 0.3.0 mounted repository files read-only, gave each restart a new container, and ignored the address
// pool of a bridge. The other shims must compare such a stack as those releases rendered it, so [WithoutWrites] comes before
// them and [RestoreWrites] after.

const (
	releasedReadOnlyRule = "content-read-only"
	readOnlyKeptRule     = "mount-read-only"
)

func showsReadOnlyMounts(p manifest.Problem) bool {
	return p.Rule == releasedReadOnlyRule || p.Rule == readOnlyKeptRule
}

func hasContainerFiles(s manifest.Service) bool { return s.ContainerFiles != "" }

// WithoutWrites returns the bundle with the stacks that may predate writable mounts and kept files in their former
// rendering, and the indexes of those stacks. It does not modify b.
func WithoutWrites(v *state.View, b *manifest.Bundle) (out *manifest.Bundle, changed []int) {
	out = new(*b)
	out.Stacks = slices.Clone(b.Stacks)
	for i := range b.Stacks {
		next := &b.Stacks[i]
		if !slices.ContainsFunc(next.Services, func(s manifest.Service) bool { return hasContainerFiles(s) || hasWorkCopies(&s) }) {
			continue
		}
		if !predatesWrites(v, next.Name) {
			continue
		}
		out.Stacks[i].Services, changed = slices.Clone(next.Services), append(changed, i)
		out.Stacks[i].Networks = slices.Clone(next.Networks)
		for k := range next.Networks {
			out.Stacks[i].Networks[k].Pool = nil
		}
		for k := range next.Services {
			s := &out.Stacks[i].Services[k]
			s.ContainerFiles = ""
			editMounts(s, func(_ string, m *manifest.Mount) { m.ReadOnly, m.Checkout = m.ReadOnly || m.Checkout, false })
		}
	}
	return out, changed
}

// predatesWrites reports whether a stack is deployed without the marks that every Compose service now has, or still has
// a mount that is kept read-only.
func predatesWrites(v *state.View, stack string) bool {
	e := v.Stacks.Ref(stack)
	if e == nil {
		return false
	}
	release := v.Releases.Ref(e.Value.Wanted.Release)
	if release == nil && e.Value.Applied != nil {
		release = v.Releases.Ref(e.Value.Applied.Release)
	}
	if release == nil {
		return false
	}
	lacksMarks := func(spec *manifest.Service) bool { return spec.ContainerFiles == "" }
	return slices.ContainsFunc(lookup.Specs(v, &release.Value), lacksMarks) ||
		slices.ContainsFunc(e.Value.Wanted.Problems, showsReadOnlyMounts)
}

// RestoreWrites completes the stacks that [WithoutWrites] changed in rendered. A service gets writable mounts when it is
// replaced anyway, and keeps its files once the stack changes. It does not modify b.
func RestoreWrites(v *state.View, b, rendered *manifest.Bundle, changed []int) *manifest.Bundle {
	if len(changed) == 0 {
		return b
	}
	out := *b
	out.Stacks, out.Problems = slices.Clone(b.Stacks), slices.Clone(b.Problems)
	for _, i := range changed {
		next, full := &out.Stacks[i], &rendered.Stacks[i]
		deployed := FindDeployed(v, next.Name)
		isEdited := slices.ContainsFunc(deployed.Stack.Services, hasContainerFiles) ||
			manifest.Hash(next) != manifest.Hash(&deployed.Stack) ||
			slices.ContainsFunc(full.Services, func(s manifest.Service) bool { return full.Origins[s.Name+".containerFiles"].File != "" })
		next.Services, next.Networks = slices.Clone(next.Services), slices.Clone(next.Networks)
		for k := 0; isEdited && k < len(next.Networks); k++ {
			next.Networks[k].Pool = full.Networks[k].Pool
		}
		for k := range next.Services {
			s := &next.Services[k]
			want, was := full.Service(s.Name), deployed.Stack.Service(s.Name)
			if want == nil {
				continue
			}
			isReplaced := was == nil || hasWorkCopies(was) || manifest.EffectOf(was, s) == manifest.Replace
			if isEdited {
				s.ContainerFiles = want.ContainerFiles
			}
			editMounts(s, func(container string, m *manifest.Mount) {
				switch marked := findWorkCopy(want, container, m); {
				case marked == nil:
				case isReplaced:
					m.ReadOnly, m.Checkout = marked.ReadOnly, true
				case !marked.ReadOnly:
					out.Problems = append(out.Problems, readOnlyNotice(next, container, m.Target))
				}
			})
		}
	}
	manifest.SortProblems(out.Problems)
	out.Problems = slices.Compact(out.Problems)
	return &out
}

func readOnlyNotice(stack *manifest.Stack, container, target string) manifest.Problem {
	message := target + " stays read-only until a commit replaces the service's tasks; add :ro to keep it so"
	return NoticeAt(stack, container, ".mounts["+target+"]", readOnlyKeptRule, message)
}

func hasWorkCopies(s *manifest.Service) bool {
	return lookup.HasMount(s, func(m manifest.Mount) bool { return m.Checkout })
}

// findWorkCopy returns the mount of s that is the marked form of plain, or nil.
func findWorkCopy(s *manifest.Service, container string, plain *manifest.Mount) *manifest.Mount {
	if c := s.Container(container); c != nil {
		for i, m := range c.Mounts {
			if m.Checkout && m.Target == plain.Target && m.Digest == plain.Digest {
				return &c.Mounts[i]
			}
		}
	}
	return nil
}

// editMounts calls edit for each mount of s, after giving s its own containers and mounts.
func editMounts(s *manifest.Service, edit func(container string, m *manifest.Mount)) {
	s.Containers = slices.Clone(s.Containers)
	for i := range s.Containers {
		c := &s.Containers[i]
		c.Mounts = slices.Clone(c.Mounts)
		for k := range c.Mounts {
			edit(c.Name, &c.Mounts[k])
		}
	}
}
