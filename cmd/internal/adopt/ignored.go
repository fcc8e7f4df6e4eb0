package adopt

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cmd/internal/ignored"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file gives a mounted repository directory the files that Git ignores in it. The cluster stores the small ones, and
// the node gets a copy of all that are in a writable mount.

// findIgnored lists what Git ignores in the work tree of a project. Without one, that is all that the commit lacks.
func (m *move) findIgnored(ctx context.Context) (err error) {
	dir := resolve(m.project.dir)
	m.ignored = []string{dir}
	if root := EnclosingWorkTree(dir); root != "" {
		m.ignored, err = ignored.List(ctx, root)
		for i, name := range m.ignored {
			m.ignored[i] = filepath.Join(root, name)
		}
	}
	m.project.ignored = m.ignored
	return err
}

// filesToStore returns the ignored files of the committed directories that the project mounts.
func (m *move) filesToStore() (sets []manifest.VariableSet, err error) {
	root := EnclosingWorkTree(resolve(m.project.dir))
	if root == "" {
		return nil, nil
	}
	var names []string
	for _, name := range m.ignored {
		names = append(names, strings.TrimPrefix(name, root+"/"))
	}
	survey := m.local // the other mounts are copied or used in place
	survey.Mounts = slices.DeleteFunc(slices.Clone(survey.Mounts), func(at render.MountedPath) bool { return !at.IsCommitted })
	files, err := ignored.Files(root, names, &survey)
	for _, f := range files {
		if f.Obstacle == "" {
			sets = append(sets, f.Set)
		}
	}
	return sets, err
}

// ignoredIn returns the ignored paths that belong to a mounted directory, relative to it.
func (p *project) ignoredIn(source string) (names []string) {
	if info, err := os.Stat(source); err != nil || !info.IsDir() {
		return nil
	}
	for _, name := range p.ignored {
		if data.IsWithin(source, name) {
			return []string{"."}
		}
		rel, isOwn := strings.CutPrefix(name, source+"/")
		for ; isOwn && name != source; name = filepath.Dir(name) {
			isOwn = !p.isSeparate(source, name)
		}
		if isOwn {
			names = append(names, rel)
		}
	}
	return names
}

// carryIgnored copies those files to where the node takes them from at the first start.
func (a *Adoption) carryIgnored(ctx context.Context, m *move) error {
	if len(m.plan.checkouts) == 0 {
		return nil
	}
	if err := m.findIgnored(ctx); err != nil { // a program may have added some
		return err
	}
	for source, checkout := range m.plan.checkouts {
		record := state.Volume{Kind: manifest.Mount{Checkout: true, Dir: true}.VolumeKind(), Name: m.stack + "/" + source}
		tree := filepath.Join(volume.Dir(m.layout.DataRoot, "", record), volume.CarriedDir)
		if err := os.RemoveAll(tree); err != nil {
			return err
		}
		for _, name := range m.project.ignoredIn(checkout) {
			from := filepath.Join(checkout, name)
			if info, err := os.Lstat(from); err == nil && info.Mode()&(fs.ModeSocket|fs.ModeNamedPipe) != 0 {
				continue
			}
			if err := copyEntry(ctx, from, filepath.Join(tree, name)); err != nil {
				return err
			}
		}
	}
	return nil
}
