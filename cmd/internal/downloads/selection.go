package downloads

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
)

// This file selects what a base or chart needs from a repository that is too large to keep as a whole.

var (
	kustomizationFiles = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}
	possiblePath       = regexp.MustCompile(`[^\s"',=:\[\]{}#]+`)
)

// selection collects files of a checkout. It takes every word of a kustomization that names a file for a reference, so
// that it need not know the fields of Kustomize.
type selection struct {
	fileSet
	tree fs.FS
	seen map[string]bool
}

func newSelection(tree fs.FS) *selection { return &selection{tree: tree, seen: map[string]bool{}} }

func (s *selection) addFile(name string) error {
	if _, ok := s.files[name]; ok {
		return nil
	}
	data, err := fs.ReadFile(s.tree, name)
	return s.add(name, int64(len(data)), func() ([]byte, error) { return data, err })
}

// addAll adds every regular file below a directory.
func (s *selection) addAll(dir string) error {
	return fs.WalkDir(s.tree, dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		return s.addFile(name)
	})
}

// typeOf returns the type of an entry, without following a link on the way to it.
func (s *selection) typeOf(name string) (fs.FileMode, bool) {
	info, err := fs.Lstat(s.tree, name)
	if err != nil {
		return 0, false
	}
	if name != "." {
		if parent, _ := s.typeOf(path.Dir(name)); !parent.IsDir() {
			return 0, false
		}
	}
	return info.Mode().Type(), true
}

// find returns the first of some files that a directory has, or "".
func (s *selection) find(dir string, names ...string) string {
	for _, name := range names {
		if kind, ok := s.typeOf(path.Join(dir, name)); ok && kind.IsRegular() {
			return path.Join(dir, name)
		}
	}
	return ""
}

// addPath adds a file, a kustomization with what it refers to, a chart, or the manifests of any other directory.
func (s *selection) addPath(name string) error {
	kind, ok := s.typeOf(name)
	if !ok || s.seen[name] {
		return nil // the renderer reports a missing path
	}
	s.seen[name] = true
	switch kustomization := s.find(name, kustomizationFiles...); {
	case kind.IsRegular():
		return s.addFile(name)
	case !kind.IsDir():
		return nil
	case kustomization != "":
		return s.addWithReferences(kustomization, name)
	case s.find(name, "Chart.yaml") != "":
		return s.addAll(name)
	}
	entries, err := fs.ReadDir(s.tree, name)
	for _, e := range entries {
		if e.IsDir() || isYAML(e.Name()) {
			if err := s.addPath(path.Join(name, e.Name())); err != nil {
				return err
			}
		}
	}
	return err
}

func isYAML(name string) bool { return slices.Contains([]string{".yaml", ".yml"}, path.Ext(name)) }

// addWithReferences adds a file and what it names relative to dir. The configuration of a transformer names files too.
func (s *selection) addWithReferences(file, dir string) error {
	if s.seen[dir+"\x00"+file] {
		return nil
	}
	s.seen[dir+"\x00"+file] = true
	isKustomization := slices.Contains(kustomizationFiles, path.Base(file))
	err := s.addFile(file)
	if !isKustomization && !isYAML(file) {
		return err
	}
	for _, word := range possiblePath.FindAllString(string(s.files[file]), -1) {
		name := path.Join(dir, word)
		if !isKustomization && path.Ext(word) == "" {
			continue
		}
		switch kind, ok := s.typeOf(name); {
		case err != nil || !ok:
		case kind.IsRegular():
			err = s.addWithReferences(name, dir)
		case isKustomization && s.find(name, kustomizationFiles...) != "":
			err = s.addPath(name)
		}
	}
	return err
}
