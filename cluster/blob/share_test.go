package blob_test

import (
	"errors"
	"os"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/blob"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestVersionsShareOnlyUnchangedFiles(t *testing.T) {
	s, err := blob.Open(blob.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	layOut := func(version string) string {
		fixed := blob.Digest([]byte("git"))
		listing := blob.Listing([]manifest.ListingEntry{
			{Path: "sub/same", Digest: fixed},
			{Path: "edited", Digest: fixed},
			{Path: "program", Digest: fixed, Exec: version == "2"},
			{Path: "changed", Digest: blob.Digest([]byte(version))},
		})
		_, putErr := s.PutBatch([][]byte{[]byte("git"), []byte(version), listing})
		dir, err := s.Materialise(blob.Digest(listing))
		edits, editsErr := s.Edits(dir, blob.Digest(listing), true)
		if err := errors.Join(putErr, err, editsErr); err != nil || len(edits) > 0 {
			t.Fatal(err, edits)
		}
		return dir + "/"
	}
	first := layOut("1")
	if err := os.WriteFile(first+"edited", []byte("GIT"), 0o600); err != nil {
		t.Fatal(err)
	}
	second := layOut("2")
	for name, want := range map[string]bool{"sub/same": true, "edited": false, "program": false, "changed": false} {
		a, _ := os.Stat(first + name)
		b, _ := os.Stat(second + name)
		if os.SameFile(a, b) != want {
			t.Errorf("%s: want shared = %v", name, want)
		}
	}
}
