package checkout

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const raiseFileSize = "raise --max-file-size, or move the file into an image or a volume"

// placeholderFiles are committed to keep an otherwise empty directory in Git.
var placeholderFiles = []string{".gitkeep", ".keep", ".gitignore"}

// Content is a mounted file, or a mounted directory as a listing of its files.
type Content struct {
	Digest string
	IsDir  bool
	Blobs  map[string]manifest.BlobRef
	// FormerDigest is the listing as earlier versions built it. They dropped the leading dot of
	// top-level names when the repository root was mounted.
	FormerDigest string

	OnlyPlaceholders bool
	HasSubdirs       bool
	Omitted          []manifest.Problem // entries that are missing without making the mount unusable
	err              error
}

// Content hashes a path of the commit to be mounted. Each path is read once per rendering.
func (t *Tree) Content(rel string) (Content, error) {
	got, known := t.contents[rel]
	if !known {
		var err error
		got, err = t.readContent(rel)
		got.err = err
		t.contents[rel] = got
	}
	return got, got.err
}

func (t *Tree) readContent(rel string) (Content, error) {
	resolved, err := t.Resolve(rel)
	if errors.Is(err, ErrOutside) {
		return Content{}, err
	}
	if err != nil {
		resolved = rel
	}
	omitted, unusable := t.omittedAround(resolved, nil)
	if err := cmp.Or(unusable, err); err != nil {
		return Content{}, err
	}
	info, err := t.Stat(rel)
	if err != nil {
		return Content{}, err
	}
	if !info.IsDir() {
		file, err := t.hashFile(rel)
		blobs := map[string]manifest.BlobRef{file.Digest: {Path: rel, Size: file.Size}}
		return Content{Digest: file.Digest, FormerDigest: file.Digest, Blobs: blobs}, err
	}
	w := listing{tree: t, top: resolved, blobs: map[string]manifest.BlobRef{}}
	if err := w.walk(resolved); err != nil {
		return Content{}, err
	}
	omitted = append(omitted, w.omitted...)
	out := Content{Digest: w.store(), IsDir: true, Blobs: w.blobs, Omitted: omitted, OnlyPlaceholders: len(omitted) == 0}
	for _, e := range w.entries {
		out.OnlyPlaceholders = out.OnlyPlaceholders && slices.Contains(placeholderFiles, path.Base(e.Path))
		out.HasSubdirs = out.HasSubdirs || strings.Contains(e.Path, "/")
	}
	out.FormerDigest = out.Digest
	if resolved == "." {
		for i := range w.entries {
			w.entries[i].Path = strings.TrimPrefix(w.entries[i].Path, ".")
		}
		out.FormerDigest = w.store()
	}
	return out, nil
}

func (t *Tree) fileTooLarge(rel string) error {
	return LimitError{fmt.Sprintf("%s exceeds the limit of %s for a mounted file; %s",
		rel, manifest.Bytes(t.Limits.MountedFileSize), raiseFileSize)}
}

// Digests has the mounted files that a rendering has hashed, by resolved path.
type Digests map[string]*hashedFile

type hashedFile struct {
	entry       manifest.ListingEntry // without a path
	object      string                // its hash in the commit; empty in a work tree
	isEncrypted bool
	isGitCrypt  bool
}

// ReuseDigests spares a new fork from reading the files that are unchanged since an earlier rendering. It returns the
// digests of this rendering, which grow as it reads.
func (t *Tree) ReuseDigests(earlier Digests) Digests {
	t.earlier = earlier
	t.hashed = make(Digests, len(earlier))
	return t.hashed
}

// hashFile returns the entry of a file, without a path.
func (t *Tree) hashFile(rel string) (manifest.ListingEntry, error) {
	resolved, err := t.Resolve(rel)
	if err != nil {
		return manifest.ListingEntry{}, err
	}
	entry, err := t.hashResolved(rel, resolved)
	if err == nil && t.hashed[resolved].isGitCrypt {
		err = gitCryptError(rel)
	}
	return entry, err
}

func (t *Tree) hashResolved(rel, resolved string) (manifest.ListingEntry, error) {
	if file := t.hashed[resolved]; file != nil {
		return file.entry, nil
	}
	var object string
	if t.hash != nil {
		object, _ = t.hash(resolved)
	}
	file := t.earlier[resolved]
	isUnchanged := file != nil && object != "" && file.object == object
	if !isUnchanged || file.entry.Size > t.Limits.MountedFileSize {
		file = &hashedFile{object: object}
		if err := t.readEntry(rel, resolved, file); err != nil {
			return file.entry, err
		}
		file.isEncrypted = t.Encrypted[resolved]
	}
	if file.isEncrypted {
		t.Encrypted[resolved] = true
	}
	t.hashed[resolved] = file
	return file.entry, nil
}

// readEntry streams a file through SHA-256.
func (t *Tree) readEntry(rel, resolved string, file *hashedFile) error {
	entry := &file.entry
	f, info, err := t.open(rel)
	if err != nil {
		return err
	}
	defer f.Close()
	entry.Exec = info.Mode()&0o100 != 0
	sum, buf := sha256.New(), make([]byte, min(info.Size()+maxPointer, 256<<10))
	for n := len(buf); n == len(buf); {
		n, err = io.ReadFull(f, buf)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("read %s: %w", rel, WithoutPath(err))
		}
		sum.Write(buf[:n])
		file.isGitCrypt = file.isGitCrypt || entry.Size == 0 && isGitCrypt(buf[:n])
		t.noteCiphertext(resolved, buf[:n])
		// A file of a work tree can grow while it is read.
		if entry.Size += int64(n); max(entry.Size, info.Size()) > t.Limits.MountedFileSize {
			return t.fileTooLarge(rel)
		}
		if err := t.Canceled(); err != nil {
			return err
		}
	}
	if err := checkPointer(rel, buf[:min(entry.Size, maxPointer)]); err != nil {
		return err
	}
	entry.Digest = "sha256:" + hex.EncodeToString(sum.Sum(nil))
	return nil
}

// noteCiphertext records a mounted file as encrypted if a chunk of it has an encrypted value.
func (t *Tree) noteCiphertext(file string, chunk []byte) {
	if sops.HasCiphertext(chunk) {
		t.Encrypted[file] = true
	}
}
