// Package filetree copies a file or directory tree on Linux with its owners, modes, modification
// times, hard and symbolic links, special files, extended attributes and holes. It never follows a
// symbolic link inside the tree.
//
// A [Sender] and a [Receiver] copy a tree over a stream in passes. Each pass transfers only what
// changed since the previous one, so the tree may be in use during all but the last. The receiver
// reads back what it wrote and compares it with the sender's checksums and metadata. An [Index] replaces the
// sender for a copy that is updated indefinitely.
package filetree

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// blockSize is the unit in which changed files are compared and transferred.
const blockSize = 1 << 20

// entry announces a file. Parents precede their children, and an empty path ends a pass. Unless it is
// unchanged or a hard link, a regular file is followed by its blocks and then by an empty block.
type entry struct {
	Path      string // "." for the root
	Meta      filecopy.Metadata
	LinkTo    string // earlier path of the same inode
	Unchanged bool
	Patch     bool // the blocks refer to the copy from the previous pass
	Failure   string
}

// failure takes the place of an entry or block if the sender cannot continue.
type failure struct{ Failure string }

// block is a range of a file. Ranges between blocks are holes.
type block struct {
	Offset, Length int64
	Sum            []byte
	Data           []byte // empty if the previous pass sent the same
	Keep           bool   // the copy has the range, and it is not verified
	Failure        string
}

func checksum(data []byte) []byte {
	sum := sha256.Sum256(data)
	return sum[:]
}

// Copy copies src to dst, which must not exist, and flushes it to disk. Nothing may write to src
// meanwhile. After an error, dst may hold a partial copy.
func Copy(ctx context.Context, src, dst string) error {
	if _, err := os.Lstat(dst); err == nil {
		return &fs.PathError{Op: "copy to", Path: dst, Err: fs.ErrExist}
	}
	r, w := io.Pipe()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		w.CloseWithError(new(Sender).Send(ctx, w, src, Pass{}))
	}()
	err := new(Receiver).Receive(r, dst)
	r.CloseWithError(err)
	<-sent
	if err != nil {
		return fmt.Errorf("copy %s to %s: %w", src, dst, err)
	}
	_, err = Flush(filepath.Dir(dst))
	return err
}

// timestampSlack covers file systems that store whole seconds.
const timestampSlack = 2 * time.Second
