package volumeops

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSpoolStopsItsProducerAtTheFirstError(t *testing.T) {
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, "spool"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	stops := 0
	out := &spool{file: f, dir: dir, progress: io.Discard, stop: func() { stops++ }}
	out.Write([]byte("stored"))
	if out.err != nil {
		t.Fatal(out.err)
	}
	out.dir = filepath.Join(dir, "missing")
	for range 2 {
		if n, err := out.Write([]byte("lost")); n != 4 || err != nil {
			t.Errorf("the producer would block: %d, %v", n, err)
		}
	}
	if info, _ := f.Stat(); out.err == nil || stops != 1 || info.Size() != 0 {
		t.Errorf("error %v, %d stops, %d bytes left", out.err, stops, info.Size())
	}
}

func TestSurveyFindsDatabases(t *testing.T) {
	for name, tt := range map[string]struct {
		content  string
		database bool
	}{
		"16/PG_VERSION":                         {"16", true},
		"ibdata1":                               {"x", true},
		"a/app.sqlite3":                         {"SQLite format 3\x00", true},
		"no-extension":                          {"SQLite format 3\x00", true},
		"data.mdb":                              {strings.Repeat("\x00", 16) + "\xde\xc0\xef\xbe", true},
		"portainer.db":                          {strings.Repeat("\x00", 16) + "\xed\xda\x0c\xed", true},
		"db/MANIFEST-000004":                    {"x", true},
		"appendonlydir/appendonly.aof.manifest": {"x", true},
		"dump.rdb":                              {"REDIS0010", false},
		"MANIFEST-notes":                        {"x", false},
		"Thumbs.db":                             {"not a database at all", false},
		"photo.jpg":                             {"x", false},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o700)
		if err := os.WriteFile(path, []byte(tt.content), 0o600); err != nil {
			t.Fatal(err)
		}
		os.Truncate(path, 1<<30) // a hole takes no space
		if got := (&place{path: dir}).survey(t.Context(), true); (got.database != "") != tt.database || got.bytes == 0 || got.bytes > 1<<20 {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
