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

func TestExchangeOfAnEarlierReleaseIsUndoneFromAnyPoint(t *testing.T) {
	// The renames of the exchange, last first. Taking some back gives the state after an interruption.
	renames := [][3]string{
		{"live", "new", "d/b"}, {"live", "new", "added"}, {"live", "new", "a"},
		{"old", "live", "later"}, {"old", "live", "d/b"}, {"old", "live", "a"},
	}
	for missing := range len(renames) + 1 {
		work := t.TempDir()
		p := &place{path: work + "/live", work: work, leftOut: []string{"d/cache"}}
		writeTree(t, p.path, "live", "d/cache/c media/m")
		writeTree(t, p.path, "saved", "a added d/b")
		writeTree(t, p.file(stagedName), "saved", "d/cache/c")
		writeTree(t, p.file(replacedName), "live", "a d/b later")
		mode, _ := readPermissions(p.path)
		must(t, p.store(journalName, journal{
			Dirs:    []keptDir{{".", mode, mode}, {"d", mode, mode}},
			Entries: []exchanged{{"a", true}, {"added", true}, {"d/b", true}, {"later", false}},
		}))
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
