package blob_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func layOutVersion(t *testing.T, s *blob.Store, stack, version string) (dir, digest string) {
	t.Helper()
	listing := manifest.Canonical([]manifest.ListingEntry{
		{Path: "same", Digest: blob.Digest([]byte("git")), Size: 3},
		{Path: "changed", Digest: blob.Digest([]byte(version)), Size: int64(len(version))},
	})
	_, putErr := s.PutBatch([][]byte{[]byte("git"), []byte(version), listing})
	dir, err := s.MaterialiseFor(stack, blob.Digest(listing), true, false)
	if err := errors.Join(putErr, err); err != nil || dir != s.LaidOutFor(stack, blob.Digest(listing), true, false) {
		t.Fatal(dir, err)
	}
	return dir, blob.Digest(listing)
}

func openEmpty(t *testing.T) *blob.Store {
	t.Helper()
	s, err := blob.Open(blob.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestVersionsAndStacksShareNoFile(t *testing.T) {
	s := openEmpty(t)
	var seen []os.FileInfo
	for _, use := range [][2]string{{"a", "1"}, {"a", "2"}, {"b", "1"}} {
		dir, _ := layOutVersion(t, s, use[0], use[1])
		info, err := os.Stat(filepath.Join(dir, "same"))
		for _, other := range seen {
			if err != nil || os.SameFile(info, other) {
				t.Fatalf("%v shares its file: %v", use, err)
			}
		}
		seen = append(seen, info)
	}
}

func TestEditWithTheSameSizeAndTimeIsFound(t *testing.T) {
	s := openEmpty(t)
	dir, digest := layOutVersion(t, s, "a", "1")
	file := filepath.Join(dir, "same")
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	laidOut := info.ModTime().Add(-time.Minute) // as if it had been there for a minute
	if err := errors.Join(os.WriteFile(file, []byte("GIT"), 0), os.Chtimes(file, laidOut, laidOut)); err != nil {
		t.Fatal(err)
	}
	if edits, err := s.Edits(dir, digest, true); err != nil || len(edits) != 1 {
		t.Errorf("got %v, %v; want one edit", edits, err)
	}
}
