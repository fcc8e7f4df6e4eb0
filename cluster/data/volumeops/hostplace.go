package volumeops

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file locates host paths. Any directory on the way to one may be writable by a container, so they are read and
// written through a view: a private mount of their file system on which the kernel follows no symbolic link.

// viewsDir is the directory below the data root in which views are mounted.
const viewsDir = "host"

// locateIn returns the place of one of a part's volumes. It refuses a host path that the service may not write.
func (s *service) locateIn(op *volumes.Operation, part volumes.Part, vol state.Volume) (p *place, err error) {
	host := part.HostPaths[vol.Name]
	if host != "" && op.To == s.ID {
		host = part.Destinations[vol.Name]
	}
	mounted := func() []string { return coverage.MountedPaths(s.View(), s.ID) }
	switch {
	case isServed(part):
		p, err = locateHostPath(s.cfg.DataRoot, op.ID, vol, s.servedPath(vol), mounted)
	case host == "":
		p, err = locate(s.cfg.DataRoot, part.DataRoot, op.ID, vol)
		if err == nil && part.Copy != "" {
			p.avoidTrees(s.cfg.DataRoot, mounted)
		}
	default:
		resolve := s.Worker.ResolveHostPath
		if op.Kind == volumes.Backup && len(part.Policy.Include) > 0 {
			resolve = s.Worker.ResolveReadableHostPath
		}
		var real string
		real, err = resolve(part.Source, op.Stack, part.Service, host)
		if isOwnWork := op.Phase == volumes.Discarding && real != ""; err == nil || isOwnWork {
			p, err = locateHostPath(s.cfg.DataRoot, op.ID, vol, real, mounted)
		}
	}
	if err != nil {
		return nil, err
	}
	p.leftOut = part.LeftOut[vol.Name]
	p.mounts = slices.DeleteFunc(p.mounts, func(rel string) bool { return volumes.IsWithinAny(rel, p.leftOut) })
	p.leftOut = slices.Concat(p.leftOut, p.mounts)
	return p, nil
}

// isInTree reports whether containers see a directory. A mount that contains the data root, such as /, does not count.
func isInTree(dir, nodeRoot string, mounted []string) bool {
	return slices.ContainsFunc(mounted, func(tree string) bool {
		return manifest.IsWithin(dir, tree) && !manifest.IsWithin(nodeRoot, tree)
	})
}

// avoidTrees moves the work directory of a place below a stack's data root to the node's, if containers would see it.
func (p *place) avoidTrees(nodeRoot string, mounted func() []string) {
	nodeRoot, err := filepath.EvalSymlinks(nodeRoot)
	if err != nil || !p.isForeign {
		return
	}
	other := filepath.Join(nodeRoot, volume.WorkDir, filepath.Base(p.work)+"-"+manifest.Hash(p.base)[:8])
	p.homes = append(p.homes, other)
	if isInTree(p.base, nodeRoot, mounted()) {
		p.homes = []string{other}
	}
	p.findWork(p.nearby, other)
}

// findWork selects the work directory that an earlier phase has created, or else the best one.
func (p *place) findWork(others ...string) {
	p.work = p.homes[0]
	for _, dir := range slices.Concat(p.homes, others) {
		if _, err := os.Lstat(p.outside(dir)); err == nil {
			p.work = dir
			return
		}
	}
}

// locateHostPath returns the place of a path without symbolic links. Its homes are the top of its disk and the data root.
// mounted returns the host paths that containers mount.
func locateHostPath(nodeRoot, operation string, vol state.Volume, real string, mounted func() []string) (*place, error) {
	device := deviceOf(real) // first, because it triggers an automount
	nodeRoot, err := filepath.EvalSymlinks(nodeRoot)
	if err != nil {
		return nil, err
	}
	mounts, err := volume.MountPoints()
	if err != nil {
		return nil, err
	}
	mountOf := func(name string) string {
		for name != "/" && !slices.Contains(mounts, name) {
			name = filepath.Dir(name)
		}
		return name
	}
	isNear := func(dir string) bool { return mountOf(dir) == mountOf(real) && deviceOf(dir) == device }
	id := manifest.Hash(vol.Name)[:8]
	p := &place{vol: vol, view: filepath.Join(nodeRoot, viewsDir, id), isForeign: true}
	p.base = filepath.Join(p.view, mountOf(real))
	p.path = filepath.Join(p.view, real)
	p.isOnDisk = func(path string) bool { return mountOf(path) == mountOf(real) }
	workIn := func(dir string) string {
		if p.isOnDisk(dir) {
			dir = filepath.Join(p.view, dir)
		}
		return filepath.Join(dir, volume.WorkDir, fmt.Sprintf("%s-%s-%.40s", operation, id, filepath.Base(real)))
	}
	top := real
	for top != "/" && isNear(filepath.Dir(top)) {
		top = filepath.Dir(top)
	}
	beside := real
	if top != real {
		beside = filepath.Dir(real)
	}
	p.homes = []string{workIn(nodeRoot)}
	p.nearby = workIn(beside)
	switch {
	case isNear(nodeRoot):
		p.nearby = workIn(nodeRoot)
	case top != real && top != "/" && !isInTree(top, nodeRoot, mounted()):
		p.homes = []string{workIn(top), workIn(nodeRoot)}
		p.nearby = workIn(top)
	}
	p.findWork(workIn(top), workIn(beside))
	slices.Sort(mounts)
	for _, mount := range mounts {
		if rel, isInside := volumes.PathInside(mount, real); isInside && !volumes.IsWithinAny(rel, p.mounts) {
			p.mounts = append(p.mounts, rel)
		}
	}
	return p, nil
}

// deviceOf returns the device of a path, or of its nearest parent that exists.
func deviceOf(name string) uint64 {
	var st unix.Stat_t
	for unix.Stat(name+"/.", &st) != nil && name != "/" {
		name = filepath.Dir(name)
	}
	return st.Dev
}

// outside returns one of the place's paths as it is outside the view.
func (p *place) outside(name string) string { return cmp.Or(strings.TrimPrefix(name, p.view), "/") }

// workNames are the directories that gitopsd may keep in a host path.
var workNames = []string{volume.WorkDir, volume.IdentityDir}

// skips reports whether a relative path is left out of the place's backups and restores.
func (p *place) skips(rel string) bool {
	return slices.Contains(p.leftOut, rel) || p.view != "" && slices.Contains(workNames, filepath.Base(rel))
}

// withPlaces calls f on a thread on which the paths of the places are valid, and lead through no symbolic link.
func withPlaces(places []*place, f func() error) error {
	bases := map[string]bool{}
	for _, p := range places {
		if p.view == "" {
			bases[p.base] = true
		}
	}
	err := withoutSymlinks(state.Keys(bases), func() error {
		for _, p := range places {
			if err := p.mountView(); err != nil {
				return fmt.Errorf("mount %s with nosymfollow: %w", p.base, err)
			}
		}
		return f()
	})
	if err != nil {
		return viewError{err, places}
	}
	return nil
}

func (p *place) mountView() error {
	if p.view == "" {
		return nil
	}
	disk, err := runtime.OpenReal(p.outside(p.base))
	if err != nil {
		return err
	}
	defer disk.Close()
	if err := os.MkdirAll(p.base, 0o700); err != nil {
		return err
	}
	source := fmt.Sprintf("/proc/self/fd/%d", disk.Fd())
	if err = bindWithoutSymlinks(source, p.base, 0); errors.Is(err, unix.EINVAL) {
		return bindWithoutSymlinks(source, p.base, unix.MS_REC) // a user namespace may not uncover mount points
	}
	return err
}

// viewError names paths as users know them.
type viewError struct {
	cause  error
	places []*place
}

func (e viewError) Unwrap() error { return e.cause }

func (e viewError) Error() string {
	text := e.cause.Error()
	for _, p := range e.places {
		text = strings.ReplaceAll(text, p.view, "")
	}
	return text
}
