package downloads

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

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
