package worker

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonIdentity is given for a task that waits for its identity tokens.
const ReasonIdentity = "identity.unavailable"

// IdentityWriter writes the identity tokens of a container into its [Worker.IdentityDir].
type IdentityWriter func(ctx context.Context, task string, c *manifest.Container) error

// UseIdentity sets the source of identity tokens. Call it before [Worker.Run].
func (w *Worker) UseIdentity(write IdentityWriter) { w.writeIdentity = write }

// IdentityDir returns the directory that a container sees as [manifest.IdentityDir]. It is on the tmpfs for secrets,
// and exists from the container's creation until its task is removed.
func (w *Worker) IdentityDir(task, container string) string {
	return filepath.Join(w.secretsDir(), fileName(task), container, "identity")
}

// identityMounts mounts a directory rather than files, so that a token can be replaced atomically.
func (j *job) identityMounts(ctx context.Context, c *manifest.Container) ([]HostMount, error) {
	if len(c.Identity) == 0 {
		return nil, nil
	}
	if j.writeIdentity == nil {
		return nil, errors.New("this agent does not issue identity tokens")
	}
	dir := j.IdentityDir(j.task.ID, c.Name)
	if err := errors.Join(os.MkdirAll(dir, 0o711), os.Chmod(dir, 0o755)); err != nil {
		return nil, err
	}
	if err := j.writeIdentity(ctx, j.task.ID, c); err != nil {
		return nil, &reasonError{ReasonIdentity, false, err}
	}
	return []HostMount{{Type: "bind", Source: dir, Target: manifest.IdentityDir, Options: []string{"rbind", "ro"}}}, nil
}
