package compose

import (
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes a mounted repository directory show what the stack writes below it, as a checkout would.

// writtenPath is a path of the repository whose content is not that of the commit.
type writtenPath struct {
	name    string // from the root of the repository
	mount   manifest.Mount
	service *manifest.Service
}

// writtenPaths lists them with each directory before its content. A committed directory that one service only reads
// becomes a work copy if another can write to it through its parent.
func (c *converter) writtenPaths() (all []writtenPath) {
	var read []writtenPath
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		for _, k := range s.StartOrder() {
			for j, m := range k.Mounts {
				name, isRelative := c.relative[[2]string{k.Name, m.Target}]
				w := writtenPath{name, m, s}
				isCommittedDir := m.Kind == manifest.MountContent && m.Dir && !m.Seed && !k.Reloads(m)
				w.mount.Checkout = m.Checkout || isCommittedDir
				isShareable := isCommittedDir || m.Kind == manifest.MountData || m.Seed
				switch {
				case !isRelative:
				case !m.ReadOnly:
					all = append(all, w)
				case isShareable && c.isWritableFromAbove(w):
					k.Mounts[j] = w.mount
					read = append(read, w)
				}
			}
		}
	}
	for _, w := range read {
		if !slices.ContainsFunc(all, func(o writtenPath) bool { return o.name == w.name }) {
			all = append(all, w)
		}
	}
	slices.SortStableFunc(all, func(a, b writtenPath) int { return strings.Compare(a.name, b.name) })
	return all
}

// isWritableFromAbove reports whether a container can write to a path through its work copy of a parent directory.
func (c *converter) isWritableFromAbove(w writtenPath) bool {
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		for _, k := range s.StartOrder() {
			for _, parent := range k.Mounts {
				m, isBelow := c.nestedMount(k, parent, w)
				isPossible := !m.Checkout || nestingObstacle(s, s.Placement.Constraints, m, w) == ""
				if isBelow && parent.Checkout && !parent.ReadOnly && isPossible {
					return true
				}
			}
		}
	}
	return false
}

// nestWrittenPaths sets [manifest.Container.Nested], and warns where it cannot.
func (c *converter) nestWrittenPaths() {
	written := c.writtenPaths()
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		constraints := s.Placement.Constraints // of the node that has all of its data
		for _, k := range s.StartOrder() {
			for _, parent := range k.Mounts {
				for _, w := range written {
					m, isBelow := c.nestedMount(k, parent, w)
					if !isBelow {
						continue
					}
					pos := c.Out.Origin(k.Name + ".mounts[" + parent.Target + "]")
					if why := nestingObstacle(s, constraints, m, w); why != "" && !m.Checkout {
						c.Add(manifest.Warn, manifest.RuleDataUnseen, pos, k.Name, "%s does not show the data of %s, because %s; "+
							"mount the data itself, or a tmpfs to hide it", m.Target, w.service.Name, why)
					} else if why == "" {
						k.Nested = append(k.Nested, m)
						if len(constraints) == 0 && !m.Checkout {
							constraints = w.service.Placement.Constraints
						}
					}
				}
			}
			k.Nested = slices.Clone(k.Nested)
			slices.SortStableFunc(k.Nested, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
		}
	}
}

// nestedMount returns the mount that shows a written path below parent, if the container needs one.
func (c *converter) nestedMount(k *manifest.Container, parent manifest.Mount, w writtenPath) (manifest.Mount, bool) {
	dir, isRelative := c.relative[[2]string{k.Name, parent.Target}]
	if !isRelative || !parent.Dir || w.name == dir || !manifest.IsWithin(w.name, dir) {
		return manifest.Mount{}, false
	}
	m := w.mount
	m.Target = path.Join(parent.Target, strings.TrimPrefix(w.name, dir+"/"))
	m.ReadOnly = parent.ReadOnly
	m.Relabel = parent.Relabel
	// A seed is a data directory that contains the others. A work copy stays apart from a writable one.
	isShownAnyway := parent.Seed && !m.Checkout
	staysApart := m.Checkout && !parent.ReadOnly && parent.Seed
	isCovered := slices.ContainsFunc(k.AllMounts(), func(o manifest.Mount) bool {
		return len(o.Target) > len(parent.Target) && manifest.IsWithin(m.Target, o.Target) && !o.Checkout || o.Target == m.Target
	})
	return m, !isShownAnyway && !staysApart && !isCovered
}

// nestingObstacle says why a service cannot get a nested mount, or returns "".
func nestingObstacle(s *manifest.Service, constraints []string, m manifest.Mount, w writtenPath) string {
	needsSeveralNodes := func(s *manifest.Service) bool {
		hasReplicas := s.Replicas > 1 || s.Autoscale != nil
		return s.IsGlobal() || hasReplicas && s.Placement.MaxPerNode > 0
	}
	theirs := w.service.Placement
	hasOtherConstraints := len(constraints) > 0 && len(theirs.Constraints) > 0 && !slices.Equal(constraints, theirs.Constraints)
	switch {
	case m.Kind == manifest.MountBind:
		return "it is kept in a host path"
	case s == w.service || m.Shared:
		return ""
	case needsSeveralNodes(s) || needsSeveralNodes(w.service):
		return "one of the two services runs on several nodes"
	case hasOtherConstraints || len(s.Placement.AntiAffinity)+len(theirs.AntiAffinity) > 0:
		return "their placement may keep the services on different nodes"
	}
	return ""
}
