package adopt

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestSummarizeLayer(t *testing.T) {
	c := newContainer("app", "", mount{Destination: "/data/"})
	c.Created = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	c.State.StartedAt = c.Created.Add(24 * time.Hour)
	file := func(size int, age time.Duration) *fstest.MapFile {
		return &fstest.MapFile{Data: make([]byte, size), ModTime: c.Created.Add(age)}
	}
	root := fstest.MapFS{
		"etc/first": file(1, time.Second), "etc/again": file(2, 24*time.Hour+time.Second), "etc/owned": file(4, -time.Hour),
		"srv/app/a/b": file(maxGenerated, 0), "setup.ini": file(8, time.Hour), "tmp/x": file(1, time.Hour),
		"data/x": file(1, time.Hour), "app/__pycache__/x": file(1, time.Hour), "empty": {Mode: fs.ModeDir},
	}
	for diff, want := range map[string]string{
		"C /tmp,A /tmp/x,A /data,A /data/x,A /app/__pycache__/x,D /bin/sh,A /empty,C /etc/owned": "0 [] false",
		"C /etc,A /etc/first,C /etc/again": "3 [/etc] false",
		"A /etc/first,A /srv/app/a/b":      "10485761 [/srv/app /etc] true",
		"A /setup.ini":                     "8 [/] true",
		"A /etc/owned":                     "4 [/etc] true", // as by docker cp, which keeps the time
		"A /home,A /home/unreadable":       "0 [/home] false",
	} {
		l := summarizeLayer(c, strings.ReplaceAll(diff, ",", "\n")+"\n", func(name string) (fs.FileInfo, error) {
			return root.Stat(name[1:])
		})
		if got := fmt.Sprint(l.Bytes, l.Directories, l.risk() != ""); got != want {
			t.Errorf("%s: got %s, want %s", diff, got, want)
		}
	}
}

func TestWayBack(t *testing.T) {
	j := journal{
		Stacks: []string{"idle", "served"},
		Copies: []transfer{{"a", "/own"}, {"b", "/shared"}, {"c", "/anonymous"}, {"d", "/unknown"}},
		Shapes: map[string]shape{
			"idle":   {Paths: []string{"/own", "/shared"}, Copies: []string{"/anonymous"}},
			"served": {Paths: []string{"/shared/sub"}},
		},
	}
	if got := fmt.Sprint(j.wayBack([]string{"idle"})); got != "[{/shared b} {/unknown d}]" {
		t.Errorf("got %s", got)
	}
}

func TestCopiesAreHiddenFromGit(t *testing.T) {
	dir := t.TempDir()
	git := func(args ...string) string {
		out, err := exec.Command("git", append([]string{"-C", dir}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	git("init")
	if err := os.CopyFS(dir, fstest.MapFS{"proxy/acme.json": {}, "notes/data/rows": {}}); err != nil {
		t.Fatal(err)
	}
	a := Adoption{Options: Options{Logf: t.Logf}}
	for _, name := range []string{"proxy/acme.json", "notes/data", "absent"} {
		if err := a.setAside(filepath.Join(dir, name), "before-adoption", "the copy"); err != nil {
			t.Fatal(err)
		}
	}
	kept, _ := filepath.Glob(filepath.Join(dir, "*", asideDir, "*.before-adoption-*"))
	if added := git("add", "--all", "--dry-run"); added != "" || len(kept) != 2 {
		t.Errorf("kept %v, and Git would %s", kept, added)
	}
}
