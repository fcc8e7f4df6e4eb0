package volumeops

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file finds the files that prevent an unattended restore: sockets, and unlogged tables.

// unloggedFormat is the first log format with [state.Copy.HasUnloggedTables].
const unloggedFormat = 12

// initFork matches the file with which PostgreSQL replaces an unlogged table after a crash.
var initFork = regexp.MustCompile(`/\d+/\d+_init$`)

// hasUnloggedTables reports whether a tree has such a file.
func hasUnloggedTables(ctx context.Context, tree string) (found bool) {
	_ = filepath.WalkDir(tree, func(path string, _ fs.DirEntry, _ error) error { // a running program removes files
		if found = strings.HasSuffix(path, "_init") && initFork.MatchString(path); found {
			return fs.SkipAll
		}
		return ctx.Err()
	})
	return found
}

// maxSocketSearch is how many entries of a mount are searched for a socket, from the top. It may be a media library.
const maxSocketSearch = 10_000

// hasSocketNearTop reports whether a path is a Unix socket, or a directory with one among its first entries.
func hasSocketNearTop(ctx context.Context, path string) bool {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return err == nil && info.Mode().Type() == fs.ModeSocket
	}
	left := maxSocketSearch
	for queue := []string{path}; len(queue) > 0 && left > 0 && ctx.Err() == nil; queue = queue[1:] {
		entries, _ := os.ReadDir(queue[0]) // it may be gone
		left -= len(entries)
		for _, entry := range entries {
			if entry.Type() == fs.ModeSocket {
				return true
			}
			if entry.IsDir() && entry.Name() != volume.WorkDir {
				queue = append(queue, filepath.Join(queue[0], entry.Name()))
			}
		}
	}
	return false
}

// mountedPlaces returns the host paths and volumes that a task mounts, even read-only, with their locations. The Docker
// API of gitopsd is neither.
func mountedPlaces(v *state.View, dataRoot string, t state.Task) map[string]string {
	spec := v.ServiceSpec(t.Spec)
	places := map[string]string{}
	for _, path := range coverage.HostPathsOf(v, t.Stack, spec) {
		if !volumes.IsWithinAny(path, []string{"/proc", "/sys"}) {
			places[path] = path
		}
	}
	for _, e := range v.Volumes.Below(t.Node + "/") {
		if vol := e.Value; volumes.MountsVolume(t, spec, vol) && coverage.HostPathOf(v, vol) == "" {
			part := checkpoint.CopyPart(v, &state.Copy{Stack: vol.Stack, Volume: vol})
			places[vol.Name] = volume.Dir(dataRoot, part.DataRoot, vol)
		}
	}
	return places
}

// findMountedSocket describes a socket through which a task may exchange data uncounted, or returns "".
func findMountedSocket(ctx context.Context, v *state.View, dataRoot string, t state.Task) string {
	places := mountedPlaces(v, dataRoot, t)
	names := state.Keys(places)
	found := make(chan int, 1)
	go func() { // a file server may hang
		found <- slices.IndexFunc(names, func(name string) bool { return hasSocketNearTop(ctx, places[name]) })
	}()
	select {
	case at := <-found:
		if at >= 0 {
			return "its use of a Unix socket at " + names[at] + " cannot be observed"
		}
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return "its mounts could not be searched for Unix sockets in time"
	}
	return ""
}

// forecastRefusals returns why this node would not restore a place unattended: for its own service, and for a client of
// the database in it.
func forecastRefusals(ctx context.Context, v *state.View, dataRoot string, p *place, isLibrary bool) (ofOwnData, ofDatabase string) {
	events, err := watchHostWrites([]string{nearestExisting(p.resolved())}, scopeOfMark(p.resolved(), nil), func(string) {})
	_ = events.Close() // nothing was written
	var unseen map[string]error
	if p.isForeign && exists(p.resolved()) {
		events, unseen = watchOtherWrites([]string{p.resolved()}, "", func(string) {})
		_ = events.Close()
	}
	if why := explainRefusedWatch(p, err, unseen); why != "" {
		return why, why
	}
	if isLibrary && hasSocketNearTop(ctx, p.resolved()) || !isLibrary && mayHaveSocket(ctx, p) {
		why := p.vol.Name + " has a Unix socket, whose clients cannot be observed"
		return why, why
	}
	if !isLibrary && hasUnloggedTables(ctx, p.resolved()) {
		ofDatabase = "its database has unlogged tables, which a restore empties"
	}
	_, users := volumes.Users(v, volumes.Key(p.vol))
	for _, id := range users {
		if t, _ := v.Tasks.Get(id); t.Value.Stack == p.vol.Stack {
			ofOwnData = cmp.Or(ofOwnData, findMountedSocket(ctx, v, dataRoot, t.Value))
		}
	}
	return ofOwnData, ofDatabase
}
