package disklook

import (
	"io/fs"
	"os"
	"testing"
	"testing/fstest"
)

func TestKeepsFiles(t *testing.T) {
	dir := t.TempDir()
	tree := fstest.MapFS{"data/db": {}, "copy/db": {}, "other/x": {}, "parent/inner/db": {}, "empty/sub": {Mode: fs.ModeDir}}
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	for change, want := range map[[2]string]bool{
		{"data", "copy"}: true, {"gone", "data"}: true, {"empty", "typo"}: true, {"empty", ""}: true,
		{"parent", "parent/inner"}: true, {"data/db", "copy/db"}: true,
		{"data", "other"}: false, {"data", "typo"}: false, {"data", "empty"}: false, {"data", ""}: false,
		{"gone", "typo"}: false, {"parent/inner", "parent"}: false, {"parent", "parent/typo"}: false,
	} {
		if got := keepsFiles(t.Context(), change[0], change[1], true); got != want {
			t.Errorf("%q: got %t", change, got)
		}
	}
}
