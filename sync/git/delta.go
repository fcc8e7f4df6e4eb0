package git

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

const (
	// maxInMemory is the size of the largest object that is held in memory while deltas are applied.
	maxInMemory = 1 << 20
	// deltaMemory bounds the memory of all such objects together.
	deltaMemory = 16 << 20
	// maxDeltaDepth is the longest chain of deltas that Git writes.
	maxDeltaDepth = 4095
)

var (
	errInvalidDelta = errors.New("invalid delta")
	errDeltaDepth   = fmt.Errorf("delta chain is longer than %d objects", maxDeltaDepth)
)

// spool holds the content of one object for random access, in memory or in an unlinked temporary file.
type spool struct {
	data []byte
	file *os.File
	size int64
}

// newSpool returns a spool with the size bytes that fill writes. It uses a file in dir if they exceed memory.
func newSpool(dir string, size, memory int64, fill func(io.Writer) error) (*spool, error) {
	if size <= memory {
		buf := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		if err := fill(buf); err != nil {
			return nil, err
		}
		return &spool{data: buf.Bytes(), size: size}, nil
	}
	f, err := os.CreateTemp(dir, "spool-")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(f.Name())                                 // the content lives until Close
	w := bufio.NewWriterSize(struct{ io.Writer }{f}, 1<<16) // without ReadFrom, which would bypass the buffer
	if err := cmp.Or(fill(w), w.Flush()); err != nil {
		f.Close()
		return nil, err
	}
	return &spool{file: f, size: size}, nil
}

func (s *spool) section(offset, n int64) io.Reader {
	if s.file != nil {
		return io.NewSectionReader(s.file, offset, n)
	}
	return bytes.NewReader(s.data[offset : offset+n])
}

// reader returns the whole content. Closing it closes the spool.
func (s *spool) reader() io.ReadCloser {
	return struct {
		io.Reader
		io.Closer
	}{s.section(0, s.size), s}
}

// Close releases the file, if there is one. s may be nil.
func (s *spool) Close() error {
	if s == nil || s.file == nil {
		return nil
	}
	return s.file.Close()
}

// deltaSizes reads the header of a delta: the sizes of its base and of its result.
func deltaSizes(delta io.ByteReader) (base, result int64, err error) {
	for _, size := range []*int64{&base, &result} {
		n, err := binary.ReadUvarint(delta)
		if err != nil {
			return 0, 0, unexpected(err)
		}
		*size = int64(min(n, 1<<62))
	}
	return base, result, nil
}

// applyDelta writes the size bytes that result from applying delta to base. The format is described in gitformat-pack(5).
func applyDelta(ctx context.Context, w io.Writer, base *spool, delta *bufio.Reader, size int64) error {
	baseSize, left, err := deltaSizes(delta)
	if err != nil || baseSize != base.size || left != size {
		return errInvalidDelta
	}
	for ctx.Err() == nil {
		op, err := delta.ReadByte()
		if errors.Is(err, io.EOF) && left == 0 {
			return nil
		}
		if err != nil || op == 0 {
			return errInvalidDelta
		}
		n := int64(op)
		from := io.LimitReader(delta, n) // literal bytes
		if op&0x80 != 0 {
			var offset int64
			if offset, n, err = copyRange(op, delta); err != nil || offset+n > base.size {
				return errInvalidDelta
			}
			from = base.section(offset, n)
		}
		if left -= n; left < 0 {
			return errInvalidDelta
		}
		if copied, err := io.Copy(w, from); err != nil || copied != n {
			return cmp.Or(err, errInvalidDelta)
		}
	}
	return ctx.Err()
}

// copyRange reads the operands of a copy instruction. The bits of op select which of the seven bytes are present.
func copyRange(op byte, delta io.ByteReader) (offset, n int64, err error) {
	var operands int64
	for i := range 7 {
		if op&(1<<i) != 0 {
			b, err := delta.ReadByte()
			if err != nil {
				return 0, 0, err
			}
			operands |= int64(b) << (8 * i)
		}
	}
	return operands & 0xffffffff, cmp.Or(operands>>32, 0x10000), nil
}
