package filetree

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// This file sends passes that are repeated for as long as a tree exists. They compare pages instead of blocks, and
// neither send nor verify what is unchanged. Applying such a pass again after an interruption has the same result.

const (
	pageSize   = 8 << 10
	maxReaders = 8
)

// pageSums holds the sums of a file's pages, by the offset of their block. Blocks that are holes are left out.
type pageSums map[int64][]uint64

// Index describes the content of a receiver's tree. It takes about 1 MiB of memory per GiB, and never changes.
//
// The sum of a page is its GMAC, which is several times faster than SHA-256. The key is secret, so a program cannot
// write a page that looks unchanged.
type Index struct {
	key   [16]byte
	files map[string]sentFile
}

// Scan returns the index of a tree that nothing writes to. A missing tree is empty.
func Scan(ctx context.Context, root string) (*Index, error) {
	x := new(Index)
	if _, err := rand.Read(x.key[:]); err != nil {
		return nil, err
	}
	if _, err := os.Lstat(root); errors.Is(err, fs.ErrNotExist) {
		return x, nil
	}
	return x.send(ctx, io.Discard, root, Pass{}, true)
}

// Send writes the pass that makes the indexed tree equal to the one at root, and returns the index of the result. Only
// a live pass lets later ones skip files, so one should precede each pass that must be quick.
func (x *Index) Send(ctx context.Context, w io.Writer, root string, live bool) (*Index, error) {
	return x.send(ctx, w, root, Pass{Live: live}, false)
}

func (x *Index) send(ctx context.Context, w io.Writer, root string, pass Pass, sumsOnly bool) (*Index, error) {
	c, err := aes.NewCipher(x.key[:])
	if err != nil {
		return nil, err
	}
	d := &pageDiffer{sumsOnly: sumsOnly, blocks: make([]readBlock, min(runtime.GOMAXPROCS(0), maxReaders))}
	if d.mac, err = cipher.NewGCM(c); err != nil {
		return nil, err
	}
	d.zero = d.sum(make([]byte, pageSize), new(macBuffer))
	s := Sender{files: x.files, pages: d}
	if err := s.Send(ctx, w, root, pass); err != nil {
		return nil, err
	}
	return &Index{key: x.key, files: s.files}, nil
}

// indexedFile is a file in an encoded index. An empty path ends the index.
type indexedFile struct {
	Path  string
	Pages pageSums
}

// Encode writes the index for the node that has the original tree.
func (x *Index) Encode(enc *gob.Encoder) error {
	if err := enc.Encode(x.key); err != nil {
		return err
	}
	for name, f := range x.files {
		if err := enc.Encode(indexedFile{name, f.pages}); err != nil {
			return err
		}
	}
	return enc.Encode(indexedFile{})
}

// DecodeIndex reads what [Index.Encode] wrote.
func DecodeIndex(dec *gob.Decoder) (*Index, error) {
	x := &Index{files: map[string]sentFile{}}
	for err := dec.Decode(&x.key); ; {
		f := indexedFile{Pages: pageSums{}}
		if err == nil {
			err = dec.Decode(&f)
		}
		if err != nil {
			return nil, fmt.Errorf("read the index of the copy: %w", err)
		}
		if f.Path == "" {
			return x, nil
		}
		x.files[f.Path] = sentFile{pages: f.Pages}
	}
}

// pageDiffer finds the changed pages of files during one pass.
type pageDiffer struct {
	mac      cipher.AEAD
	zero     uint64 // the sum of a page of zeros
	sumsOnly bool
	//inplace:ok the next batch reuses it
	blocks []readBlock // that are read in parallel
}

type macBuffer struct {
	nonce [12]byte
	tag   [16]byte //inplace:ok a private buffer
}

type readBlock struct {
	offset int64
	data   []byte //inplace:ok the next block reuses it
	sums   []uint64
}

func (d *pageDiffer) sum(page []byte, buf *macBuffer) uint64 {
	return binary.LittleEndian.Uint64(d.mac.Seal(buf.tag[:0], buf.nonce[:], nil, page))
}

// read fills a block. What a file has lost since it was measured reads as zeros, as it will in the copy.
func (d *pageDiffer) read(f *os.File, b *readBlock, size int64) error {
	length := int(min(blockSize, size-b.offset))
	b.data = slices.Grow(b.data[:0], length)[:length]
	n, err := f.ReadAt(b.data, b.offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	clear(b.data[n:])
	buf := new(macBuffer)
	b.sums = make([]uint64, 0, (length+pageSize-1)/pageSize)
	for page := range slices.Chunk(b.data, pageSize) {
		b.sums = append(b.sums, d.sum(page, buf))
	}
	return nil
}

// sendPages is sendBlocks for a pass with an index.
func (p *sending) sendPages(ctx context.Context, f *os.File, e entry, st *unix.Stat_t) error {
	sent := sentFile{inode: inode{st.Dev, st.Ino}, changed: st.Ctim, pages: pageSums{}}
	sent.settled = p.Live && settle(f, st)
	for offset, end := int64(0), int64(0); offset < st.Size; {
		var readers errgroup.Group
		batch := p.pages.blocks[:0]
		for ; offset < st.Size && len(batch) < cap(batch); offset += blockSize {
			if offset >= end {
				var err error
				if offset, end, err = nextExtent(f, offset, st.Size); err != nil {
					return errors.Join(err, readers.Wait())
				}
				if offset >= st.Size {
					break
				}
				offset -= offset % blockSize
			}
			batch = batch[:len(batch)+1]
			b := &batch[len(batch)-1]
			b.offset = offset
			readers.Go(func() error { return p.pages.read(f, b, st.Size) })
		}
		if err := readers.Wait(); err != nil {
			return err
		}
		for _, b := range batch {
			sent.pages[b.offset] = b.sums
			if err := p.sendChanges(ctx, b, p.previous[e.Path].pages[b.offset]); err != nil {
				return err
			}
		}
	}
	var after unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &after); err != nil || (!p.Live && after.Ctim != st.Ctim) {
		return errors.Join(filecopy.ErrChanged, err)
	}
	p.files[e.Path] = sent
	return p.encode(ctx, block{})
}

// sendChanges sends a block as runs of kept and changed pages. New pages of zeros are left out, which makes them holes.
func (p *sending) sendChanges(ctx context.Context, b readBlock, old []uint64) error {
	if p.pages.sumsOnly {
		return ctx.Err()
	}
	isKept := func(i int) bool { return i < len(old) && old[i] == b.sums[i] }
	isZero := func(i int) bool { return !isKept(i) && b.sums[i] == p.pages.zero }
	for from, to := 0, 0; from < len(b.sums); from = to {
		for to < len(b.sums) && isKept(to) == isKept(from) && isZero(to) == isZero(from) {
			to++
		}
		if isZero(from) {
			continue
		}
		data := b.data[from*pageSize : min(to*pageSize, len(b.data))]
		run := block{Offset: b.offset + int64(from)*pageSize, Length: int64(len(data)), Keep: isKept(from)}
		if !run.Keep {
			run.Data, run.Sum = data, checksum(data)
		}
		if err := p.encode(ctx, run); err != nil {
			return err
		}
	}
	return nil
}

// settle reports whether every later write to a file will give it another change time. A write through a memory
// mapping does so only if its page was clean, and only on some file systems. A write soon after the last one may get
// the same time.
func settle(f *os.File, st *unix.Stat_t) bool {
	const writeAndWait = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	var info unix.Statfs_t
	if time.Since(time.Unix(st.Ctim.Unix())) < timestampSlack || unix.Fstatfs(int(f.Fd()), &info) != nil {
		return false
	}
	switch uint32(info.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		return unix.SyncFileRange(int(f.Fd()), 0, 0, writeAndWait) == nil
	}
	return false
}
