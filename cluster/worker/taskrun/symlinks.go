package taskrun

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// dataDir returns the real path of a stack's data or seed. Symbolic links within the stack's own directory are allowed,
// and policy evaluates those that lead out of it.
func (j *Job) dataDir(c *manifest.Container, m manifest.Mount) (string, error) {
	if !filepath.IsLocal(m.Source) {
		return "", &reasonError{catalog.VolumeLink, true, fmt.Errorf(
			"path %s is outside the stack's data directory; use a path inside it", m.Source)}
	}
	dir := j.volumeDir(c, m)
	if j.Stack.DataRoot != "" {
		return j.ResolveHostPath(dir, m.ReadOnly) // policy evaluated it as a host path
	}
	own, err := ResolveLinks(volume.Dir(j.cfg.DataRoot, "", state.Volume{Kind: m.Kind, Name: j.Task.Stack}))
	if err != nil {
		return "", err
	}
	real, err := ResolveLinks(dir)
	if err != nil || real == own || strings.HasPrefix(real, own+"/") {
		return real, err
	}
	return real, cmp.Or(j.checkLinkPolicy("", dir, real, m.ReadOnly), j.checkHostPath(real, real, m.ReadOnly))
}

// ResolveHostPath returns the real path of a host path, if policy allows it. Policy evaluated the path as written, but
// a container can create a symbolic link in any directory that it mounts, through which the next commit could mount the
// whole host.
func (j *Job) ResolveHostPath(path string, readOnly bool) (string, error) {
	real, err := ResolveLinks(path)
	if err == nil && real != filepath.Clean(path) {
		err = j.checkLinkPolicy(path, path, real, readOnly)
	}
	if err != nil {
		return real, err
	}
	return real, j.checkHostPath(path, real, readOnly)
}

// checkHostPath refuses this node's own directories, which the leader's review could not know.
func (j *Job) checkHostPath(written, real string, readOnly bool) error {
	if j.cfg.CheckMount == nil {
		return nil
	}
	m := model.NodeMount{
		Stack: &j.Stack, Service: &j.Task.Spec, Source: team.Of(j.Source), Written: written, Real: real, ReadOnly: readOnly,
		Resolve: func(path string) string {
			real, _ := ResolveLinks(path) // a path that cannot be resolved is compared as it is written
			return cmp.Or(real, path)
		},
	}
	if svc, _ := j.cfg.Log.View().Services.Get(j.Task.Key()); svc.Value.Stable != j.Task.Task.Spec {
		m.Now = time.Now()
	}
	if err := j.cfg.CheckMount(m); err != nil {
		return &reasonError{catalog.VolumePrivate, true, fmt.Errorf("%w; mount another directory, or have the path exempted "+
			"from baseline/host-paths", err)}
	}
	return nil
}

func (j *Job) checkLinkPolicy(reviewed, path, real string, readOnly bool) error {
	if j.cfg.Behind == nil {
		return nil
	}
	if err := j.cfg.Behind(&j.Stack, reviewed, real, readOnly); err != nil {
		return &reasonError{catalog.VolumeLink, true, fmt.Errorf(
			"%s is a symbolic link to %s, which policy denies: %w Remove the link, or mount %s directly",
			path, real, err, real)}
	}
	return nil
}

// ResolveLinks resolves all symbolic links in a path. Its last elements need not exist.
func ResolveLinks(path string) (string, error) {
	real, err := filepath.EvalSymlinks(path)
	if !errors.Is(err, os.ErrNotExist) || filepath.Dir(path) == path {
		return real, err
	}
	dir, err := ResolveLinks(filepath.Dir(path))
	return filepath.Join(dir, filepath.Base(path)), err
}

// resolveSubpath returns the real path of a subpath of the volume at dir. Symbolic links may lead anywhere inside the
// volume. A missing subpath is created if create is set.
func resolveSubpath(dir string, m manifest.Mount, create bool) (string, error) {
	own, err := ResolveLinks(dir)
	if err != nil {
		return "", err
	}
	real, err := ResolveLinks(filepath.Join(own, m.Subpath))
	if err != nil {
		return "", err
	}
	rel, err := filepath.Rel(own, real)
	if err != nil || !filepath.IsLocal(rel) {
		return "", &reasonError{catalog.VolumeLink, true, fmt.Errorf(
			"subpath %s resolves outside volume %s; remove the symbolic link", m.Subpath, m.Source)}
	}
	if _, err := os.Stat(real); !errors.Is(err, fs.ErrNotExist) {
		return real, err
	}
	if !create {
		return "", &reasonError{catalog.VolumeMissing, true, fmt.Errorf(
			"subpath %s does not exist in read-only volume %s; create the directory %s on this node",
			m.Subpath, m.Source, real)}
	}
	root, err := openRoot(own)
	if err == nil {
		defer root.Close()
		err = root.MkdirAll(rel, 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("subpath %s: %w", m.Subpath, err)
	}
	return real, nil
}

// openRoot opens a directory whose path has no symbolic link, as OpenReal does.
func openRoot(dir string) (*os.Root, error) {
	held, err := runtime.OpenReal(dir)
	if err != nil {
		return nil, err
	}
	defer held.Close()
	return os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d", held.Fd()))
}
