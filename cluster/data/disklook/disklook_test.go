package disklook

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"
)

func TestKeepsFiles(t *testing.T) {
	dir := t.TempDir()
	tree := fstest.MapFS{"data/db": {}, "copy/db": {}, "other/x": {}, "parent/inner/db": {}, "empty/sub": {Mode: fs.ModeDir}}
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	if err := errors.Join(os.WriteFile("copy/db", nil, 0o600), os.Symlink("data", "link")); err != nil { // after its original
		t.Fatal(err)
	}
	if found := compareFiles(t.Context(), "data", "link", true); !found.KeepsFiles || found.InUse != "" {
		t.Errorf("a link counts as a copy: %+v", found)
	}
	for change, want := range map[[2]string]bool{
		{"data", "copy"}: true, {"gone", "data"}: true, {"empty", "typo"}: true, {"empty", ""}: true,
		{"parent", "parent/inner"}: true, {"data/db", "copy/db"}: true,
		{"data", "other"}: false, {"data", "typo"}: false, {"data", "empty"}: false, {"data", ""}: false,
		{"gone", "typo"}: false, {"parent/inner", "parent"}: false, {"parent", "parent/typo"}: false,
	} {
		if got := compareFiles(t.Context(), change[0], change[1], true).KeepsFiles; got != want {
			t.Errorf("%q: got %t", change, got)
		}
	}
}

func TestCopyThatIsOlderThanTheOriginal(t *testing.T) {
	type file struct {
		age  time.Duration
		text string
	}
	type tree map[string]file
	for name, c := range map[string]struct {
		old, next tree
		newer     string
	}{
		"copied after a stop":      {tree{"db": {time.Hour, "a"}}, tree{"db": {time.Hour, "a"}}, ""},
		"copied without its times": {tree{"db": {time.Hour, "a"}}, tree{"db": {0, "a"}}, ""},
		"copied with rounded times": {
			tree{"db": {time.Hour - 1900*time.Millisecond, "a"}}, tree{"db": {time.Hour, "a"}}, "",
		},
		"overwritten a moment after an exact copy": {tree{"db": {0, "b"}}, tree{"db": {time.Second + 1, "a"}}, "db"},
		"written since": {
			tree{"a": {time.Minute, "b"}, "db": {0, "b"}, "z": {time.Minute, "b"}},
			tree{"a": {time.Hour, "a"}, "db": {time.Hour, "a"}, "z": {time.Hour, "a"}}, "db",
		},
		"appended a moment later":              {tree{"db": {0, "ab"}}, tree{"db": {time.Second, "a"}}, "db"},
		"added since":                          {tree{"upload": {0, "a"}}, tree{}, "upload"},
		"added before the copy got a new file": {tree{"upload": {time.Hour, "a"}}, tree{"conf": {0, "b"}}, "upload"},
		"added before the copy was edited": {
			tree{"upload": {time.Minute, "a"}, "conf": {time.Hour, "a"}}, tree{"conf": {0, "b"}}, "upload",
		},
		"the copy has an edit too": {
			tree{"db": {time.Minute, "b"}, "conf": {time.Hour, "a"}}, tree{"db": {time.Hour, "a"}, "conf": {0, "b"}}, "db",
		},
	} {
		now := time.Now().Truncate(time.Second)
		write := func(files tree) string {
			dir := t.TempDir()
			for i := range 20 {
				files[fmt.Sprint("photo", i)] = file{24 * time.Hour, "same"}
			}
			for name, f := range files {
				path := filepath.Join(dir, name)
				if err := os.WriteFile(path, []byte(f.text), 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Chtimes(path, now, now.Add(-f.age)); err != nil {
					t.Fatal(err)
				}
			}
			return dir
		}
		old := write(c.old)
		want := ""
		if c.newer != "" {
			want = filepath.Join(old, c.newer)
		}
		got := compareFiles(t.Context(), old, write(c.next), true)
		if got.NewerFile != want || got.KeepsFiles != (want == "") || got.InUse != old {
			t.Errorf("%s: got %+v, want the newer file %q", name, got, want)
		}
	}
}

func TestEveryFileOfACopyIsCompared(t *testing.T) {
	old, next := t.TempDir(), t.TempDir()
	for i := range 10_001 {
		name := fmt.Sprintf("photo%05d", i)
		if err := errors.Join(os.WriteFile(filepath.Join(old, name), nil, 0o600), os.Link(filepath.Join(old, name), filepath.Join(next, name))); err != nil {
			t.Fatal(err)
		}
	}
	if !compareFiles(t.Context(), old, next, true).KeepsFiles {
		t.Error("a complete copy is refused")
	}
	if err := os.Remove(filepath.Join(next, "photo10000")); err != nil {
		t.Fatal(err)
	}
	if compareFiles(t.Context(), old, next, true).KeepsFiles {
		t.Error("a copy without the last file is accepted")
	}
}
