package blob

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// layOut mounts files by path. A text that starts with @ is a link, and one with ! a program.
func layOut(t rapid.TB, s *Store, files map[string]string, mounted map[string]bool) (digest, dir string) {
	var entries []manifest.ListingEntry
	var blobs [][]byte
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text := files[name]
		e := manifest.ListingEntry{Path: name, Link: text}
		if !strings.HasPrefix(text, "@") {
			data, exec := strings.CutPrefix(text, "!")
			e = manifest.ListingEntry{Path: name, Digest: Digest([]byte(data)), Size: int64(len(data)), Exec: exec}
			blobs = append(blobs, []byte(data))
		}
		entries = append(entries, e)
	}
	digest = Digest(manifest.Canonical(entries))
	mounted[digest] = true
	_, putErr := s.PutBatch(append(blobs, manifest.Canonical(entries)))
	dir, err := s.MaterialiseFor("", digest, true, false)
	if err := errors.Join(putErr, err); err != nil {
		t.Fatal(err)
	}
	return digest, dir
}

func readTree(t rapid.TB, dir string) map[string]string {
	files := map[string]string{}
	err := filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		if err != nil || name == dir {
			return err
		}
		rel := name[len(dir)+1:]
		data, _ := os.ReadFile(name)
		switch below, _ := os.ReadDir(name); {
		case len(below) > 0:
		case info.IsDir():
			files[rel] = "an empty directory"
		case info.Mode() == 0o644:
			files[rel] = string(data)
		case info.Mode() == 0o755:
			files[rel] = "!" + string(data)
		default:
			files[rel], err = os.Readlink(name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestMountedVersionsKeepTheirFiles(t *testing.T) {
	s := open(t, Options{})
	mounted := map[string]bool{}
	s.TrackUse(func() map[string]bool { return mounted })
	rapid.Check(t, func(t *rapid.T) {
		clear(mounted)
		files := map[string]string{"x": "1", "y": "1", "z": "1"}
		versions := map[string]map[string]string{}
		for range 4 {
			name := rapid.SampledFrom([]string{"a", "a/b", "a/b/c", "a/d", "x"}).Draw(t, "path")
			maps.DeleteFunc(files, func(other, _ string) bool {
				return strings.HasPrefix(name+"/", other+"/") || strings.HasPrefix(other, name+"/")
			})
			if text := rapid.SampledFrom([]string{"1", "2", "!1", "@1", "", "removed"}).Draw(t, "text"); text != "removed" {
				files[name] = text
			}
			digest, _ := layOut(t, s, files, mounted)
			versions[digest] = maps.Clone(files)
			for _, digest := range slices.Sorted(maps.Keys(mounted)) {
				if got := readTree(t, s.LaidOut(digest, true, false)); !maps.Equal(got, versions[digest]) {
					t.Fatalf("got %q, want %q", got, versions[digest])
				}
				if rapid.Bool().Draw(t, "unmount") {
					delete(mounted, digest)
				}
			}
			if rapid.IntRange(0, 5).Draw(t, "reclaim") == 5 && s.Reclaim(false) != nil {
				t.Fatal("cannot reclaim")
			}
		}
	})
}

func TestUnusedVersionsAreRecycledAndReclaimed(t *testing.T) {
	s := open(t, Options{})
	mounted := map[string]bool{}
	s.TrackUse(func() map[string]bool { return mounted })
	check := func(trees int, errs ...error) {
		t.Helper()
		found, err := s.kept(treesDir)
		if err := errors.Join(append(errs, err)...); err != nil || len(found) != trees {
			t.Fatalf("got %d directories, %v; want %d", len(found), err, trees)
		}
	}
	files := map[string]string{"photo": strings.Repeat("x", 1<<20), "edited": "git", "page": "0"}
	old, oldDir := layOut(t, s, files, mounted)
	for _, files["page"] = range []string{"1", "2", "3"} {
		digest, dir := layOut(t, s, files, mounted)
		if !maps.Equal(readTree(t, dir), files) {
			t.Fatal("version", files["page"], "differs from its listing")
		}
		check(2, os.WriteFile(oldDir+"/edited", []byte("GIT"), 0), os.WriteFile(oldDir+"/added", nil, 0o600))
		delete(mounted, old)
		old = digest
		oldDir = dir
	}
	check(2, s.Reclaim(true))
	if size, _ := s.Reclaimable(); size < 1<<20 || size >= 2<<20 {
		t.Errorf("%d bytes are reclaimable; want those of the spare", size)
	}
	mounted = nil
	check(2, s.Reclaim(false))
	mounted = map[string]bool{}
	if size, _ := s.Reclaimable(); size < 2<<20 || size >= 3<<20 {
		t.Errorf("%d bytes are reclaimable; want those of both versions", size)
	}
	mounted[old] = true
	check(1, s.Reclaim(false))
	clear(mounted)
	check(0, s.Reclaim(true))
}
