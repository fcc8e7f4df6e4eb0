package downloads

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/sync/render"
)

func fetchServed(t *testing.T, name string, data []byte) (render.Download, error) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(data) }))
	defer server.Close()
	return Cache{Dir: t.TempDir()}.Fetch(t.Context(), render.Remote{Kind: render.RemoteArtifact, URL: server.URL + name, Digest: digestOf(data)})
}

func TestArchivesStayInTheirDirectory(t *testing.T) {
	for entries, want := range map[string]string{
		"./a/run a/lib/link>../run": "<nil>",
		"../run":                    "outside",
		"/etc/run":                  "outside",
		"a/link>/etc":               "outside",
		"a/link>../..":              "outside",
		"a/up>.. a/link>up/../x":    "outside",
		"a/link>b a/link/run":       "not a directory",
	} {
		var data bytes.Buffer
		w := tar.NewWriter(&data)
		for entry := range strings.FieldsSeq(entries) {
			header := &tar.Header{Mode: 0o755}
			if header.Name, header.Linkname, _ = strings.Cut(entry, ">"); header.Linkname != "" {
				header.Typeflag = tar.TypeSymlink
			}
			_ = w.WriteHeader(header)
		}
		_ = w.Close()
		got, err := fetchServed(t, "/a.tar", data.Bytes())
		if !strings.Contains(fmt.Sprint(err), want) || err == nil && (!got.Executable["a/run"] || got.Links["a/lib/link"] != "../run") {
			t.Errorf("%s: %+v, %v; want %s", entries, got, err, want)
		}
	}
}

func TestZipArtifact(t *testing.T) {
	var data bytes.Buffer
	w := zip.NewWriter(&data)
	f, _ := w.Create("a/b")
	_, _ = f.Write([]byte("text"))
	_ = w.Close()
	if got, err := fetchServed(t, "/a.zip", data.Bytes()); err != nil || string(got.Files["a/b"]) != "text" || got.Executable["a/b"] {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestArtifactWithoutSHA256(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("abc")) }))
	defer server.Close()
	for _, c := range []struct{ checksum, pin, archive, want string }{
		{"", "", "false", "<nil>"},
		{"md5:900150983cd24fb0d6963f7d28e17f72", "", "false", "<nil>"},
		{"sha1:a9993e364706816aba3e25717850c26c9cd0d89d", "", "false", "<nil>"},
		{"md5:" + strings.Repeat("0", 32), "", "false", "has the checksum md5:9001"},
		{"", digestOf([]byte("earlier")), "false", "has the checksum sha256:ba78"},
		{"", "", "", "unpack the archive"},
		{"", "", "7z", "archives are supported"},
	} {
		got, err := Cache{Dir: t.TempDir()}.Fetch(t.Context(), render.Remote{
			Kind: render.RemoteArtifact, URL: server.URL + "/a.zip", Name: c.archive, Version: c.checksum, Digest: c.pin,
		})
		if !strings.Contains(fmt.Sprint(err), c.want) || err == nil && got.Digest != digestOf(got.Files[""]) {
			t.Errorf("%+v: got %+v, %v", c, got, err)
		}
	}
}

func TestGitArtifact(t *testing.T) {
	r := repo.New(t, filepath.Join(t.TempDir(), "app.git"))
	commit := r.CommitTree(r.Tree(
		r.Subtree("conf", r.File("large", strings.Repeat("x", 2<<20)), r.Link("link", "large")), r.Link("out", "/etc"),
	), "first", nil)
	r.Tag("v1", commit)
	server := httptest.NewServer(r.Handler(""))
	defer server.Close()
	for dir, want := range map[string]string{"conf": "<nil>", ".": "out cannot be part", "typo": "has no directory", "..": "has no directory"} {
		got, err := Cache{Dir: t.TempDir()}.Fetch(t.Context(), render.Remote{
			Kind: render.RemoteGitArtifact, URL: server.URL + "/app.git", Name: dir, Version: "v1",
		})
		isComplete := got.Digest == commit && len(got.Files["large"]) == 2<<20 && got.Links["link"] == "large"
		if !strings.Contains(fmt.Sprint(err), want) || err == nil && !isComplete {
			t.Errorf("%s: got %d files at %s, %v", dir, len(got.Files), got.Digest, err)
		}
	}
}
