package taskrun

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file passes the secrets with [manifest.SecretUse.CopyInto] to the mounts that programs write to.

// storedFilesOf returns the stored files of a mount.
func (h *Host) storedFilesOf(c *manifest.Container, m manifest.Mount) (files []writablemount.StoredFile) {
	for _, use := range c.Secrets {
		if use.CopyInto != m.Target {
			continue
		}
		f := writablemount.StoredFile{Name: strings.TrimPrefix(use.Target, m.Target+"/"), Mode: fs.FileMode(use.Mode).Perm()}
		if uid, err := strconv.Atoi(use.UID); err == nil {
			gid, _ := strconv.Atoi(use.GID) // root without one
			f.Owner = &writablemount.Owner{UID: uid, GID: gid}
		}
		f.Open = func() ([]byte, error) {
			_, e, isStored := h.cfg.Log.View().SecretOf(use)
			if !isStored {
				return nil, fmt.Errorf("secret %s is not stored; run `gitopsctl sync`", use.Secret)
			}
			return h.cfg.OpenSecret(e.Value)
		}
		files = append(files, f)
	}
	return files
}

// addStoredFiles adds the files whose names a list lacks.
func addStoredFiles(list, files []writablemount.StoredFile) []writablemount.StoredFile {
	for _, f := range files {
		if !slices.ContainsFunc(list, func(other writablemount.StoredFile) bool { return other.Name == f.Name }) {
			list = append(list, f)
		}
	}
	return list
}

// createDataFile writes the stored file of a data mount, if it has one and the node lacks the file.
func (j *Job) createDataFile(ctx context.Context, c *manifest.Container, img runtime.Image, m manifest.Mount) (err error) {
	if m.Kind != manifest.MountData || len(j.storedFilesOf(c, m)) == 0 {
		return nil
	}
	var user writablemount.Owner
	if users, ok := j.cfg.Runtime.(runtime.UserResolver); ok && !m.ReadOnly {
		if user.UID, user.GID, err = users.ResolveUser(ctx, c, img.Digest); err != nil {
			return err
		}
	}
	return j.placeDataFile(c, m, &user)
}

// placeDataFile applies the stored file of a data mount, if it has one. user is nil unless the container is being created.
func (j *Job) placeDataFile(c *manifest.Container, m manifest.Mount, user *writablemount.Owner) error {
	for _, f := range j.storedFilesOf(c, m) {
		file, err := j.dataDir(c, m)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		dir, err := openRoot(filepath.Dir(file))
		if err != nil {
			return err
		}
		f.Name = filepath.Base(file)
		err = j.WorkCopies.PlaceFile(WorkCopyKey(j.Task.Stack, m), dir, f, user)
		_ = dir.Close() // it was only read
		if err != nil {
			return fmt.Errorf("write the stored %s: %w", m.Source, err)
		}
	}
	return nil
}
