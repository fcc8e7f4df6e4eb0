package render

import (
	"bytes"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// failDecrypted records the SOPS files of a stack in the bundle. It returns the rendering, or a failed one if a file that
// was encrypted no longer is, so that its values reach no plan or spec.
func (l *Loader) failDecrypted(b *manifest.Bundle, r *Rendering) *Rendering {
	name := r.Found.Name
	files := slices.Clone(r.encrypted)
	var problems []manifest.Problem
	for _, file := range l.opts.Values.Encrypted[name] {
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
