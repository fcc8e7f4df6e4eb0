package treepatch

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
)

// Scope limits a patch to some paths, because its source lacks the other files of a large tree.
type Scope struct {
	// Roots are patched with all that is below them. One that the source lacks is removed.
	Roots []string
	// Vacated are directories that the source lacks. They are removed if they end up empty.
	Vacated []string
	// Moves rename files within the live tree.
	Moves []Move
}

// Move has two relative paths.
type Move struct{ From, To string }

// Reversed returns the scope that undoes a patch from its saved tree.
func (s *Scope) Reversed() *Scope {
	if s == nil {
		return nil
	}
	reversed := &Scope{Roots: s.Roots, Vacated: s.Vacated}
	for _, m := range s.Moves {
		reversed.Moves = append(reversed.Moves, Move{From: m.To, To: m.From})
	}
	return reversed
}

// scopeRole is what a path is to a scope.
type scopeRole int

const (
	outside scopeRole = iota
	passage           // a directory on the way to other paths, which stays if the source lacks it
	vacated
	patched
)

func (p *Patch) roleOf(name string) scopeRole {
	if p.Scope == nil {
		return patched
	}
	if p.roles == nil {
		p.roles = map[string]scopeRole{".": passage}
		add := func(names []string, role scopeRole) {
			for _, name := range names {
				p.roles[name] = max(p.roles[name], role)
				for dir := path.Dir(name); p.roles[dir] == outside; dir = path.Dir(dir) {
					p.roles[dir] = passage
				}
			}
		}
		add(p.Scope.Roots, patched)
		add(p.Scope.Vacated, vacated)
	}
	for dir := name; dir != "."; {
		if dir = path.Dir(dir); p.roles[dir] == patched {
			return patched
		}
	}
	return p.roles[name]
}

func (p *Patch) skips(name string) bool { return p.Skip(name) || p.roleOf(name) == outside }

// applyMoves renames the files that still have their former names. A missing directory gets the owner and mode of the one
// that the file leaves.
func (p *Patch) applyMoves(ctx context.Context) error {
	if p.Scope == nil {
		return nil
	}
	for _, m := range p.Scope.Moves {
		if !filepath.IsLocal(m.From) || !filepath.IsLocal(m.To) {
			return fmt.Errorf("%q or %q is outside the directory", m.From, m.To)
		}
		from, fromErr := lookUp(p.Live, m.From, true)
		to, toErr := lookUp(p.Live, m.To, true)
		model, modelErr := lookUp(p.Live, path.Dir(m.From), true)
		if err := cmp.Or(fromErr, toErr, modelErr, p.step(ctx)); err != nil {
			return err
		}
		if from.kind() == 0 || to.kind() != 0 {
			continue
		}
		if err := p.createLike(model, path.Dir(m.To)); err != nil {
			return err
		}
		if err := os.Rename(from.path, to.path); err != nil {
			return err
		}
	}
	return nil
}

func (p *Patch) createLike(model *entry, name string) error {
	dir, err := lookUp(p.Live, name, true)
	if err != nil || dir.kind() != 0 {
		return err
	}
	if err := p.createLike(model, path.Dir(name)); err != nil {
		return err
	}
	if err := os.Mkdir(dir.path, 0o700); err != nil {
		return err
	}
	return copyMetadata(model, dir.path)
}
