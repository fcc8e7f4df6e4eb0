package taskrun

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives the tasks of Nomad jobs what Nomad's agent gives them. It is not in their specs, because adding it
// there would run each finished job again.

// addNomadEnv completes the environment of a container that is about to be created.
func addNomadEnv(own *manifest.Container) {
	if own.IsNomadTask() {
		env := own.NomadEnv()
		maps.Copy(env, own.Env)
		own.Env = env
	}
}

// createAllocDirs creates the directories that every task finds in NOMAD_ALLOC_DIR.
func createAllocDirs(c *manifest.Container, mounts []runtime.HostMount) error {
	at := slices.IndexFunc(c.Mounts, func(m manifest.Mount) bool {
		return m.Target == manifest.NomadAllocDir && (m.Kind == manifest.MountScratch || m.Kind == manifest.MountAnonymous)
	})
	if at < 0 || !c.IsNomadTask() {
		return nil
	}
	at = slices.IndexFunc(mounts, func(h runtime.HostMount) bool { return h.Target == manifest.NomadAllocDir })
	root, err := os.OpenRoot(mounts[at].Source)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range []string{"data", "logs", "tmp"} {
		isMounted := func(h runtime.HostMount) bool { return h.Target == manifest.NomadAllocDir+"/"+name }
		if slices.ContainsFunc(mounts, isMounted) { // it may be a file
			continue
		}
		if err = root.Mkdir(name, 0o777); err == nil {
			err = root.Chmod(name, 0o777) // despite the umask
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("create %s/%s: %w", manifest.NomadAllocDir, name, err)
		}
	}
	return nil
}
