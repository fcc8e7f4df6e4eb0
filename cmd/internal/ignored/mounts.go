package ignored

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the ignored files that a service would see under Compose, and that the node lacks.

// MountProblems returns a warning for each mount of a rendered stack with such a file.
func (c Checkout) MountProblems(ctx context.Context, stack *manifest.Stack) (problems []manifest.Problem) {
	layout := sync.OnceValue(func() api.Layout {
		l, _ := api.GetLayout.Call(ctx, c.Client, api.StackQuery{Stack: stack.Name}) // without one, the node has no file
		return l
	})
	mounted := map[string]bool{}
	for _, s := range stack.Services {
		for _, k := range s.Containers {
			for _, m := range k.Mounts {
				mounted[cmp.Or(c.relative(m.Source), path.Join(stack.Dir, m.Source))] = true
			}
		}
	}
	for _, s := range stack.Services {
		for _, k := range s.Containers {
			for _, m := range k.Mounts {
				source := path.Join(stack.Dir, m.Source)
				names := c.ignoredOf(m, source, mounted)
				if len(names) == 0 || layout().IsEjected {
					continue
				}
				copied, hasCopy := nodeCopy(layout(), k.Name, m)
				for _, name := range names {
					if hasCopy && (copied == "" || !isEdited(filepath.Join(c.Options.Root, source, name), filepath.Join(copied, name))) {
						continue
					}
					file := path.Join(source, name)
					advice := "commit it, with SOPS if it has secrets, or use a host path"
					if hasCopy || m.Checkout {
						advice = "run `gitopsctl cp " + manifest.ShellWord(file) + " " +
							manifest.ShellWord(state.ServiceKey(stack.Name, s.Name)+":"+path.Dir(path.Join(m.Target, name))) + "`"
					}
					if name == "." && hasCopy {
						advice = "copy it to " + copied + ", or use a host path"
					}
					problems = append(problems, manifest.Problem{
						Severity: manifest.Warn, Rule: RuleDiffers, Stack: stack.Name, Service: s.Name, File: file,
						Message: "Git ignores this, so the mount at " + m.Target + " does not get what the checkout has; " + advice,
					})
					break
				}
			}
		}
	}
	return problems
}

// relative returns the repository path of a host path in the checkout, or "".
func (c Checkout) relative(name string) string {
	rel, isInside := strings.CutPrefix(name, c.Options.Root+"/")
	if !isInside {
		return ""
	}
	return rel
}

// ignoredOf returns the ignored paths of a mount, relative to its source: the file itself, or those in a directory from
// Git. It leaves out env files, caches and other mounts.
func (c Checkout) ignoredOf(m manifest.Mount, source string, mounted map[string]bool) (names []string) {
	for _, name := range c.Options.Ignored {
		if m.Kind == manifest.MountData && manifest.IsWithin(source, path.Clean(name)) {
			if info, err := os.Stat(filepath.Join(c.Options.Root, source)); err == nil && info.Mode().IsRegular() {
				return []string{"."}
			}
		}
		rel, err := filepath.Rel(source, name)
		isOwn := err == nil && filepath.IsLocal(rel) && !mounted[path.Clean(name)] && !manifest.IsCachePath("/"+rel)
		isToolFile := strings.HasPrefix(path.Base(name), ".gitopsd") || path.Base(name) == ".DS_Store" || strings.HasSuffix(name, ".env")
		if m.Kind == manifest.MountContent && m.Dir && !m.Seed && isOwn && !isToolFile {
			names = append(names, filepath.ToSlash(rel))
		}
	}
	return names
}

// nodeCopy returns where the node keeps what a mount has besides Git's files. The path is empty on another machine.
func nodeCopy(layout api.Layout, container string, m manifest.Mount) (name string, exists bool) {
	for _, w := range layout.Written {
		if m.Checkout && w.Source == m.Source {
			if w.Node != "" || !layout.IsThisMachine() {
				return "", true
			}
			return w.Path, true
		}
	}
	name = layout.Containers[container].Mounts[m.Target].Path
	info, err := os.Stat(name)
	return name, layout.IsThisMachine() && (errors.Is(err, fs.ErrPermission) || err == nil && info.Mode().IsRegular())
}

// isEdited reports whether a path of the checkout has a file that is newer than the node's. One that a program has
// deleted there is as old as its directory.
func isEdited(local, copied string) (found bool) {
	_ = filepath.WalkDir(local, func(name string, entry fs.DirEntry, err error) error { // what cannot be read is no edit
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		other := copied + name[len(local):]
		theirs, err := os.Lstat(other)
		for ; errors.Is(err, fs.ErrNotExist); theirs, err = os.Lstat(other) {
			other = filepath.Dir(other)
		}
		if own, ownErr := entry.Info(); err == nil && ownErr == nil && own.ModTime().Unix() > theirs.ModTime().Unix() {
			found = true
			return fs.SkipAll
		}
		return nil
	})
	return found
}
