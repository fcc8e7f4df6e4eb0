package volumeops

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestWhatCameAfterTheListingIsFound(t *testing.T) {
	root, elsewhere := t.TempDir(), t.TempDir()
	create := func(dir string, names ...string) {
		for _, name := range names {
			if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	create(root, "old", "2026/old", "2026/12/old", "idle/old")
	create(elsewhere, "album/deep/photo")
	<-time.After(2 * clockTick)
	l := listing{began: time.Now().Add(-clockTick), dirs: map[string]int64{".": 0, "2026": 0, "2026/12": 0, "idle": 0}}
	create(root, "2026/12/upload", "2027/01/upload")
	if err := os.Rename(filepath.Join(elsewhere, "album"), filepath.Join(root, "album")); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range l.findLater(t.Context(), &place{path: root}) {
		if !e.IsDir {
			got = append(got, e.Name)
		}
	}
	slices.Sort(got)
	if want := []string{"2026/12/upload", "2027/01/upload", "album/deep/photo"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
