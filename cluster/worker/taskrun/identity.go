package taskrun

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IdentityWriter writes the identity tokens of a container into its [Host.IdentityDir].
type IdentityWriter func(ctx context.Context, task string, c *manifest.Container) error

// IdentityDir returns the directory that a container sees as [manifest.IdentityDir]. It is on the tmpfs for secrets,
// and exists from the container's creation until its task is removed.
func (h *Host) IdentityDir(task, container string) string {
	return filepath.Join(h.secretsDir(), FileName(task), container, "identity")
}

// identityMounts mounts a directory rather than files, so that a token can be replaced atomically.
func (j *Job) identityMounts(ctx context.Context, c *manifest.Container) ([]runtime.HostMount, error) {
	if len(c.Identity) == 0 {
		return nil, nil
	}
	if j.WriteIdentity == nil {
		return nil, errors.New("this agent does not issue identity tokens")
	}
	dir := j.IdentityDir(j.Task.ID, c.Name)
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, err
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, err
	}
	if err := j.WriteIdentity(ctx, j.Task.ID, c); err != nil {
		return nil, &reasonError{catalog.IdentityUnavailable, false, err}
	}
	return []runtime.HostMount{{Type: "bind", Source: dir, Target: manifest.IdentityDir, Options: []string{"rbind", "ro"}}}, nil
}
