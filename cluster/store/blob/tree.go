package blob

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ErrListing says that a listing makes no sense, or names what lies outside its directory.
var ErrListing = errors.New("invalid directory listing")

// ReadListing reads a listing and checks it: paths are relative, clean, unique and inside, and none passes through
// another entry. A link may lead anywhere, so only containers may follow it.
func (s *Store) ReadListing(digest string) ([]manifest.ListingEntry, error) {
	data, err := s.Read(digest)
	if err != nil {
		return nil, err
	}
	list, err := ParseListing(data)
	if err != nil {
		return nil, fmt.Errorf("read listing %s: %w", digest, err)
	}
	return list, nil
}

// ParseListing reads and checks the bytes of a listing, as ReadListing does.
func ParseListing(data []byte) ([]manifest.ListingEntry, error) {
	var list []manifest.ListingEntry
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&list); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrListing, err)
	}
	leaves := make(map[string]bool, len(list))
	for _, e := range list {
		if err := checkEntry(e); err != nil {
			return nil, fmt.Errorf("%w: %q %w", ErrListing, e.Path, err)
		}
		if leaves[e.Path] {
			return nil, fmt.Errorf("%w: %q is listed twice", ErrListing, e.Path)
		}
		leaves[e.Path] = true
	}
	for _, e := range list {
		for dir := path.Dir(e.Path); dir != "."; dir = path.Dir(dir) {
			if leaves[dir] {
				return nil, fmt.Errorf("%w: %q is below %q, which is not a directory", ErrListing, e.Path, dir)
			}
		}
	}
	return list, nil
}

func checkEntry(e manifest.ListingEntry) error {
	switch {
	case e.Path == "." || !filepath.IsLocal(e.Path) || path.Clean(e.Path) != e.Path || strings.ContainsRune(e.Path, 0):
		return errors.New("is not a clean path inside the directory")
	case e.Link == "" && !Valid(e.Digest):
		return errors.New("has no digest")
	case e.Link == "":
		return nil
	case e.Digest != "":
		return errors.New("is both a file and a link")
	case strings.ContainsRune(e.Link, 0):
		return fmt.Errorf("is a link to the invalid path %q", e.Link)
	}
	return nil
}

// MaterialiseFor lays out a file, or a directory from its listing, and returns its path for read-only mounting. A stack
// shares it with no other. It is complete or absent, and an existing one is verified and reused. Files have mode 0644
// or 0755, as in a Git checkout. A missing or damaged blob is reported with its path.
func (s *Store) MaterialiseFor(stack, digest string, isDir, exec bool) (string, error) {
	// The same bytes may be mounted with both modes.
	list := []manifest.ListingEntry{{Path: "file", Digest: digest}, {Path: "program", Digest: digest, Exec: true}}
	_, err := place(digest)
	if isDir {
		list, err = s.ReadListing(digest)
	}
	if err != nil {
		return "", fmt.Errorf("prepare mounted content: %w", err)
	}
	l := layoutOf(stack, digest, isDir)
	if err := s.layOut(l, list); err != nil {
		return "", fmt.Errorf("prepare mounted content %s: %w", digest, err)
	}
	return filepath.Join(s.opts.Dir, l.mounted(exec)), nil
}

// layOut fills a folder in tmp/ and moves it to its place. If the folder exists, it undoes any edits instead.
func (s *Store) layOut(l layout, list []manifest.ListingEntry) error {
	s.trees.Lock()
	defer s.trees.Unlock()
	at := l.dir()
	now := s.opts.Now()
	if info, err := s.root.Lstat(at); err == nil && info.IsDir() {
		repairErr := s.repair(filepath.Join(s.opts.Dir, at), list)
		touchErr := s.root.Chtimes(at, now, now)
		return errors.Join(repairErr, touchErr)
	}
	tmp := tmpDir + "/" + tempName()
	err := s.fill(tmp, l, list)
	if err == nil {
		err = s.root.Rename(tmp, at)
	}
	if err != nil {
		return errors.Join(err, s.removeAll(tmp))
	}
	syncErr := s.syncDir(l.kind)
	touchErr := s.root.Chtimes(at, now, now)
	return errors.Join(syncErr, touchErr)
}

// fill creates the directory tmp with the entries of a listing. A missing blob is reported before a spare is taken.
func (s *Store) fill(tmp string, l layout, list []manifest.ListingEntry) (err error) {
	var spare layout
	var hasSpare bool
	if l.kind == treesDir {
		_, unused, _ := s.layoutsByUse() // without a spare, every file is copied
		spare, hasSpare = s.findSpare(unused, l, list)
	}
	entries, _ := s.ReadListing(spare.digest)
	earlier := make(map[string]manifest.ListingEntry, len(entries))
	for _, e := range entries {
		earlier[e.Path] = e
	}
	var pending []manifest.ListingEntry
	unchanged := make(map[string]manifest.ListingEntry, len(earlier))
	for _, e := range list {
		switch {
		case earlier[e.Path] == e:
			unchanged[e.Path] = e
		case e.Link == "" && !s.Has(e.Digest):
			return fmt.Errorf("%s: %w", e.Path, ErrMissing)
		default:
			pending = append(pending, e)
		}
	}
	if hasSpare {
		err = s.root.Rename(spare.dir(), tmp)
	} else {
		err = s.root.Mkdir(tmp, 0o755)
	}
	if err != nil {
		return err
	}
	root, err := s.root.OpenRoot(tmp)
	if err != nil {
		return err
	}
	defer root.Close()
	changed := map[string]bool{}
	if _, err := (recycling{unchanged, changed}).strip(root, "."); err != nil {
		return err
	}
	for _, e := range slices.AppendSeq(pending, maps.Values(unchanged)) {
		err := makeDir(root, path.Dir(e.Path), changed)
		if err == nil {
			err = s.place(root, e)
			if e.Link == "" {
				changed[e.Path] = true
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w", e.Path, err)
		}
	}
	// A directory whose name is on disk but whose files are not would pass for complete after a power cut.
	return errors.Join(root.Chmod(".", 0o755), durable.SyncAll(root, slices.Collect(maps.Keys(changed))))
}

// makeDir creates a directory and its parents, and adds them to the paths that are known to exist and need a sync.
func makeDir(root *os.Root, dir string, changed map[string]bool) error {
	if changed[dir] {
		return nil
	}
	changed[dir] = true
	if _, err := root.Lstat(dir); err == nil {
		return nil
	}
	// Whatever the umask: containers run as other users.
	if err := makeDir(root, path.Dir(dir), changed); err != nil {
		return err
	}
	if err := root.Mkdir(dir, 0o755); err != nil {
		return err
	}
	return root.Chmod(dir, 0o755)
}

// place writes one entry of a listing into a directory that exists.
func (s *Store) place(root *os.Root, e manifest.ListingEntry) error {
	if e.Link != "" {
		return root.Symlink(e.Link, e.Path)
	}
	r, err := s.Open(e.Digest)
	if err != nil {
		return err
	}
	defer r.Close()
	f, err := root.OpenFile(e.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.ReadFrom(r)
	if err == nil {
		err = f.Chmod(modeOf(e))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return root.Chtimes(e.Path, time.Time{}, stamped(time.Now(), e.Digest))
}

func modeOf(e manifest.ListingEntry) fs.FileMode {
	if e.Exec {
		return 0o755
	}
	return 0o644
}

func tempName() string { return rand.Text() }

func (s *Store) removeAll(p string) error {
	if err := s.root.RemoveAll(p); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
