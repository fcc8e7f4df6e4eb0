package git

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/plain"
)

const (
	lfsBatchSize = 100
	// lfsCacheAge is how long an object stays on disk after it was last checked out.
	lfsCacheAge = 30 * 24 * time.Hour
)

var lfsPointerFields = regexp.MustCompile(`\noid sha256:([0-9a-f]{64})\r?\nsize (\d{1,18})\s*$`)

// lfsPointer identifies an LFS object.
type lfsPointer struct {
	OID  string `json:"oid"`
	Size int64  `json:"size"`
}

// lfsCache holds the source's objects by OID. Sources do not share it: knowing an OID grants nothing.
func (c *Checkout) lfsCache() string {
	source, _ := c.originOf(".") // checked when the commit was fetched
	return filepath.Join(c.store.dir, "repos", source.loc.repoKey()+".lfs")
}

// fetchLFS replaces pointer files of one repository with their objects, and records the failures.
func (c *Checkout) fetchLFS(ctx context.Context, dir string, files []string) {
	const kind = "Git LFS object"
	room := c.store.limits.Tree
	for i := range c.list.Entries {
		room -= c.list.Entries[i].Object.Size
	}
	var missing []lfsPointer
	names := map[lfsPointer][]string{}
	for _, name := range files {
		p, err := c.readPointer(name, room)
		if err != nil {
			c.recordFailure(name, kind, err)
			continue
		}
		room -= p.Size
		if c.checkOutLFS(name, p) == nil {
			continue
		}
		if names[p] = append(names[p], name); len(names[p]) == 1 {
			missing = append(missing, p)
		}
	}
	var serverErr error
	for batch := range slices.Chunk(missing, lfsBatchSize) {
		failures := map[lfsPointer]error{}
		if serverErr == nil {
			serverErr = c.downloadLFS(ctx, dir, batch, failures)
		}
		for _, p := range batch {
			for _, name := range names[p] {
				if err := c.checkOutLFS(name, p); err != nil {
					c.recordFailure(name, kind, cmp.Or(failures[p], serverErr, err))
				}
			}
		}
	}
	c.pruneLFSCache()
}

func (c *Checkout) readPointer(name string, room int64) (lfsPointer, error) {
	m := lfsPointerFields.FindSubmatch(c.readStart(name, 1024))
	if m == nil {
		return lfsPointer{}, fail(Corrupt, "its pointer is malformed", "run git lfs fsck")
	}
	size, _ := strconv.ParseInt(string(m[2]), 10, 64)
	switch limits := c.store.limits; {
	case size > limits.File:
		return lfsPointer{}, fail(TooLarge,
			fmt.Sprintf("it is %s and the limit is %s", plain.Size(size), plain.Size(limits.File)),
			"raise --max-file-size, or use a volume or an image")
	case size > room:
		return lfsPointer{}, fail(TooLarge, "the LFS objects exceed "+plain.Size(limits.Tree)+" together", hintTooLarge)
	}
	return lfsPointer{string(m[1]), size}, nil
}

// downloadLFS puts objects in the cache. It returns the error that affects all the remaining ones.
func (c *Checkout) downloadLFS(
	ctx context.Context, dir string, batch []lfsPointer, failures map[lfsPointer]error,
) error {
	from, err := c.originOf(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.lfsCache(), 0o700); err != nil {
		return err
	}
	open := from.openLocalLFS
	if url := c.readConfig(path.Join(dir, ".lfsconfig"))["lfs"]["url"]; url != "" || from.loc.scheme != schemeLocal {
		server, err := from.connectLFS(ctx, url, c.store.limits)
		if err != nil {
			return err
		}
		if err := server.requestBatch(ctx, batch); err != nil {
			return err
		}
		open = server.download
	}
	for _, p := range batch {
		body, err := open(ctx, p)
		if err == nil {
			err = p.writeVerified(filepath.Join(c.lfsCache(), p.OID), body, 0o400)
			body.Close()
		}
		failures[p] = err
		if errors.Is(err, Unreachable) {
			return err
		}
	}
	return nil
}

var errNoLFSObject = fail(RefNotFound, "the repository does not have it", "upload it with git lfs push --all")

func (o origin) openLocalLFS(_ context.Context, p lfsPointer) (io.ReadCloser, error) {
	r, err := openLocal(o.loc, Limits{})
	if err != nil {
		return nil, err
	}
	defer r.close()
	f, err := openRegular(r.root, path.Join("lfs/objects", p.OID[:2], p.OID[2:4], p.OID))
	if err != nil {
		return nil, errNoLFSObject
	}
	return f, nil
}

// checkOutLFS replaces a pointer file with the cached object.
func (c *Checkout) checkOutLFS(name string, p lfsPointer) error {
	cached, err := os.Open(filepath.Join(c.lfsCache(), p.OID))
	if err != nil {
		return err
	}
	defer cached.Close()
	e, _ := c.list.find(name)
	mode := fs.FileMode(0o444)
	if e.Mode == modeExec {
		mode = 0o555
	}
	if err := p.writeVerified(filepath.Join(c.Dir, name), cached, mode); err != nil {
		return err
	}
	c.store.mu.Lock() // earlier checkouts read the listing
	defer c.store.mu.Unlock()
	e.LFS = false
	e.Object = p
	return nil
}

// writeVerified replaces a file only with content that matches the pointer. It needs no fsync,
// because every use of the cache verifies the content again.
func (p lfsPointer) writeVerified(file string, content io.Reader, mode fs.FileMode) error {
	tmp, err := os.CreateTemp(filepath.Dir(file), ".incoming-")
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	sum := sha256.New()
	size, err := io.Copy(io.MultiWriter(tmp, sum), io.LimitReader(content, p.Size+1))
	if err == nil {
		err = tmp.Chmod(mode)
	}
	if err := errors.Join(err, tmp.Close()); err != nil {
		return err
	}
	if size != p.Size || hex.EncodeToString(sum.Sum(nil)) != p.OID {
		return fail(Corrupt, "its content does not match the pointer", "upload it again with git lfs push --all")
	}
	return os.Rename(tmp.Name(), file)
}

func (c *Checkout) pruneLFSCache() {
	dir := c.lfsCache()
	now := time.Now()
	for i := range c.list.Entries {
		if oid := c.list.Entries[i].Object.OID; oid != "" {
			_ = os.Chtimes(filepath.Join(dir, oid), now, now)
		}
	}
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if info, err := f.Info(); err == nil && now.Sub(info.ModTime()) > lfsCacheAge {
			_ = os.Remove(filepath.Join(dir, f.Name())) // tried again after the next download
		}
	}
}
