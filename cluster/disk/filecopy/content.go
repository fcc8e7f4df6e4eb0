package filecopy

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	// comparers is how many parts of a large file are compared at once. A part has at least minPart bytes.
	comparers   = 4
	minPart     = 1 << 20
	compareSize = 128 << 10 // fits a CPU's cache

	zfsMagic = 0x2fc12fc1
)

// ErrChanged is the error for a file that was modified during its copy.
var ErrChanged = errors.New("changed while it was copied; stop the program that writes to it")

var errDiffers = errors.New("the files differ")

// Copier copies and compares one pair of regular files at a time. The zero value is ready for use.
type Copier struct {
	// Progress, if set, is called concurrently with the size of each block that was compared.
	Progress func(bytes int64)
	// IsUrgent avoids clones on ZFS, which wait until the file's last writes are on disk.
	IsUrgent bool

	buffers [comparers][]byte
}

// Copy makes out equal to the first size bytes of in. It clones the file where the file system can, and otherwise
// writes only the blocks that differ.
func (c *Copier) Copy(ctx context.Context, in, out *os.File, size int64) error {
	if err := out.Truncate(size); err != nil {
		return err
	}
	if c.mayClone(in) && unix.IoctlFileClone(int(out.Fd()), int(in.Fd())) == nil {
		return nil
	}
	return c.compare(ctx, in, out, size, func(want []byte, offset int64) error {
		_, err := out.WriteAt(want, offset)
		return err
	})
}

func (c *Copier) mayClone(f *os.File) bool {
	var info unix.Statfs_t
	return !c.IsUrgent || unix.Fstatfs(int(f.Fd()), &info) != nil || info.Type != zfsMagic
}

// IsEqual reports whether two files of one size can be read, and have the same content.
func (c *Copier) IsEqual(ctx context.Context, a, b *os.File, size int64) bool {
	return c.compare(ctx, a, b, size, func([]byte, int64) error { return errDiffers }) == nil
}

// compare calls differs for each block of in that out does not have. It skips the holes that both have.
func (c *Copier) compare(ctx context.Context, in, out *os.File, size int64, differs func([]byte, int64) error) error {
	compareRange := func(ctx context.Context, offset, end int64, buffer []byte) error {
		for ; offset < end; offset += compareSize {
			offset = min(nextData(in, offset), nextData(out, offset), end)
			length := min(compareSize, end-offset)
			want := buffer[:length]
			have := buffer[compareSize:][:length]
			_, err := in.ReadAt(want, offset)
			if errors.Is(err, io.EOF) {
				return ErrChanged
			}
			if err == nil {
				_, err = out.ReadAt(have, offset)
			}
			if err == nil && !bytes.Equal(want, have) {
				err = differs(want, offset)
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			if c.Progress != nil {
				c.Progress(length)
			}
		}
		return nil
	}
	share := (size/comparers/minPart + 1) * minPart
	if size <= share {
		return compareRange(ctx, 0, size, c.buffer(0))
	}
	group, ctx := errgroup.WithContext(ctx)
	for i := int64(0); i*share < size; i++ {
		buffer := c.buffer(i)
		group.Go(func() error { return compareRange(ctx, i*share, min(size, (i+1)*share), buffer) })
	}
	return group.Wait()
}

func (c *Copier) buffer(i int64) []byte {
	if c.buffers[i] == nil {
		c.buffers[i] = make([]byte, 2*compareSize)
	}
	return c.buffers[i]
}

// nextData returns the end of the hole at an offset, or that offset.
func nextData(f *os.File, offset int64) int64 {
	next, err := f.Seek(offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return math.MaxInt64
	}
	return max(next, offset)
}
