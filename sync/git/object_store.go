package git

import (
	"bufio"
	"cmp"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/idxfile"
	"github.com/go-git/go-git/v5/plumbing/format/objfile"
	gitio "github.com/go-git/go-git/v5/utils/ioutil"
)

// objectStore reads the objects of a Git directory for one operation. It is not safe for concurrent use.
//
// go-git's storage is not used: it skips packs that are not named pack-*, such as those of `git maintenance`, and it
// loads the whole base of a delta into memory.
type objectStore struct {
	ctx   context.Context
	dir   string
	tmp   string // where large objects are spooled; "" is the system's temporary directory
	limit int64  // the largest object or delta base that is read

	root   *os.Root    // nil until first use
	packs  []*packFile //inplace:ok it never leaves the store
	reader *packReader
	bases  map[packPosition]cachedObject // recently read small objects
	cached int64                         // the memory that they use
}

type packFile struct {
	name  string
	file  *os.File
	index *idxfile.MemoryIndex
}

type packPosition struct {
	pack   *packFile
	offset int64
}

// storedObject is a Git object whose content has not been read yet.
type storedObject struct {
	kind plumbing.ObjectType
	size int64
	open func() (io.ReadCloser, error)
}

func openObjects(ctx context.Context, dir, tmp string, limit int64) *objectStore {
	return &objectStore{
		ctx: ctx, dir: dir, tmp: tmp, limit: limit,
		reader: newPackReader(nil), bases: map[packPosition]cachedObject{},
	}
}

// close releases all files. A later read opens the packs again.
func (s *objectStore) close() {
	for _, p := range s.packs {
		p.file.Close()
	}
	if s.root != nil {
		s.root.Close()
	}
	*s = *openObjects(s.ctx, s.dir, s.tmp, s.limit)
}

// openRegular opens a file below root. It refuses a FIFO or device, which could block forever.
func openRegular(root *os.Root, name string) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return f, nil
}

// loadPacks opens the packs that are not open yet.
func (s *objectStore) loadPacks() (err error) {
	if s.root == nil {
		if s.root, err = os.OpenRoot(s.dir); err != nil {
			return err
		}
	}
	names, err := fs.Glob(s.root.FS(), "objects/pack/*.idx")
	for _, name := range names {
		if slices.ContainsFunc(s.packs, func(p *packFile) bool { return p.name == name }) {
			continue
		}
		if failed := s.loadPack(name); !errors.Is(failed, fs.ErrNotExist) { // Git may be repacking
			err = cmp.Or(err, failed)
		}
	}
	// Most lookups end in the largest pack.
	slices.SortFunc(s.packs, func(a, b *packFile) int { return cmp.Compare(b.index.Fanout[255], a.index.Fanout[255]) })
	return err
}

// bufferedFile saves the index decoder a system call per field, and keeps Stat, which it uses to check sizes.
type bufferedFile struct {
	fs.File
	buffer *bufio.Reader
}

func (f bufferedFile) Read(p []byte) (int, error) { return f.buffer.Read(p) }

func (s *objectStore) loadPack(name string) error {
	f, err := openRegular(s.root, name)
	if err != nil {
		return err
	}
	defer f.Close()
	p := &packFile{name: name, index: idxfile.NewMemoryIndex()}
	if err := idxfile.NewDecoder(bufferedFile{f, bufio.NewReader(f)}).Decode(p.index); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if p.file, err = openRegular(s.root, strings.TrimSuffix(name, ".idx")+".pack"); err == nil {
		s.packs = append(s.packs, p)
	}
	return err
}

func (s *objectStore) findPacked(id plumbing.Hash) (packPosition, bool) {
	if s.root == nil {
		_ = s.loadPacks() // get reports the error if an object is missing because of it
	}
	for _, p := range s.packs {
		if offset, err := p.index.FindOffset(id); err == nil {
			return packPosition{p, offset}, true
		}
	}
	return packPosition{}, false
}

// has reports whether the object is in a pack. The Store's own repositories have no loose objects.
func (s *objectStore) has(id plumbing.Hash) bool {
	_, ok := s.findPacked(id)
	return ok
}

// get finds an object of the given kind, which may be plumbing.AnyObject.
func (s *objectStore) get(kind plumbing.ObjectType, id plumbing.Hash) (storedObject, error) {
	o, err := s.find(id)
	if err == nil && kind != plumbing.AnyObject && kind != o.kind {
		err = fmt.Errorf("expected a %s, found a %s", kind, o.kind)
	}
	return o, err
}

func (s *objectStore) find(id plumbing.Hash) (storedObject, error) {
	if at, ok := s.findPacked(id); ok {
		return s.packed(at)
	}
	if s.root != nil {
		if o, err := s.loose(id); !errors.Is(err, fs.ErrNotExist) {
			return o, err
		}
	}
	err := s.loadPacks() // Git may have packed the object meanwhile
	if at, ok := s.findPacked(id); ok {
		return s.packed(at)
	}
	return storedObject{}, cmp.Or(err, plumbing.ErrObjectNotFound)
}

func (s *objectStore) loose(id plumbing.Hash) (storedObject, error) {
	var o storedObject
	o.open = func() (io.ReadCloser, error) {
		name := id.String()
		f, err := openRegular(s.root, "objects/"+name[:2]+"/"+name[2:])
		if err != nil {
			return nil, err
		}
		r, err := objfile.NewReader(f)
		if err == nil {
			o.kind, o.size, err = r.Header()
		}
		if err != nil {
			f.Close()
			return nil, err
		}
		return gitio.NewReadCloserWithCloser(r, f.Close), nil
	}
	r, err := o.open()
	if err != nil {
		return o, err
	}
	return o, r.Close()
}

// packed follows the chain of deltas from an entry to a cached or whole object.
func (s *objectStore) packed(at packPosition) (storedObject, error) {
	var chain []packedObject
	for len(chain) <= maxDeltaDepth {
		if base, ok := s.bases[at]; ok {
			return s.chained(at.pack, base, chain), nil
		}
		s.reader.seek(at.pack.file, at.offset)
		o, err := s.reader.next()
		if err != nil {
			return storedObject{}, err
		}
		chain = append(chain, o)
		switch o.kind {
		case plumbing.OFSDeltaObject:
			at.offset = o.baseOffset
		case plumbing.REFDeltaObject:
			if at.offset, err = at.pack.index.FindOffset(o.baseID); err != nil {
				return storedObject{}, err
			}
		default:
			return s.chained(at.pack, cachedObject{kind: o.kind}, chain), nil
		}
	}
	return storedObject{}, errDeltaDepth
}

// chained is the object that results from applying chain, last entry first, to base.
func (s *objectStore) chained(pack *packFile, base cachedObject, chain []packedObject) storedObject {
	o := storedObject{kind: base.kind}
	if len(chain) == 0 {
		o.size = base.content.size
	} else {
		o.size = chain[0].size
	}
	o.open = func() (io.ReadCloser, error) {
		if isWhole := base.content == nil && len(chain) == 1; isWhole && o.size > maxInMemory {
			return zlib.NewReader(io.NewSectionReader(pack.file, chain[0].data, math.MaxInt64))
		}
		content := base.content
		for _, link := range slices.Backward(chain) {
			var next *spool
			err := checkSize(link.size, s.limit)
			if err == nil {
				next, err = newSpool(s.tmp, link.size, maxInMemory, func(w io.Writer) error {
					return s.reader.expand(s.ctx, w, pack.file, link, content)
				})
			}
			content.Close()
			if err != nil {
				return nil, err
			}
			content = next
			s.remember(packPosition{pack, link.offset}, cachedObject{base.kind, content})
		}
		return content.reader(), nil
	}
	return o
}

type cachedObject struct {
	kind    plumbing.ObjectType
	content *spool
}

func (s *objectStore) remember(at packPosition, o cachedObject) {
	if o.content.file != nil {
		return
	}
	if s.cached > deltaMemory {
		clear(s.bases)
		s.cached = 0
	}
	s.bases[at] = o
	s.cached += int64(cap(o.content.data))
}
