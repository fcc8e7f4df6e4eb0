package compose

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives mounts the files that Git ignores and the cluster stores, and records those that are missing. Each
// becomes a secret. It is mounted, unless a program can write to its place: programs rename such files and change their owner.

// supplyFiles completes the relative mounts of all containers.
func (c *converter) supplyFiles(sealer *stackvalues.Sealer) {
	c.recordEnvFiles()
	c.recordMounts()
	s := fileSupplier{converter: c, sealer: sealer, named: map[string][]string{}, plaintext: map[string]decryption{}}
	for _, k := range c.containers() {
		for _, m := range slices.Clone(k.AllMounts()) {
			switch {
			case c.Stopped():
				return
			case m.Kind == manifest.MountData:
				s.supplyData(k, m)
			case m.Kind == manifest.MountContent && (m.Dir || m.Seed):
				s.decryptDirectory(k, m)
				s.supplyDirectory(k, m)
			}
		}
	}
	maps.DeleteFunc(c.Tree.Hidden, func(name string, _ bool) bool { return c.hasStoredFilesAt(name) }) // they are not left out
	if len(c.Files)+len(s.plaintext) > 0 {
		sealer.SortSecrets()
	}
}

func (c *converter) containers() (all []*manifest.Container) {
	for i := range c.Out.Services {
		all = append(all, c.Out.Services[i].StartOrder()...)
	}
	return all
}

// recordEnvFiles adds the env files of disabled services, which nothing has read.
func (c *converter) recordEnvFiles() {
	for _, service := range c.project.DisabledServices {
		for _, f := range service.EnvFiles {
			if name, isInside := c.Tree.Rel(f.Path); isInside {
				c.EnvFiles[name] = true
			}
		}
	}
}

// recordMounts tells a survey where ignored files would reach a container, and which paths are data.
func (c *converter) recordMounts() {
	if c.Needs == nil {
		return
	}
	c.Needs.EnvFiles = sortedKeys(c.EnvFiles)
	for _, k := range c.containers() {
		for _, m := range k.Mounts {
			name, isRelative := c.relative[[2]string{k.Name, m.Target}]
			if inCheckout, isInside := c.Tree.Rel(m.Source); m.Kind == manifest.MountBind && isInside && !isRelative {
				c.recordWriter(inCheckout, m.ReadOnly)
			} else if isRelative {
				c.Needs.Mounts = append(c.Needs.Mounts, stackvalues.MountedPath{
					Path: name, IsCommitted: m.Kind == manifest.MountContent && !m.Seed, IsWritable: !m.ReadOnly,
					IsForeign: m.Seed || m.Kind == manifest.MountBind,
				})
			}
		}
	}
	for _, service := range c.project.DisabledServices {
		for _, v := range service.Volumes {
			if name, isInside := c.Tree.Rel(v.Source); isInside {
				c.recordWriter(name, v.ReadOnly)
			}
		}
	}
}

// recordWriter records a path as data if Git has no files there, and a mount that gets no stored files writes to it.
func (c *converter) recordWriter(name string, isReadOnly bool) {
	if isReadOnly {
		return
	}
	if got, err := c.Tree.Fork().Content(name); got.OnlyPlaceholders || err != nil && c.Tree.IsAbsent(name) {
		c.Needs.Mounts = append(c.Needs.Mounts, stackvalues.MountedPath{Path: name, IsWritable: true, IsForeign: true})
	}
}

type fileSupplier struct {
	*converter
	sealer    *stackvalues.Sealer
	named     map[string][]string   // see [checkout.Tree.NamedIgnoredFiles], by directory
	plaintext map[string]decryption // by file
}

// targetOf returns where a mount of a directory shows a path below it.
func targetOf(m manifest.Mount, dir, name string) string {
	if dir == "." {
		return path.Join(m.Target, name)
	}
	return path.Join(m.Target, strings.TrimPrefix(name, dir))
}

// isCovered reports whether something else is mounted at a target inside a mount, or on the way to it.
func isCovered(k *manifest.Container, m manifest.Mount, target string) bool {
	covers := func(other string) bool { return len(other) > len(m.Target) && manifest.IsWithin(target, other) }
	return slices.ContainsFunc(k.AllMounts(), func(o manifest.Mount) bool { return covers(o.Target) }) ||
		slices.ContainsFunc(k.Secrets, func(use manifest.SecretUse) bool { return covers(use.Target) }) ||
		slices.ContainsFunc(k.Templates, func(t manifest.FileTemplate) bool { return covers(t.Target) })
}

// addFile gives a container a stored file at a target in a mount.
func (s fileSupplier) addFile(k *manifest.Container, m manifest.Mount, file, target string, isCopied bool) {
	v := s.Files[file]
	use := manifest.SecretUse{Target: target, Mode: v.Mode, UID: v.UID, GID: v.GID}
	if isCopied {
		use.CopyInto = m.Target
	}
	s.sealer.AddFile(k, use, v.FileContent(), s.positionOfMount(k, m))
	if isData := isCopied && m.Kind == manifest.MountData; s.Needs != nil && !isData {
		s.Needs.Inputs.Stored[[2]string{k.Name, target}] = file
	}
}

func (s fileSupplier) positionOfMount(k *manifest.Container, m manifest.Mount) manifest.Pos {
	return s.Out.Origin(k.Name + ".mounts[" + m.Target + "]")
}

// supplyDirectory adds the stored files of a committed directory. The commit's own files win.
func (s fileSupplier) supplyDirectory(k *manifest.Container, m manifest.Mount) {
	if m.Seed {
		return
	}
	dir := path.Join(s.plan.Dir, m.Source)
	for _, file := range sortedKeys(s.Files) {
		target := targetOf(m, dir, file)
		isOwn := file != dir && manifest.IsWithin(file, dir) && !isCovered(k, m, target)
		if isOwn && !s.EnvFiles[file] && s.Tree.IsAbsent(file) {
			s.addFile(k, m, file, target, m.Checkout)
		}
	}
	s.recordMissing(k, m, dir)
}

// recordMissing records the files that a .gitignore names in a mounted directory, and that nothing supplies.
func (s fileSupplier) recordMissing(k *manifest.Container, m manifest.Mount, dir string) {
	if _, isKnown := s.named[dir]; !isKnown {
		s.named[dir] = s.Tree.NamedIgnoredFiles(dir)
	}
	for _, file := range s.named[dir] {
		mayBeGenerated := m.Checkout && !isWrittenByHand(file)
		isNoInput := mayBeGenerated || isOutput(file) || s.EnvFiles[file] || manifest.IsToolPath(strings.TrimPrefix(file, dir+"/"))
		if isNoInput || isCovered(k, m, targetOf(m, dir, file)) || s.isSupplied(file) {
			continue
		}
		s.Lack(manifest.InputIgnored, s.fromStack(file))
		if s.Needs != nil {
			s.Needs.NamedFiles = append(s.Needs.NamedFiles, file)
		}
	}
}

var (
	// loginNames are of files that list who may use a program.
	loginNames = strings.Fields("passwd password htpasswd .htpasswd pwfile passwordfile acl aclfile")
	// outputNames are of what builds and programs leave behind. A .gitignore lists them whether or not they exist.
	outputNames = strings.Fields(`dist build out target coverage vendor cache .cache tmp temp logs data
		package-lock.json yarn.lock pnpm-lock.yaml composer.lock .env.local`)
)

func isWrittenByHand(file string) bool {
	return slices.Contains(configEndings, path.Ext(file)) || slices.Contains(loginNames, path.Base(file))
}

// isOutput reports whether an ignored path is an output or a note. It is stored if it exists, but no stack waits for it.
func isOutput(file string) bool {
	return slices.Contains(outputNames, path.Base(file)) || path.Ext(file) == ".md"
}

// isSupplied reports whether an ignored path has stored files, or data of the stack.
func (s fileSupplier) isSupplied(name string) bool {
	return s.hasStoredFilesAt(name) || slices.ContainsFunc(s.writtenData(), overlaps(s.dataPath(name)))
}

func (c *converter) hasStoredFilesAt(name string) bool {
	return slices.ContainsFunc(sortedKeys(c.Files), func(file string) bool { return manifest.IsWithin(file, name) })
}

// dataPath returns the source that a data mount of a repository path has.
func (c *converter) dataPath(name string) string { return kept(c.fromStack(name)) }

func overlaps(name string) func(string) bool {
	return func(other string) bool { return manifest.IsWithin(name, other) || manifest.IsWithin(other, name) }
}

// writtenData returns the sources of the data mounts that a service can write to, also one of a disabled profile.
func (s fileSupplier) writtenData() []string {
	sources := slices.DeleteFunc(slices.Clone(s.Filled), func(source string) bool {
		return !s.Tree.IsAbsent(path.Join(s.plan.Dir, source)) && !s.isDataMount(source)
	})
	for _, k := range s.containers() {
		for _, m := range k.AllMounts() {
			if isData := m.Kind == manifest.MountData || m.Seed; isData && !m.ReadOnly {
				sources = append(sources, m.Source)
			}
		}
	}
	return sources
}

func (s fileSupplier) isDataMount(source string) bool {
	return slices.ContainsFunc(s.containers(), func(k *manifest.Container) bool {
		return slices.ContainsFunc(k.Mounts, func(m manifest.Mount) bool { return m.Kind == manifest.MountData && m.Source == source })
	})
}

// supplyData adds the stored files of a path that is not in the commit: a single file, or a directory that no service writes.
func (s fileSupplier) supplyData(k *manifest.Container, m manifest.Mount) {
	files := slices.DeleteFunc(sortedKeys(s.Files), func(file string) bool {
		return !manifest.IsWithin(s.dataPath(file), m.Source)
	})
	if len(files) == 0 {
		return
	}
	written := s.writtenData()
	isInData := func(name string) bool {
		return slices.ContainsFunc(written, func(dir string) bool { return dir != name && manifest.IsWithin(name, dir) })
	}
	isWritten := slices.Contains(written, m.Source)
	switch isSingleFile := s.dataPath(files[0]) == m.Source; {
	case isInData(m.Source):
	case isSingleFile:
		s.addFile(k, m, files[0], m.Target, isWritten)
		if !isWritten {
			k.Mounts = slices.DeleteFunc(slices.Clone(k.Mounts), func(o manifest.Mount) bool { return o.Target == m.Target })
		}
	case !isWritten:
		for _, file := range files {
			name := s.dataPath(file)
			target := targetOf(m, m.Source, name)
			if !s.EnvFiles[file] && !isInData(name) && !slices.Contains(written, name) && !isCovered(k, m, target) {
				s.addFile(k, m, file, target, false)
			}
		}
		if !slices.ContainsFunc(slices.Concat(written, s.deployed().DataPaths), overlaps(m.Source)) {
			s.replaceWithEmptyDirectory(k, m)
		}
	}
}

func (s fileSupplier) deployed() manifest.DeployedStack {
	name := s.Out.Name // the cache keeps the function
	return s.input.FindDeployed(func(d manifest.DeployedStack) bool { return d.Name == name })
}

// replaceWithEmptyDirectory turns a data mount that has only stored files into content, which ties no task to a node.
func (s fileSupplier) replaceWithEmptyDirectory(k *manifest.Container, m manifest.Mount) {
	at := slices.IndexFunc(k.Mounts, func(o manifest.Mount) bool { return o.Target == m.Target })
	if at < 0 {
		return
	}
	listing := manifest.Canonical([]manifest.ListingEntry{})
	m.Kind, m.Dir, m.Digest = manifest.MountContent, true, checkout.Digest(listing)
	m.Propagation, m.Recursive = "", ""
	s.blobs[m.Digest] = manifest.BlobRef{Data: listing, Size: int64(len(listing))}
	k.Mounts = slices.Clone(k.Mounts)
	k.Mounts[at] = m
	if dir, isOwn := s.relative[[2]string{k.Name, m.Target}]; isOwn {
		s.recordMissing(k, m, dir)
	}
}
