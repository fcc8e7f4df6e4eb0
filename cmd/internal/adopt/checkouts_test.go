package adopt

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestCheckoutMerge(t *testing.T) {
	type files = map[string]string
	write := func(all files) string {
		dir, tree := t.TempDir(), fstest.MapFS{}
		for name, text := range all {
			tree[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if err := os.CopyFS(dir, tree); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	expect := func(dir string, want files) {
		t.Helper()
		got := files{}
		err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				data, _ := os.ReadFile(name)
				got[name[len(dir)+1:]] = string(data)
			}
			return err
		})
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
	outside := write(files{"file": "outside"})
	m := checkoutMerge{
		committed: write(files{"edited": "old", "emptied": "old", "removed": "old", "kept": "newer commit"}),
		written: write(files{
			"edited": "new", "emptied": "", "kept": "newer commit", "added/file": "new", "nested": "", "link/file": "new",
		}),
		checkout: write(files{"edited": "old", "emptied": "old", "removed": "old", "kept": "old", "nested": "data"}),
		aside:    filepath.Join(t.TempDir(), "aside"),
	}
	if err := errors.Join(os.Symlink(outside, m.checkout+"/link"), m.run(t.Context()), m.run(t.Context())); err != nil {
		t.Fatal(err)
	}
	expect(m.checkout, files{"edited": "new", "emptied": "", "kept": "old", "added/file": "new", "nested": "data", "link/file": "new"})
	expect(m.aside, files{"edited": "old", "emptied": "old", "removed": "old"})
	expect(outside, files{"file": "outside"})
}
