package git

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/idxfile"

	"github.com/gitopsd/gitopsd/sync/plain"
)

// packIndexer computes the IDs of a pack's objects. Unlike go-git's parser, it holds no large object in memory.
type packIndexer struct {
	ctx     context.Context
	file    *os.File // receives the pack while it is scanned
	reader  *packReader
	entries []indexEntry
	// The unresolved deltas of each base, as positions in entries.
	byOffset map[int64][]int
	byID     map[plumbing.Hash][]int
	index    idxfile.Writer
}

type indexEntry struct {
	packedObject
	end int64
	crc uint32
	id  plumbing.Hash // of a delta: known once it is resolved
}

// indexPack copies a pack from r to file and returns its index, or nil if the pack is empty. All declared sizes are
// checked while the pack arrives, before any delta is applied.
func indexPack(ctx context.Context, r io.Reader, file *os.File, limits Limits) (*idxfile.MemoryIndex, error) {
	x := &packIndexer{
		ctx: ctx, file: file, reader: newPackReader(io.TeeReader(r, file)),
		byOffset: map[int64][]int{}, byID: map[plumbing.Hash][]int{},
	}
	if err := x.scan(limits); err != nil {
		return nil, err
	}
	sum, err := x.verifyTrailer()
	if err != nil || len(x.entries) == 0 {
		return nil, err
	}
	for i, e := range x.entries {
		if !e.kind.IsDelta() {
			if err := x.resolve(i, e.kind, nil, 0, deltaMemory); err != nil {
				return nil, err
			}
		}
	}
	if len(x.byOffset)+len(x.byID) > 0 {
		return nil, errors.New("the base of a delta is missing")
	}
	if err := x.index.OnFooter(sum); err != nil {
		return nil, err
	}
	return x.index.Index()
}

const packHeaderSize = 12

// scan reads all entries and hashes those that are not deltas.
func (x *packIndexer) scan(limits Limits) error {
	var head [packHeaderSize]byte
	if _, err := io.ReadFull(x.reader, head[:]); err != nil {
		return err
	}
	if string(head[:4]) != "PACK" || binary.BigEndian.Uint32(head[4:]) != 2 {
		return fail(Corrupt, "the response is not a version 2 pack", "")
	}
	count := binary.BigEndian.Uint32(head[8:])
	if count > maxPackObjects {
		return fail(TooLarge, fmt.Sprintf("the pack declares %d objects; the limit is %d", count, maxPackObjects),
			"use a smaller repository")
	}
	left := 4 * limits.Pack
	for i := range int(count) {
		o, err := x.reader.next()
		size := max(o.size, o.stored)
		if err := cmp.Or(err, x.ctx.Err(), checkSize(size, limits.Object)); err != nil {
			return err
		}
		if left -= size; left < 0 {
			return fail(TooLarge, "the pack is larger than "+plain.Size(4*limits.Pack)+" when unpacked", hintTooLarge)
		}
		hasher := plumbing.NewHasher(o.kind, o.stored)
		n, err := io.Copy(hasher, io.LimitReader(x.reader.inflated, o.stored+1))
		if err != nil {
			return err
		}
		if n != o.stored {
			return fail(Corrupt, "an object in the pack does not match its declared size", "")
		}
		e := indexEntry{packedObject: o, end: x.reader.offset}
		switch o.kind {
		case plumbing.OFSDeltaObject:
			x.byOffset[o.baseOffset] = append(x.byOffset[o.baseOffset], i)
		case plumbing.REFDeltaObject:
			x.byID[o.baseID] = append(x.byID[o.baseID], i)
		default:
			e.id = hasher.Sum()
		}
		x.entries = append(x.entries, e)
	}
	return nil
}

// verifyTrailer checks the pack's checksum against the stored file, and computes the CRC of each entry on the way.
func (x *packIndexer) verifyTrailer() (sum plumbing.Hash, err error) {
	if _, err := io.ReadFull(x.reader, sum[:]); err != nil {
		return sum, err
	}
	if _, err := x.reader.ReadByte(); err == nil {
		return sum, fail(Corrupt, "the pack has trailing data", "")
	} else if !errors.Is(err, io.EOF) {
		return sum, err
	}
	whole := sha1.New()
	x.reader.seek(x.file, 0)
	if _, err := io.CopyN(whole, x.reader, packHeaderSize); err != nil {
		return sum, err
	}
	for i, e := range x.entries {
		crc := crc32.NewIEEE()
		if _, err := io.CopyN(io.MultiWriter(whole, crc), x.reader, e.end-e.offset); err != nil {
			return sum, err
		}
		x.entries[i].crc = crc.Sum32()
	}
	if !bytes.Equal(whole.Sum(nil), sum[:]) {
		return sum, fail(Corrupt, "the pack's checksum does not match its content", hintDamaged)
	}
	return sum, nil
}

// resolve indexes entry i, then all deltas that build on it. memory is what their spools may still use.
func (x *packIndexer) resolve(i int, kind plumbing.ObjectType, base *spool, depth int, memory int64) error {
	if depth > maxDeltaDepth {
		return errDeltaDepth
	}
	e := &x.entries[i]
	expand := func(w io.Writer) error { return x.reader.expand(x.ctx, w, x.file, e.packedObject, base) }
	if base != nil {
		hasher := plumbing.NewHasher(kind, e.size)
		w := bufio.NewWriter(hasher)
		if err := cmp.Or(expand(w), w.Flush()); err != nil {
			return err
		}
		e.id = hasher.Sum()
	}
	// The index keeps the first of several entries with one ID, so an object is never its own base.
	x.index.Add(e.id, uint64(e.offset), e.crc)
	deltas := slices.Concat(x.byOffset[e.offset], x.byID[e.id])
	if len(deltas) == 0 {
		return nil
	}
	delete(x.byOffset, e.offset)
	delete(x.byID, e.id)
	content, err := newSpool(filepath.Dir(x.file.Name()), e.size, min(memory, maxInMemory), expand)
	if err != nil {
		return err
	}
	defer content.Close()
	for _, delta := range deltas {
		if err := x.resolve(delta, kind, content, depth+1, memory-int64(len(content.data))); err != nil {
			return err
		}
	}
	return nil
}
