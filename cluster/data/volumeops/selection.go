package volumeops

import (
	"cmp"
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/disk/filelist"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses what a checkpoint copies. A database is rewritten, so it is copied whatever its size. A library
// mostly grows, so only the files that a program is likely to rewrite are copied: the smallest and the newest.

const (
	// wholeCopyFiles is to files what [checkpoint.WholeCopyBytes] is to bytes.
	wholeCopyFiles = 200_000
	// The smallest files and the newest each get this much. The last pass visits them all in the downtime.
	sampleBytes = 512 << 20
	sampleFiles = 1000
	// checkpointRoom is how many times its size a checkpoint needs. A migration or a restore may need as much again.
	checkpointRoom = 2
)

// selection has the relative paths that the checkpoint of a large directory copies.
type selection struct {
	Copied    []string
	Databases []string // those of them that a partial restore brings back
	// Later has the entries that came between the listing and the last pass.
	Later []filelist.Entry
}

// findObstacle returns why a place can have no checkpoint of any size, or "".
func findObstacle(p *place, dataRoot string) string {
	if manifest.IsWithin(dataRoot, p.outside(p.path)) {
		return state.SkippedSystemPath
	}
	if p.view == "" && volume.CheckUnmounted(p.path) != nil {
		return "has another file system mounted in it"
	}
	return ""
}

func isCopiedWhole(bytes, files int64) bool {
	return bytes <= checkpoint.WholeCopyBytes && files <= wholeCopyFiles
}

// hasRoomFor reports whether a checkpoint of some bytes fits in a home of the place.
func (p *place) hasRoomFor(bytes int64) bool {
	return slices.ContainsFunc(p.homes, func(home string) bool {
		return checkSpace(nearestExisting(p.outside(home)), checkpointRoom*bytes) == nil
	})
}

// candidate is a file that may be copied.
type candidate struct {
	name            string
	bytes, modified int64
}

// ranking keeps the first files by some order, in bounded memory.
type ranking struct {
	compare func(a, b candidate) int
	files   []candidate //inplace:ok it never leaves this type
}

func (r *ranking) add(file candidate) {
	if r.files = append(r.files, file); len(r.files) >= 8*sampleFiles {
		r.trim()
	}
}

func (r *ranking) trim() {
	slices.SortStableFunc(r.files, r.compare)
	r.files = r.files[:min(len(r.files), sampleFiles)]
}

// addTo adds the first files that fit to a set, and returns their size.
func (r *ranking) addTo(chosen pathSet) (bytes int64) {
	r.trim()
	for _, file := range r.files {
		if bytes+file.bytes <= sampleBytes && !chosen.covers(file.name) {
			chosen[file.name] = true
			bytes += file.bytes
		}
	}
	return bytes
}

// selectFiles returns the size of a place's checkpoint, and what it copies unless that is everything.
func selectFiles(ctx context.Context, p *place, mayList bool, advance func()) (bytes int64, some *selection) {
	smallest := ranking{compare: func(a, b candidate) int { return cmp.Compare(a.bytes, b.bytes) }}
	newest := ranking{compare: func(a, b candidate) int { return cmp.Compare(b.modified, a.modified) }}
	chosen := pathSet{}
	var files int64
	isDir := false
	_ = p.walk(ctx, func(f walkedFile) error { // the copy reports what cannot be read
		advance()
		files++
		bytes += f.diskBytes()
		isDir = isDir || f.IsDir()
		if mayList && !f.IsDir() {
			chosen.addDatabase(f)
			file := candidate{f.rel, f.diskBytes(), f.ModTime().UnixNano()}
			smallest.add(file)
			newest.add(file)
		}
		return nil
	})
	if !mayList || !isDir || isCopiedWhole(bytes, files) || chosen["."] {
		return bytes, nil
	}
	some = &selection{Databases: chosen.roots()}
	bytes = 0
	chosen.eachFile(ctx, p, func(f walkedFile) { bytes += f.diskBytes() })
	withSamples := bytes + smallest.addTo(chosen) + newest.addTo(chosen)
	if !p.hasRoomFor(withSamples) {
		some.Copied = some.Databases
		return bytes, some
	}
	some.Copied = chosen.roots()
	return withSamples, some
}
