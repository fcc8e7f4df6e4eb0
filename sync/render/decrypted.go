package render

import (
	"bytes"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// failDecrypted records the SOPS files of a stack in the bundle. It returns the rendering, or a failed one if a file that
// was encrypted no longer is, so that its values reach no plan or spec.
func (l *Loader) failDecrypted(b *manifest.Bundle, r *Rendering) *Rendering {
	name := r.Found.Name
	files := slices.Clone(r.encrypted)
	var problems []manifest.Problem
	for _, file := range l.formerlyEncrypted(r.Found) {
		if slices.Contains(files, file) {
			continue
		}
		data, err := l.tree.Fork().Read(file)
		if err != nil || len(bytes.TrimSpace(data)) == 0 {
			continue
		}
		files = append(files, file)
		if !sops.HasCiphertext(data) {
			problems = append(problems, problemAt(manifest.Error, "sops-decrypted", name, manifest.Pos{File: file},
				"the file was encrypted with SOPS, and is now in clear text; change its secrets, because Git has them now, "+
					"and encrypt it again with `sops encrypt -i`, or rename it if it has no secrets any more"))
		}
	}
	if len(files) > 0 {
		if b.Encrypted == nil {
			b.Encrypted = map[string][]string{}
		}
		slices.Sort(files)
		b.Encrypted[name] = slices.Compact(files)
	}
	if len(problems) == 0 {
		return r
	}
	failed := *r
	failed.Stack = nil
	failed.Problems = problems // the others may quote a value
	return &failed
}

// formerlyEncrypted returns the paths at which a stack had SOPS files, also if it has been moved or renamed since.
func (l *Loader) formerlyEncrypted(stack manifest.FoundStack) []string {
	known := l.opts.Values.Encrypted
	if len(known) == 0 {
		return nil
	}
	files := slices.Clone(known[stack.Name])
	for _, d := range l.deployed() {
		isMoved := d.Name == stack.Name && d.Dir != stack.Dir
		isRenamed := d.Dir == stack.Dir && !slices.Contains(l.stackNames, d.Name)
		for _, file := range known[d.Name] {
			if isRenamed {
				files = append(files, file)
			} else if isMoved {
				files = append(files, path.Join(stack.Dir, strings.TrimPrefix(file, d.Dir+"/")))
			}
		}
	}
	return files
}
