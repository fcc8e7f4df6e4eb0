package filediff

import (
	"bytes"
	"maps"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of the files that are searched for the names of services.
const (
	maxSearchedFiles = 100      // of one mount; those with the shortest paths
	maxSearchedSize  = 64 << 10 // bytes of one file
	maxSearchedTotal = 16 << 20 // bytes that are read for one revision
)

// Texts returns a function that returns the text files of a mount, by their paths in the container. It reads each blob
// once and on demand, leaves out what exceeds the limits or cannot be read, and is not safe for concurrent use.
func (open Opener) Texts() func(m manifest.Mount) map[string]string {
	r := &textReader{open: open, files: map[string]string{}, mounts: map[[2]string]map[string]string{}}
	return r.readMount
}

type textReader struct {
	open   Opener
	files  map[string]string               // by digest
	mounts map[[2]string]map[string]string // by digest and target
	total  int
}

func (r *textReader) readMount(m manifest.Mount) map[string]string {
	key := [2]string{m.Digest, m.Target}
	if texts, isKnown := r.mounts[key]; isKnown || r.total >= maxSearchedTotal {
		return texts
	}
	entries := map[string]manifest.ListingEntry{"": {Digest: m.Digest}}
	if m.Dir {
		entries, _ = r.open.entries(m.Digest) // an unreadable listing has no entries
	}
	names := slices.Sorted(maps.Keys(entries))
	names = slices.DeleteFunc(names, func(name string) bool { return entries[name].Digest == "" })
	slices.SortStableFunc(names, func(a, b string) int { return len(a) - len(b) })
	texts := map[string]string{}
	for _, name := range names[:min(len(names), maxSearchedFiles)] {
		if text := r.readFile(entries[name].Digest); text != "" {
			texts[path.Join(m.Target, name)] = text
		}
	}
	r.mounts[key] = texts
	return texts
}

func (r *textReader) readFile(digest string) string {
	if text, isKnown := r.files[digest]; isKnown || r.total >= maxSearchedTotal {
		return text
	}
	content, err := r.open.read(digest, maxSearchedSize)
	r.total += len(content)
	if err != nil || len(content) > maxSearchedSize || bytes.IndexByte(content, 0) >= 0 {
		content = nil
	}
	r.files[digest] = string(content)
	return r.files[digest]
}
