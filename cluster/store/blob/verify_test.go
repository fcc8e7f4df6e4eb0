package blob_test

import (
	"errors"
	"os"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestEditsAreFoundAndUndone(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	s, err := blob.Open(blob.Options{Dir: t.TempDir()})
	check(err)
	defer s.Close()
	digest := blob.Digest([]byte("git"))
	listing := manifest.Canonical([]manifest.ListingEntry{
		{Path: "edited", Digest: digest}, {Path: "link", Link: "same"}, {Path: "same", Digest: digest},
		{Path: "sub/removed", Digest: digest},
	})
	_, err = s.PutBatch([][]byte{[]byte("git"), listing})
	check(err)
	dir, err := s.MaterialiseFor("", blob.Digest(listing), true, false)
	check(err, os.WriteFile(dir+"/edited", []byte("GIT"), 0), os.RemoveAll(dir+"/sub"), os.Remove(dir+"/link"),
		os.WriteFile(dir+"/added", []byte("x"), 0o600), os.WriteFile(dir+"/mount-point", nil, 0o600))
	before, err := os.Stat(dir + "/edited")
	check(err)
	for _, want := range []int{4, 0} {
		if edits, err := s.Edits(dir, blob.Digest(listing), true); err != nil || len(edits) != want {
			t.Errorf("got %v, %v, want %d edits", edits, err, want)
		}
		_, err = s.MaterialiseFor("", blob.Digest(listing), true, false)
		check(err)
	}
	if after, err := os.Stat(dir + "/edited"); err != nil || !os.SameFile(before, after) {
		t.Errorf("running containers keep the edited inode: %v", err)
	}
}
