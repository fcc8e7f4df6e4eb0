package volumeops

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file mounts the volumes of file servers, which otherwise exist only in containers.

// servedDir is outside the data root, so that nothing that deletes the node's files can reach a mount that a crash
// has left.
const servedDir = "/run/gitopsd-volumes"

// servedMount is one that several jobs may use.
type servedMount struct {
	mu      sync.Mutex
	users   int
	unmount func() error
}

func (s *service) servedPath(vol state.Volume) string {
	return filepath.Join(servedDir, manifest.Hash(s.cfg.DataRoot)[:8], vol.Name)
}

func isServed(part volumes.Part) bool {
	return part.IsShared && len(part.HostPaths) == 0 && len(part.Volumes) > 0
}

// mountServed mounts the volume of a part until release is called.
func (j *job) mountServed(ctx context.Context, part volumes.Part) (release func(), err error) {
	vol := part.Volumes[0]
	stored, _ := j.served.LoadOrStore(vol.Name, &servedMount{})
	m := stored.(*servedMount)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.users == 0 {
		if m.unmount, err = j.Worker.MountServedVolume(ctx, part.Source, j.op.Stack, part.Service, vol.Name, j.servedPath(vol)); err != nil {
			return nil, err
		}
	}
	m.users++
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.users--; m.users > 0 {
			return
		}
		if err := m.unmount(); err != nil {
			j.Logger.Warn("failed to unmount a volume", "volume", vol.Name, "err", err)
		}
	}, nil
}
