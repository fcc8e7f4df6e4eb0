package compose

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// errOutside says that a path, after its symbolic links, leaves the repository.
var errOutside = errors.New("the path is outside the repository")

// leftOut is a path that the commit has, and its checkout has not: a link that leads nowhere, a submodule. It is not to be taken for one that the
// commit does not have.
type leftOut struct{ path string }

func (e leftOut) Error() string {
	return fmt.Sprintf("%s is in the commit but was omitted from the checkout; "+
		"see the source's notices in `gitopsctl status`", e.path)
}

// tooBig is a file or a set of files over a limit.
type tooBig struct{ what string }

func (e tooBig) Error() string { return e.what }

// checkout reads a tree and nothing else. All its paths are relative to the root, with slashes. Each path that was read or probed is
// noted, so that a cache knows what a rendering depends on.
type checkout struct {
	root     string // absolute, without symbolic links
	limits   Limits
	hash     func(string) (string, bool)
	omitted  []manifest.Problem // see Options.Omitted
	canceled func() error       // the error of the load's context
	ignored  map[string]bool    // see Options.Ignored

	// The remaining fields belong to one rendering; see loading.fork.
	noted     map[string]bool
	contents  map[string]content
	hashed    map[string]manifest.ListingEntry
	bytesRead int64
	hidden    map[string]bool // ignored paths that were requested
	encrypted map[string]bool // mounted files with SOPS ciphertext
}

func newCheckout(root string, limits Limits, hash func(string) (string, bool)) (*checkout, error) {
	real, err := filepath.EvalSymlinks(root)
	if err != nil {
		return nil, fmt.Errorf("open the checkout: %w", err)
	}
	if real, err = filepath.Abs(real); err != nil {
		return nil, fmt.Errorf("open the checkout: %w", err)
	}
	return &checkout{
		root: real, limits: limits, hash: hash,
		noted: map[string]bool{}, ignored: map[string]bool{}, hidden: map[string]bool{},
	}, nil
}

// note remembers that the result depends on the path.
func (t *checkout) note(rel string) { t.noted[rel] = true }

// abs is the path as the operating system and compose-go know it.
func (t *checkout) abs(rel string) string { return filepath.Join(t.root, filepath.FromSlash(rel)) }

// rel turns an absolute path below the root back. Others are not of the tree.
func (t *checkout) rel(abs string) (string, bool) {
	abs = filepath.Clean(abs)
	if abs == t.root {
		return ".", true
	}
	rest, ok := strings.CutPrefix(abs, strings.TrimSuffix(t.root, string(filepath.Separator))+string(filepath.Separator))
	return filepath.ToSlash(rest), ok
}

// resolve follows the symbolic links of a path. The error is errOutside, or wraps fs.ErrNotExist when the path is inside but not there.
func (t *checkout) resolve(rel string) (string, error) {
	rel = path.Clean(rel)
	if strings.ContainsRune(rel, 0) {
		return "", errOutside
	}
	if path.IsAbs(rel) || rel == ".." || strings.HasPrefix(rel, "../") || slices.Contains(strings.Split(rel, "/"), ".git") {
		return "", errOutside
	}
	t.note(rel)
	if t.hides(rel) {
		return "", fmt.Errorf("%s: %w", rel, fs.ErrNotExist)
	}
	real, err := filepath.EvalSymlinks(t.abs(rel))
	if err != nil {
		if strings.Contains(err.Error(), "too many links") {
			return "", fmt.Errorf("symbolic link %s forms a loop; replace it with a file", rel)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("resolve %s: %w", rel, bare(err))
		}
		if t.isLeftOut(rel) {
			return "", leftOut{rel}
		}
		// The part that does exist must not lead out either.
		if parent := path.Dir(rel); rel != "." {
			if _, perr := t.resolve(parent); errors.Is(perr, errOutside) || errors.As(perr, &leftOut{}) {
				return "", perr
			}
		}
		if target, lerr := os.Readlink(t.abs(rel)); lerr == nil && (filepath.IsAbs(target) || !t.inside(path.Join(path.Dir(rel), target))) {
			return "", errOutside
		}
		return "", fmt.Errorf("%s: %w", rel, fs.ErrNotExist)
	}
	out, ok := t.rel(real)
	if !ok || slices.Contains(strings.Split(out, "/"), ".git") {
		return "", errOutside
	}
	if out != rel {
		if t.hides(out) {
			return "", leftOut{rel}
		}
		// A changed link on the way changes the result as well.
		t.note(out)
		for p := path.Dir(rel); p != "."; p = path.Dir(p) {
			t.note(p)
		}
	}
	return out, nil
}

// isLeftOut says of a path that is not there whether the commit has it.
func (t *checkout) isLeftOut(rel string) bool {
	if t.hash == nil {
		return false
	}
	_, has := t.hash(rel)
	return has
}

func (t *checkout) inside(rel string) bool { return rel != ".." && !strings.HasPrefix(rel, "../") }

// bare drops the path from a file system error: it would name the checkout's place on this machine.
func bare(err error) error {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return pe.Err
	}
	return err
}

// stat describes what a path of the tree leads to.
func (t *checkout) stat(rel string) (fs.FileInfo, error) {
	real, err := t.resolve(rel)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(t.abs(real))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", rel, bare(err))
	}
	return info, nil
}

// open opens a regular file of the tree.
func (t *checkout) open(rel string) (*os.File, fs.FileInfo, error) {
	info, err := t.stat(rel)
	switch {
	case err != nil:
		return nil, nil, err
	case info.IsDir():
		return nil, nil, fmt.Errorf("%s is a directory, not a file", rel)
	case !info.Mode().IsRegular():
		return nil, nil, fmt.Errorf("%s is not a regular file", rel)
	}
	f, err := os.Open(t.abs(rel))
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", rel, bare(err))
	}
	return f, info, nil
}

// read returns the bytes of a file to be parsed, of at most Limits.FileSize.
func (t *checkout) read(rel string) ([]byte, error) {
	if limit := max(maxStackRead, 2*t.limits.FileSize); t.bytesRead > limit {
		return nil, tooBig{fmt.Sprintf("the stack parses more than %s of files; split it", manifest.Bytes(limit))}
	}
	f, _, err := t.open(rel)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, t.limits.FileSize+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", rel, bare(err))
	}
	if t.bytesRead += int64(len(data)); int64(len(data)) > t.limits.FileSize {
		return nil, tooBig{fmt.Sprintf("%s exceeds the limit of %s for a parsed file; split it, or mount long values "+
			"as files", rel, manifest.Bytes(t.limits.FileSize))}
	}
	return data, checkPointer(rel, data)
}

func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return "sha256:" + hex.EncodeToString(sum[:])
}
