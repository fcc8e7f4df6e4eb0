package tarcopy

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func newTree(t *testing.T, content string) string {
	t.Helper()
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"dir/sub/file": {Data: []byte(content), Mode: 0o755},
		"file":         {Data: []byte(content), Mode: 0o755},
		"absolute":     {Data: []byte("/dir"), Mode: os.ModeSymlink},
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestPathRules(t *testing.T) {
	for _, c := range []struct{ from, to, file, err string }{
		{from: "/file", to: "/file", file: "file"},
		{from: "/file", to: "/new", file: "new"},
		{from: "/file", to: "/dir", file: "dir/file"},
		{from: "/dir", to: "/new", file: "new/sub/file"},
		{from: "/dir/", to: "/dir", file: "dir/dir/sub/file"},
		{from: "/dir/.", to: "/dir", file: "dir/sub/file"},
		{from: "/", to: "/new/", file: "new/dir/sub/file"},
		{from: "/absolute/sub", to: "/absolute", file: "dir/sub/file"},
		{from: "/file", to: "/new/", err: "no such directory"},
		{from: "/file", to: "/missing/new", err: "no such file"},
		{from: "/dir", to: "/file", err: "cannot replace each other"},
	} {
		for _, isLocal := range []bool{false, true} {
			source, destination := newTree(t, "new"), newTree(t, "old")
			from, to := Place{source, c.from}, Place{destination, c.to}
			if isLocal && c.from != "/" && !strings.Contains(c.from, "absolute") {
				from, to = Place{Path: source + c.from}, Place{Path: destination + c.to}
			}
			var archive bytes.Buffer
			if err := Pack(&archive, from); err != nil {
				t.Fatal(err)
			}
			if err := Unpack(&archive, from.Path, to, false); c.err != "" || err != nil {
				if c.err == "" || !strings.Contains(fmt.Sprint(err), c.err) {
					t.Errorf("%+v: %v", c, err)
				}
				continue
			}
			data, _ := os.ReadFile(filepath.Join(destination, c.file))
			if info, _ := os.Stat(filepath.Join(destination, c.file)); string(data) != "new" || info.Mode()&0o100 == 0 {
				t.Errorf("%+v: got %q, %v", c, data, info)
			}
		}
	}
}

func TestLocalLinkIsNotReplaced(t *testing.T) {
	dir := newTree(t, "old")
	link := filepath.Join(dir, "stdout")
	if err := os.Symlink("file", link); err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := Pack(&archive, Place{dir, "/file"}); err != nil {
		t.Fatal(err)
	}
	err := Unpack(&archive, "/file", Place{Path: link}, false)
	if target, _ := os.Readlink(link); err == nil || target != "file" {
		t.Errorf("got link target %q and error %v", target, err)
	}
}

func TestBadArchivesKeepExistingFiles(t *testing.T) {
	top := tar.Header{Name: "dir", Typeflag: tar.TypeDir}
	for name, headers := range map[string][]tar.Header{
		"another name":   {{Name: "file"}},
		"a sibling":      {top, {Name: "dir/../file"}},
		"through a link": {top, {Name: "dir/up", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "dir/up/file"}},
		"a pipe":         {top, {Name: "dir/pipe", Typeflag: tar.TypeFifo}},
		"truncated":      {top, {Name: "dir/sub", Typeflag: tar.TypeDir}, {Name: "dir/sub/file", Size: 10}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, h := range headers {
			w.WriteHeader(&h)
		}
		dir := newTree(t, "old")
		if Unpack(&archive, "dir", Place{Path: dir}, false) == nil {
			t.Errorf("%s: no error", name)
		}
		left, _ := filepath.Glob(dir + "/dir/sub/*")
		for _, file := range append(left, dir+"/file") {
			if data, _ := os.ReadFile(file); string(data) != "old" {
				t.Errorf("%s: %s has %q", name, file, data)
			}
		}
	}
}
