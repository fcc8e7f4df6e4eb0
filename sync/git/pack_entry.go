package git

import (
	"bufio"
	"bytes"
	"compress/zlib"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/go-git/go-git/v5/plumbing"

	"github.com/gitopsd/gitopsd/sync/plain"
)

// packedObject is the header of one entry of a pack.
type packedObject struct {
	kind       plumbing.ObjectType
	offset     int64         // of the header
	data       int64         // offset of the compressed data
	stored     int64         // inflated length of that data
	size       int64         // of the object; for a delta, of its result
	baseOffset int64         // for an offset delta
	baseID     plumbing.Hash // for a reference delta
}

// packReader reads the entries of a pack, in sequence or after seek. It reuses its buffers.
type packReader struct {
	in       *bufio.Reader
	offset   int64
	zlib     io.ReadCloser
	inflated *bufio.Reader
}

func newPackReader(r io.Reader) *packReader {
	return &packReader{in: bufio.NewReaderSize(r, 8<<10), inflated: bufio.NewReader(nil)}
}

func (p *packReader) seek(pack io.ReaderAt, offset int64) {
	p.in.Reset(io.NewSectionReader(pack, offset, math.MaxInt64))
	p.offset = offset
}

// ReadByte lets zlib read exactly to the end of an entry.
func (p *packReader) ReadByte() (byte, error) {
	p.offset++
	return p.in.ReadByte()
}

func (p *packReader) Read(buf []byte) (int, error) {
	n, err := p.in.Read(buf)
	p.offset += int64(n)
	return n, err
}

// inflate starts to decompress at the current offset, into p.inflated.
func (p *packReader) inflate() (err error) {
	if z, ok := p.zlib.(zlib.Resetter); ok {
		err = z.Reset(p, nil)
	} else {
		p.zlib, err = zlib.NewReader(p)
	}
	p.inflated.Reset(p.zlib)
	return unexpected(err)
}

// next reads the header at the current offset, and leaves the entry's data ready in p.inflated.
func (p *packReader) next() (packedObject, error) {
	o := packedObject{offset: p.offset}
	b, err := p.ReadByte()
	if err != nil {
		return o, unexpected(err)
	}
	o.kind = plumbing.ObjectType(b >> 4 & 7)
	o.stored = int64(b & 15)
	for shift := 4; b&0x80 != 0; shift += 7 {
		if b, err = p.ReadByte(); err != nil {
			return o, unexpected(err)
		}
		if shift > 50 {
			return o, fail(TooLarge, "the pack declares an object of an impossible size", "")
		}
		o.stored |= int64(b&0x7f) << shift
	}
	switch o.kind {
	case plumbing.CommitObject, plumbing.TreeObject, plumbing.BlobObject, plumbing.TagObject:
	case plumbing.OFSDeltaObject:
		o.baseOffset, err = p.baseOffset(o.offset)
	case plumbing.REFDeltaObject:
		_, err = io.ReadFull(p, o.baseID[:])
	default:
		err = fail(Corrupt, fmt.Sprintf("the pack has an object of unknown type %d", o.kind), "")
	}
	if err != nil {
		return o, unexpected(err)
	}
	o.data = p.offset
	o.size = o.stored
	if err := p.inflate(); err != nil || !o.kind.IsDelta() {
		return o, err
	}
	head, err := p.inflated.Peek(2 * binary.MaxVarintLen64)
	if err == nil || errors.Is(err, io.EOF) {
		_, o.size, err = deltaSizes(bytes.NewReader(head))
	}
	return o, err
}

// baseOffset reads the position of the base of the offset delta at entry.
func (p *packReader) baseOffset(entry int64) (int64, error) {
	for distance := int64(-1); ; {
		b, err := p.ReadByte()
		if err != nil {
			return 0, err
		}
		if distance = (distance+1)<<7 | int64(b&0x7f); distance > entry {
			return 0, errInvalidDelta
		}
		if b&0x80 == 0 {
			return entry - distance, nil
		}
	}
}

// expand writes the content of o. base is the content of its base if o is a delta.
func (p *packReader) expand(ctx context.Context, w io.Writer, pack io.ReaderAt, o packedObject, base *spool) error {
	p.seek(pack, o.data)
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := p.inflate(); err != nil {
		return err
	}
	if o.kind.IsDelta() {
		return applyDelta(ctx, w, base, p.inflated, o.size)
	}
	_, err := io.CopyN(w, p.inflated, o.size)
	return unexpected(err)
}

// checkSize refuses an object that exceeds the limit.
func checkSize(size, limit int64) error {
	if size <= limit {
		return nil
	}
	return fail(TooLarge, "the repository has an object of "+plain.Size(size)+"; the limit is "+plain.Size(limit), hintTooLarge)
}

// unexpected turns io.EOF into io.ErrUnexpectedEOF.
func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
