package render

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// WithoutParts drops the discovered stacks whose files another stack includes, and returns a notice for each.
// Stacks that only include each other are kept, because their own problems report the cycle.
func WithoutParts(all []*Rendering) (kept []*Rendering, notices []manifest.Problem) {
	includer := findIncluders(all)
	for _, r := range all {
		if r.IsNotAStack {
			notice := r.Problems[0]
			notice.Stack = ""
			notices = append(notices, notice)
			continue
		}
		top := includer[r]
		for steps := 0; top != nil && includer[top] != nil && steps < len(all); steps++ {
			top = includer[top]
		}
		if top == nil || includer[top] != nil {
			kept = append(kept, r)
			continue
		}
		notices = append(notices, manifest.Problem{
			Severity: manifest.Notice, Rule: "part", File: r.Found.Files[0],
			Message: fmt.Sprintf("this file is part of stack %s (%s); to also deploy it separately, "+
				"list its path under stacks: in %s", top.Found.Name, top.Found.Files[0], settings.FileName),
		})
	}
	return kept, notices
}

// findIncluders maps each discovered stack to the first stack that includes one of its files.
func findIncluders(all []*Rendering) map[*Rendering]*Rendering {
	owner := map[string]*Rendering{} // by file
	for _, r := range all {
		for _, f := range r.Found.Files {
			if !slices.Contains(r.Includes, f) || owner[f] == nil { // Files can name the file of another directory
				owner[f] = r
			}
		}
	}
	includer := map[*Rendering]*Rendering{}
	canInclude := func(r, part *Rendering) bool {
		return part != nil && !areInstances(part, r) && !part.isDeclared && includer[part] == nil
	}
	for _, r := range all {
		for _, f := range r.Includes {
			if canInclude(r, owner[f]) {
				includer[owner[f]] = r
			}
		}
	}
	for _, r := range all {
		if len(r.Unparsed) == 0 {
			continue
		}
		for f, part := range owner {
			if canInclude(r, part) && r.mayInclude(f) {
				includer[part] = r
			}
		}
	}
	for _, r := range all {
		if !isListed(r) || len(r.Found.Files) == 0 {
			continue
		}
		if first := owner[r.Found.Files[0]]; includer[first] != nil && areInstances(first, r) && canInclude(includer[first], r) {
			includer[r] = includer[first]
		}
	}
	return includer
}

// areInstances reports whether two renderings are the same, or one directory that is listed for two nodes.
func areInstances(a, b *Rendering) bool {
	return a == b || a.listing.Node != b.listing.Node && a.Found.Dir == b.Found.Dir
}

// mayInclude reports whether the stack's unparsed files contain the path of a file.
func (r *Rendering) mayInclude(file string) bool {
	rel, err := filepath.Rel(filepath.FromSlash(r.Found.Dir), filepath.FromSlash(file))
	return err == nil && bytes.Contains(r.Unparsed, []byte(filepath.ToSlash(rel)))
}
