package filetree

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/filecopy"
)

// Receiver writes the passes of one [Sender]. It does not trust the stream, but nothing else may
// write to its tree. The zero value is ready for use.
type Receiver struct {
	// Progress, if set, is called with the size of each verified block.
	Progress func(bytes int64)
}

// receiving is the state of one pass.
type receiving struct {
	*Receiver
	root      string
	dec       *gob.Decoder
	kinds     map[string]uint32 // file types by path
	dirs      []entry
	data, buf []byte //inplace:ok a private buffer
}

var (
	errInvalid  = errors.New("invalid entry in the stream")
	errMismatch = errors.New("verification failed: the copy differs from the original")
)

// Receive makes the tree at root equal to the next pass. It does not flush the tree to disk.
func (r *Receiver) Receive(in io.Reader, root string) error {
	p := receiving{
		Receiver: r, root: root, dec: gob.NewDecoder(in), kinds: map[string]uint32{},
		data: make([]byte, blockSize), buf: make([]byte, blockSize),
	}
	for {
		var e entry
		if err := p.decode(&e, &e.Failure); err != nil {
			return err
		}
		if e.Path == "" && len(p.kinds) > 0 {
			break
		}
		if err := p.receiveEntry(e); err != nil {
			return fmt.Errorf("write %q: %w", e.Path, err)
		}
	}
	for _, dir := range slices.Backward(p.dirs) {
		if err := p.finishDir(dir); err != nil {
			return fmt.Errorf("write %q: %w", dir.Path, err)
		}
	}
	return nil
}

func (p *receiving) decode(message any, failure *string) error {
	if err := p.dec.Decode(message); err != nil {
		return fmt.Errorf("transfer interrupted: %w", err)
	}
	if *failure != "" {
		return fmt.Errorf("the sender failed: %s", *failure)
	}
	return nil
}

// isValid reports whether an entry is new and lies in a directory of this pass, so that its path
// contains no symbolic link.
func (p *receiving) isValid(e entry) bool {
	isClean := filepath.IsLocal(e.Path) && path.Clean(e.Path) == e.Path
	hasParent := p.kinds[path.Dir(e.Path)] == unix.S_IFDIR
	if e.Path == "." {
		hasParent = e.Meta.Kind() == unix.S_IFDIR || e.Meta.Kind() == unix.S_IFREG
	}
	hasTarget := e.LinkTo == "" || (p.kinds[e.LinkTo] != 0 && e.Meta.Kind() != unix.S_IFDIR)
	isNew := p.kinds[e.Path] == 0 && e.Meta.Kind() != 0
	return isClean && hasParent && hasTarget && isNew
}

func (p *receiving) receiveEntry(e entry) error {
	if !p.isValid(e) {
		return errInvalid
	}
	at, kind := filepath.Join(p.root, e.Path), e.Meta.Kind()
	p.kinds[e.Path] = kind
	var st unix.Stat_t
	if err := unix.Lstat(at, &st); err != nil && !errors.Is(err, unix.ENOENT) {
		return os.NewSyscallError("lstat", err)
	}
	exists := st.Mode != 0
	reusable := st.Mode&unix.S_IFMT == kind && (kind == unix.S_IFDIR || e.Patch)
	if exists && !reusable {
		if err := os.RemoveAll(at); err != nil {
			return err
		}
	}
	var err error
	switch {
	case e.LinkTo != "":
		return os.Link(filepath.Join(p.root, e.LinkTo), at)
	case kind == unix.S_IFDIR:
		p.dirs = append(p.dirs, e)
		if reusable {
			return nil
		}
		return os.Mkdir(at, 0o700)
	case e.Unchanged:
		return verifyMetadata(at, e.Meta)
	case kind == unix.S_IFREG:
		err = p.receiveFile(at, e)
	case kind == unix.S_IFLNK:
		err = os.Symlink(e.Meta.Target, at)
	default:
		err = os.NewSyscallError("mknod", unix.Mknod(at, kind|0o600, int(e.Meta.Device)))
	}
	if err != nil {
		return err
	}
	return applyMetadata(at, e.Meta)
}

func (p *receiving) receiveFile(at string, e entry) (err error) {
	f, err := os.OpenFile(at, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	before, err := f.Stat()
	if err != nil {
		return err
	}
	for end := int64(0); ; {
		b := block{Data: p.data[:0]}
		if err := p.decode(&b, &b.Failure); err != nil {
			return err
		}
		if b.Length == 0 {
			b.Offset = e.Meta.Size
		}
		if b.Offset < end || b.Length < 0 || b.Length > blockSize {
			return errInvalid
		}
		if e.Patch && b.Offset > end {
			const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
			if err := unix.Fallocate(int(f.Fd()), punch, end, b.Offset-end); err != nil {
				return fmt.Errorf("punch a hole: %w", err)
			}
		}
		if b.Length == 0 {
			return f.Truncate(e.Meta.Size)
		}
		if end = b.Offset + b.Length; !b.Keep {
			err = p.writeBlock(f, b)
		} else if end > before.Size() {
			err = errMismatch
		}
		if err != nil {
			return err
		}
	}
}

func (p *receiving) writeBlock(f *os.File, b block) error {
	if _, err := f.WriteAt(b.Data, b.Offset); err != nil {
		return err
	}
	stored := p.buf[:b.Length]
	if _, err := f.ReadAt(stored, b.Offset); err != nil || !bytes.Equal(checksum(stored), b.Sum) {
		return errors.Join(errMismatch, err)
	}
	if p.Progress != nil {
		p.Progress(b.Length)
	}
	return nil
}

// finishDir removes what this pass did not list, and then sets the metadata that doing so would change.
func (p *receiving) finishDir(dir entry) error {
	at := filepath.Join(p.root, dir.Path)
	children, err := os.ReadDir(at)
	if err != nil {
		return err
	}
	isListed := func(child fs.DirEntry) bool { return p.kinds[path.Join(dir.Path, child.Name())] != 0 }
	for _, child := range slices.DeleteFunc(children, isListed) {
		if err := os.RemoveAll(filepath.Join(at, child.Name())); err != nil {
			return err
		}
	}
	return applyMetadata(at, dir.Meta)
}

func applyMetadata(at string, m filecopy.Metadata) error {
	if err := filecopy.WriteMetadata(at, m); err != nil {
		return err
	}
	return verifyMetadata(at, m)
}

func verifyMetadata(at string, want filecopy.Metadata) error {
	var st unix.Stat_t
	if err := unix.Lstat(at, &st); err != nil {
		return errors.Join(errMismatch, err)
	}
	have, err := filecopy.ReadMetadata(at, &st)
	have.Modified = want.Modified // file systems differ in range and precision
	if err == nil && !reflect.DeepEqual(have, want) {
		return errMismatch
	}
	return err
}
