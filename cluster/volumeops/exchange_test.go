package volumeops

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func writeTree(t *testing.T, dir, content, names string) {
	t.Helper()
	files := fstest.MapFS{}
	for name := range strings.FieldsSeq(names) {
		files[name] = &fstest.MapFile{Data: []byte(content)}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
}

func expectTree(t *testing.T, dir, want string) {
	t.Helper()
	var got []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if content, notFile := os.ReadFile(filepath.Join(dir, name)); notFile == nil {
			got = append(got, name+"="+string(content))
		}
		return err
	})
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("%s has %q (%v), want %q", filepath.Base(dir), got, err, want)
	}
}

func TestExchangeSparesGapsAndIsUndoneFromAnyPoint(t *testing.T) {
	// The renames of the exchange, last first. Taking some back gives the state after an interruption.
	renames := [][3]string{
		{"live", "new", "d/b"}, {"live", "new", "added"}, {"live", "new", "a"},
		{"old", "live", "later"}, {"old", "live", "d/b"}, {"old", "live", "a"},
	}
	for missing := range len(renames) + 1 {
		work := t.TempDir()
		p := &place{path: work + "/live", work: work, leftOut: []string{"d/cache"}}
		writeTree(t, p.path, "live", "a d/b d/cache/c later media/m")
		writeTree(t, p.file(stagedName), "saved", "a added d/b d/cache/c")
		if err := cmp.Or(p.store(gapsName, []string{"media"}), p.exchange()); err != nil {
			t.Fatal(err)
		}
		expectTree(t, p.path, "a=saved added=saved d/b=saved d/cache/c=live media/m=live")
		expectTree(t, p.file(replacedName), "a=live d/b=live later=live")
		for _, r := range renames[:missing] {
			if err := os.Rename(filepath.Join(work, r[0], r[2]), filepath.Join(work, r[1], r[2])); err != nil {
				t.Fatal(err)
			}
		}
		if err := cmp.Or(p.undoExchange(), p.finish()); err != nil {
			t.Fatal(err)
		}
		expectTree(t, work, "live/a=live live/d/b=live live/d/cache/c=live live/later=live live/media/m=live")
	}
}
