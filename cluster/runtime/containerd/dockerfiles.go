package containerd

import (
	"context"
	"io/fs"
	"os"

	"github.com/containerd/containerd/v2/core/mount"
)

// addDockerFiles creates /.dockerenv and /etc/mtab, which Docker adds to every container. Programs use
// them to detect a container and to list mounts. A kept layer gets them only if its creation was interrupted.
func (r *Runtime) addDockerFiles(ctx context.Context, img *imageFacts, rootfs []mount.Mount, isKept bool) error {
	users, err := r.users(ctx, img)
	if err != nil {
		return err
	}
	write := func(dir string) error {
		if _, err := os.Lstat(dir + "/.dockerenv"); err == nil && isKept {
			return nil
		}
		return writeDockerFiles(dir, users.etc)
	}
	// Unmounting an overlay syncs the whole disk, so write to its upper directory instead of mounting it.
	if upper := overlayOption(rootfs, "upperdir"); upper != "" {
		return write(upper)
	}
	return r.withMounted(rootfs, write)
}

// writeDockerFiles writes the files below dir. etc describes the image's /etc, and is nil if there is none.
func writeDockerFiles(dir string, etc fs.FileInfo) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.RemoveAll(".dockerenv"); err != nil {
		return err
	}
	if err := root.WriteFile(".dockerenv", nil, 0o755); err != nil {
		return err
	}
	if etc != nil && !etc.IsDir() {
		return nil // a directory would hide the image's symbolic link
	}
	err = root.MkdirAll("etc", 0o755)
	if err == nil {
		err = root.RemoveAll("etc/mtab")
	}
	if err == nil {
		err = root.Symlink("/proc/mounts", "etc/mtab")
	}
	switch {
	case err != nil:
		return err
	case etc == nil:
		return root.Chmod("etc", 0o755)
	}
	return (&copier{dst: root}).attributes("etc", etc)
}
