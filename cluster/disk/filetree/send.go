package filetree

import (
	"bufio"
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// Sender remembers what it has sent to one [Receiver]. The zero value is ready for the first pass.
// After an error, neither can be used again.
type Sender struct {
	// Skip, if set, reports whether to leave out a path, which is relative to the root.
	Skip func(name string) bool

	files map[string]sentFile
	pages *pageDiffer // set for the passes of an [Index]
}

// Pass holds the options of one pass.
type Pass struct {
	// Live tolerates files that change or vanish. A later pass must follow.
	Live bool
	// Settled lets the next pass skip a file that last changed before this time and still has the
	// same inode and change time. Other files are read again.
	Settled time.Time
}

type inode struct{ device, number uint64 }

type sentFile struct {
	inode   inode
	changed unix.Timespec
	settled bool
	sums    map[int64][]byte // by offset
	pages   pageSums         // instead of sums, in an [Index]
}

// sending is the state of one pass.
type sending struct {
	Pass
	out      *bufio.Writer
	enc      *gob.Encoder
	flushed  time.Time
	previous map[string]sentFile
	files    map[string]sentFile
	links    map[inode]string
	buf      []byte
	pages    *pageDiffer
	skip     func(name string) bool
}

// Send writes one pass over the tree at root.
func (s *Sender) Send(ctx context.Context, w io.Writer, root string, pass Pass) error {
	out := bufio.NewWriterSize(w, 64<<10)
	p := sending{
		Pass: pass, out: out, enc: gob.NewEncoder(out), previous: s.files, skip: s.Skip,
		files: map[string]sentFile{}, links: map[inode]string{}, buf: make([]byte, blockSize), pages: s.pages,
	}
	s.files = p.files
	if err := p.sendTree(ctx, root, "."); err != nil {
		_ = p.enc.Encode(failure{err.Error()}) // the stream itself may be what failed
		_ = out.Flush()
		return err
	}
	if err := p.encode(ctx, entry{}); err != nil {
		return err
	}
	return out.Flush()
}

// encode flushes every second, so that a long comparison does not look like a stalled connection.
func (p *sending) encode(ctx context.Context, message any) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := p.enc.Encode(message); err != nil || time.Since(p.flushed) < time.Second {
		return err
	}
	p.flushed = time.Now()
	return p.out.Flush()
}

// isRace reports whether an error can result from a concurrent change of the tree.
func isRace(err error) bool {
	races := []error{filecopy.ErrChanged, unix.ENOENT, unix.ELOOP, unix.EINVAL, unix.ENODATA, unix.ENXIO}
	return slices.ContainsFunc(races, func(race error) bool { return errors.Is(err, race) })
}

func (p *sending) sendTree(ctx context.Context, at, name string) error {
	var st unix.Stat_t
	e, f, err := p.openEntry(at, name, &st)
	if err != nil {
		if p.Live && name != "." && isRace(err) {
			return nil
		}
		return fmt.Errorf("read %q: %w", name, err)
	}
	if f != nil {
		defer f.Close()
	}
	if st.Nlink > 1 && e.LinkTo == "" && e.Meta.Kind() != unix.S_IFDIR {
		p.links[inode{st.Dev, st.Ino}] = name
	}
	if err := p.encode(ctx, e); err != nil || f == nil {
		return err
	}
	if e.Meta.Kind() == unix.S_IFREG {
		send := p.sendBlocks
		if p.pages != nil {
			send = p.sendPages
		}
		if err := send(ctx, f, e, &st); err != nil {
			return fmt.Errorf("send %q: %w", name, err)
		}
		return nil
	}
	children, err := f.Readdirnames(-1)
	if err != nil && (!p.Live || !isRace(err)) {
		return fmt.Errorf("list %q: %w", name, err)
	}
	slices.Sort(children)
	for _, child := range children {
		if p.skip != nil && p.skip(path.Join(name, child)) {
			continue
		}
		// The descriptor keeps a directory that is replaced by a link from leading out of the tree.
		at := fmt.Sprintf("/proc/self/fd/%d/%s", f.Fd(), child)
		if err := p.sendTree(ctx, at, path.Join(name, child)); err != nil {
			return err
		}
	}
	return nil
}

// openEntry describes a file, and opens it if its content must be read.
func (p *sending) openEntry(at, name string, st *unix.Stat_t) (e entry, f *os.File, err error) {
	if err := unix.Lstat(at, st); err != nil {
		return e, nil, err
	}
	id, old := inode{st.Dev, st.Ino}, p.previous[name]
	e.Path = name
	if e.Meta, err = filecopy.ReadMetadata(at, st); err != nil {
		return e, nil, err
	}
	if kind := e.Meta.Kind(); kind != unix.S_IFDIR {
		if e.LinkTo = p.links[id]; e.LinkTo != "" || kind != unix.S_IFREG {
			return e, nil, nil
		}
		e.Patch = old.inode == id || old.pages != nil
		if e.Unchanged = old.inode == id && old.settled && old.changed == st.Ctim; e.Unchanged {
			p.files[name] = old
			return e, nil, nil
		}
	}
	if f, err = os.OpenFile(at, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0); err != nil {
		return e, nil, err
	}
	var opened unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &opened); err != nil || opened.Ino != st.Ino || opened.Mode != st.Mode {
		return e, nil, errors.Join(filecopy.ErrChanged, err, f.Close())
	}
	return e, f, nil
}

func (p *sending) sendBlocks(ctx context.Context, f *os.File, e entry, st *unix.Stat_t) error {
	sums := map[int64][]byte{}
	for offset, end := int64(0), int64(0); offset < st.Size; {
		if offset >= end {
			var err error
			if offset, end, err = nextExtent(f, offset, st.Size); err != nil {
				return err
			}
		}
		n, err := f.ReadAt(p.buf[:min(end-offset, blockSize-offset%blockSize)], offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if n == 0 {
			break
		}
		b := block{Offset: offset, Length: int64(n), Sum: checksum(p.buf[:n])}
		if !e.Patch || !bytes.Equal(p.previous[e.Path].sums[offset], b.Sum) {
			b.Data = p.buf[:n]
		}
		if err := p.encode(ctx, b); err != nil {
			return err
		}
		sums[offset] = b.Sum
		offset += b.Length
	}
	var after unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &after); err != nil || (!p.Live && after.Ctim != st.Ctim) {
		return errors.Join(filecopy.ErrChanged, err)
	}
	settled := time.Unix(st.Ctim.Unix()).Before(p.Settled)
	p.files[e.Path] = sentFile{inode: inode{st.Dev, st.Ino}, changed: st.Ctim, settled: settled, sums: sums}
	return p.encode(ctx, block{})
}

// nextExtent returns the first range of data at or after offset. It is empty if only a hole is left.
func nextExtent(f *os.File, offset, size int64) (start, end int64, err error) {
	if start, err = f.Seek(offset, unix.SEEK_DATA); err == nil {
		end, err = f.Seek(start, unix.SEEK_HOLE)
	}
	if errors.Is(err, unix.ENXIO) {
		return size, size, nil
	}
	return min(start, size), min(end, size), err
}
