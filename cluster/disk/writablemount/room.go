package writablemount

import (
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// ampleRoom is more than the files of a commit have.
	ampleRoom = 1 << 30
	// roomPerFile is for its last block, the directories that set an edit aside, and the copy's record.
	roomPerFile = 64 << 10
)

// CheckRoom fails if the disk cannot take a version of a mount. A copy is updated only after its old task has stopped,
// so that task keeps running if this is known before.
func (s *Store) CheckRoom(k Key, v Version) error {
	copies, unlock, err := s.open(s.dirOf(k))
	defer unlock()
	if err != nil || len(copies) == 0 {
		return err
	}
	return copies[len(copies)-1].checkRoom(v)
}

func (c *workCopy) checkRoom(v Version) error {
	var disk unix.Statfs_t
	if v.Digest == c.Digest {
		return nil
	}
	if err := unix.Statfs(c.dir, &disk); err != nil {
		return err
	}
	free := int64(disk.Bfree) * disk.Bsize
	if free >= ampleRoom || disk.Blocks == 0 {
		return nil
	}
	src, next, err := c.readVersion(v)
	if err != nil {
		return err
	}
	if src.Root != nil {
		defer src.Close()
	}
	for name, want := range next {
		if c.Files[name].content != want.content {
			free -= want.Size + roomPerFile
		}
	}
	if free < 0 {
		return fmt.Errorf("update %s: %w", c.Source, unix.ENOSPC)
	}
	return nil
}
