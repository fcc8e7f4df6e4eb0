package render

import (
	"path"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// relativeMount is a mount of data that belongs to its stack, with the path that it would have in a checkout.
type relativeMount struct {
	manifest.Mount
	stack   *manifest.Stack
	origin  string
	written string // as in the Compose file
	name    string // from the root of the repository, or from ~
}

// checkSplitData warns about the relative directories that several stacks would share in a checkout. dirs has the
// directory of each stack.
func checkSplitData(b *manifest.Bundle, dirs map[string]string) (problems []manifest.Problem) {
	byName := map[string][]relativeMount{}
	var all []relativeMount
	for i := range b.Stacks {
		for _, m := range relativeMounts(&b.Stacks[i], dirs[b.Stacks[i].Name]) {
			all = append(all, m)
			byName[m.name] = append(byName[m.name], m)
		}
	}
	isReported := map[[2]string]bool{}
	report := func(m, other relativeMount) {
		if key := [2]string{m.stack.Name, m.name}; !isReported[key] {
			isReported[key] = true
			problems = append(problems, m.explainSplit(other))
		}
	}
	for _, inner := range all {
		for dir := inner.name; dir != path.Dir(dir); dir = path.Dir(dir) {
			for _, outer := range byName[dir] {
				if inner.isSplitFrom(outer) {
					report(inner, outer)
					report(outer, inner)
				}
			}
		}
	}
	return problems
}

func relativeMounts(s *manifest.Stack, dir string) (all []relativeMount) {
	for c, m := range mountsOf(s) {
		isDirectory := m.Kind == manifest.MountData || m.Kind == manifest.MountContent && m.Dir && m.Source != ""
		if !isDirectory || s.Format != "" {
			continue
		}
		r := relativeMount{Mount: m, stack: s, origin: c.Name + ".mounts[" + m.Target + "]"}
		parts := strings.Split(m.Source, "/")
		for i := 0; i < len(parts) && parts[i] == "up" && r.isData(); i++ { // data stays below its stack's directory
			parts[i] = ".."
		}
		r.written = path.Join(parts...)
		r.name = path.Join(dir, r.written)
		if _, isHome := s.Origins[r.origin+".home"]; isHome {
			r.written = "~" + strings.TrimPrefix(m.Source, "home")
			r.name = r.written
		}
		all = append(all, r)
	}
	return all
}

func (m relativeMount) isData() bool { return m.Kind == manifest.MountData || m.Seed }

// isSplitFrom reports whether one stack can write what the other will not see. outer is the same directory, or a parent.
func (m relativeMount) isSplitFrom(outer relativeMount) bool {
	isWritten := !m.ReadOnly || !outer.ReadOnly
	hasOwnWarning := m.name != outer.name && outer.Dir
	isOneDirectory := m.isData() && m.stack.DataRoot != "" && m.stack.DataRoot == outer.stack.DataRoot &&
		manifest.IsWithin(m.Source, outer.Source)
	return m.stack != outer.stack && canMeet(m.stack, outer.stack) && isWritten && !hasOwnWarning && !isOneDirectory
}

// explainSplit has the mount's source as its subject if that is data. Committed files may never be written.
func (m relativeMount) explainSplit(other relativeMount) manifest.Problem {
	p := problemAt(manifest.Warn, manifest.RuleDataSplit, m.stack.Name, m.stack.Origin(m.origin),
		"%s is also mounted by stack %s, but neither would see what the other writes; in both stacks, "+
			"mount a host path such as %s instead", m.written, other.stack.Name, path.Join("/srv", strings.TrimPrefix(m.name, "~")))
	if m.isData() {
		p.Subject = m.Source
	} else {
		p.Message += ", or add :ro"
	}
	return p
}
