package git

import (
	"bufio"
	"bytes"
	"compress/zlib"
	"context"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/idxfile"
)

// maxPackObjects bounds the objects of one pack. The index of that many is about 60 MB.
const maxPackObjects = 2_000_000

// addPack writes the pack that r holds into dir (a repository's objects/pack) together with its index.
// An empty pack is valid and adds nothing.
func addPack(ctx context.Context, dir string, r io.Reader, limits Limits) (err error) {
	f, err := os.CreateTemp(dir, "incoming-")
	if err != nil {
		return fail(StoreFailed, "cannot store the pack: "+err.Error(), "")
	}
	defer func() {
		_ = f.Close()
		_ = os.Remove(f.Name())
	}()
	idx, err := indexPack(ctx, r, f, limits)
	if err != nil {
		return packError(err)
	}
	if idx == nil {
		return nil
	}
	var text bytes.Buffer
	if _, err := idxfile.NewEncoder(&text).Encode(idx); err != nil {
		return packError(err)
	}
	if err := f.Sync(); err != nil {
		return fail(StoreFailed, "cannot store the pack: "+err.Error(), "check the free disk space")
	}
	// The index comes first: Git reports a pack without one as an error.
	base := filepath.Join(dir, "pack-"+plumbing.Hash(idx.PackfileChecksum).String())
	if err := writeFile(base+".idx", text.Bytes()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), base+".pack"); err != nil {
		return fail(StoreFailed, "cannot store the pack: "+err.Error(), "")
	}
	return syncDir(dir)
}

func packError(err error) error {
	switch {
	case isClassified(err):
		return err
	case errors.As(err, new(*fs.PathError)):
		return fail(StoreFailed, "cannot store the pack: "+err.Error(), "check the free disk space")
	case errors.As(err, new(*net.OpError)):
		return streamError(err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fail(Corrupt, "the pack is truncated", hintDamaged)
	}
	return fail(Corrupt, "the pack is damaged: "+printable(err.Error(), 200), hintDamaged)
}

// writePack writes the objects as a pack without deltas, one at a time.
func writePack(w io.Writer, objects *objectStore, ids []plumbing.Hash, max int64) error {
	sum := sha1.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<16)
	head := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte("PACK"), 2), uint32(len(ids)))
	if _, err := out.Write(head); err != nil {
		return err
	}
	zw, _ := zlib.NewWriterLevel(out, zlib.BestSpeed) // the level is valid
	for _, id := range ids {
		if err := writePackEntry(out, zw, objects, id, max); err != nil {
			return err
		}
	}
	if err := out.Flush(); err != nil {
		return err
	}
	_, err := w.Write(sum.Sum(nil))
	return err
}

func writePackEntry(out io.Writer, zw *zlib.Writer, objects *objectStore, id plumbing.Hash, max int64) error {
	o, err := objects.get(plumbing.AnyObject, id)
	if err != nil {
		return objectError(id, err)
	}
	size := o.size
	if err := checkSize(size, max); err != nil {
		return err
	}
	head := []byte{byte(o.kind)<<4 | byte(size&15)}
	for size >>= 4; size > 0; size >>= 7 {
		head[len(head)-1] |= 0x80
		head = append(head, byte(size&0x7f))
	}
	if _, err := out.Write(head); err != nil {
		return err
	}
	r, err := o.open()
	if err != nil {
		return objectError(id, err)
	}
	defer r.Close()
	zw.Reset(out)
	if _, err := io.Copy(zw, io.LimitReader(r, o.size+1)); err != nil {
		return err
	}
	return zw.Close()
}

// objectError classifies a failure to read an object.
func objectError(id plumbing.Hash, err error) error {
	if errors.Is(err, TooLarge) {
		return err
	}
	if errors.Is(err, plumbing.ErrObjectNotFound) {
		return fail(Corrupt, "object "+id.String()+" is missing", hintFsck)
	}
	return fail(Corrupt, "object "+id.String()+" cannot be read: "+printable(err.Error(), 200), hintFsck)
}
