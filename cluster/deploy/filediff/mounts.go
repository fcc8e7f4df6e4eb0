package filediff

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxListing limits the bytes of a directory's listing.
const maxListing = 16 << 20

// Opener opens a blob by its digest.
type Opener func(digest string) (io.ReadCloser, error)

// read returns up to limit+1 bytes of a blob. The empty digest is a file that does not exist.
func (open Opener) read(digest string, limit int64) ([]byte, error) {
	if digest == "" {
		return nil, nil
	}
	r, err := open(digest)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit+1))
}

// Annotate sets Diff in those changes of a service that are new digests of mounted files.
func Annotate(changes []manifest.Change, next *manifest.Service, open Opener) {
	for _, c := range next.Containers {
		for _, m := range c.Mounts {
			field := "containers[" + c.Name + "].mounts[" + m.Target + "].digest"
			if i := slices.IndexFunc(changes, func(c manifest.Change) bool { return c.Path == field }); i >= 0 {
				changes[i].Diff = open.diffMount(m, strings.Trim(changes[i].Old, `"`))
			}
		}
	}
}

func (open Opener) diffMount(m manifest.Mount, oldDigest string) string {
	name := cmp.Or(m.Source, m.Target)
	if m.Digest == "" {
		return Note(name, "not in the commit")
	}
	if !m.Dir {
		return open.diffFile(name, oldDigest, m.Digest)
	}
	before, beforeErr := open.entries(oldDigest)
	after, afterErr := open.entries(m.Digest)
	if beforeErr != nil || afterErr != nil {
		return Note(name, "changed")
	}
	changed := differingPaths(before, after)
	var out strings.Builder
	for _, p := range changed[:min(len(changed), MaxFiles)] {
		file := path.Join(name, p)
		if before[p].Digest == after[p].Digest {
			out.WriteString(Note(file, "mode or link target changed"))
		} else {
			out.WriteString(open.diffFile(file, before[p].Digest, after[p].Digest))
		}
	}
	if more := len(changed) - MaxFiles; more > 0 {
		out.WriteString(Note(name, fmt.Sprintf("%d more files", more)))
	}
	return out.String()
}

func differingPaths(before, after map[string]manifest.ListingEntry) []string {
	all := maps.Clone(before)
	maps.Copy(all, after)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(p string) bool { return before[p] == after[p] })
}

// ChangedFiles returns the files that a mount's next version adds or changes, by their paths from the stack's directory.
func (open Opener) ChangedFiles(was, next manifest.Mount) ([]string, error) {
	if was.Digest == next.Digest {
		return nil, nil
	}
	if !next.Dir {
		return []string{next.Source}, nil
	}
	before, beforeErr := open.entries(was.Digest)
	after, afterErr := open.entries(next.Digest)
	changed := slices.DeleteFunc(differingPaths(before, after), func(name string) bool {
		_, remains := after[name]
		return afterErr == nil && !remains
	})
	for i := range changed {
		changed[i] = path.Join(next.Source, changed[i])
	}
	return changed, cmp.Or(beforeErr, afterErr)
}

func (open Opener) diffFile(name, oldDigest, newDigest string) string {
	before, beforeErr := open.read(oldDigest, MaxSize)
	after, afterErr := open.read(newDigest, MaxSize)
	if beforeErr != nil || afterErr != nil {
		return Note(name, "changed") // a plan of a checkout has no content
	}
	return Unified(name, before, after)
}

// entries returns a directory's listing by path.
func (open Opener) entries(digest string) (map[string]manifest.ListingEntry, error) {
	out := map[string]manifest.ListingEntry{}
	data, err := open.read(digest, maxListing)
	if err != nil || digest == "" {
		return out, err
	}
	list, err := blob.ParseListing(data)
	for _, e := range list {
		out[e.Path] = e
	}
	return out, err
}

// Edits returns the diff from the files of a mount on this node, at source, to their content in Git. It is empty if
// they are equal. It leaves out the files that the container gets from the cluster instead.
func Edits(blobs *blob.Store, source string, m manifest.Mount, secrets []manifest.SecretUse) (string, error) {
	edits, err := blobs.Edits(source, m.Digest, m.Dir)
	edits = slices.DeleteFunc(edits, func(e blob.Edit) bool { return m.Seed && e.Digest == "" }) // the program's own files
	edits = slices.DeleteFunc(edits, func(e blob.Edit) bool {
		return slices.ContainsFunc(secrets, func(use manifest.SecretUse) bool {
			return use.CopyInto == m.Target && use.Target == path.Join(m.Target, e.Path)
		})
	})
	dir, file := source, ""
	if !m.Dir {
		dir, file = filepath.Split(source)
	}
	openHere := Opener(func(name string) (io.ReadCloser, error) { return openRegular(dir, name) })
	var out strings.Builder
	for _, e := range edits[:min(len(edits), MaxFiles)] {
		name := path.Join(cmp.Or(m.Source, m.Target), e.Path)
		want, wantErr := Opener(blobs.Open).read(e.Digest, MaxSize)
		have, haveErr := openHere.read(cmp.Or(e.Path, file), MaxSize)
		switch {
		case e.Digest == "": // only what is in Git is known to be fit for viewers
			out.WriteString(Note(name, "added, or a changed link"))
		case haveErr != nil:
			out.WriteString(Note(name, "removed or unreadable"))
		case wantErr != nil:
			out.WriteString(Note(name, "content not available"))
		default:
			out.WriteString(Unified(name, have, want))
		}
	}
	if more := len(edits) - MaxFiles; more > 0 {
		out.WriteString(Note(m.Source, fmt.Sprintf("%d more files", more)))
	}
	return out.String(), err
}

// openRegular stays inside dir, where a container may have put links and pipes.
func openRegular(dir, name string) (io.ReadCloser, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if info, err := root.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return nil, cmp.Or(err, fs.ErrInvalid)
	}
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}
