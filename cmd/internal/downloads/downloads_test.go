package downloads

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/sync/render"
)

func archive(name, content string) []byte {
	var out bytes.Buffer
	zipped := gzip.NewWriter(&out)
	files := tar.NewWriter(zipped)
	_ = files.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
	_, _ = files.Write([]byte(content))
	files.Close()
	zipped.Close()
	return out.Bytes()
}

func TestChartRepository(t *testing.T) {
	charts := map[string][]byte{
		"1.0.0": archive("web/Chart.yaml", "old"), "1.2.0": archive("web/Chart.yaml", "new"),
		"2.0.0": archive("web/../../etc/passwd", "x"), "3.0.0": archive("web/Chart.yaml", "original"),
	}
	index := "apiVersion: v1\nentries:\n  other:\n  - version: 9.0.0\n  web:\n"
	for version, data := range charts {
		index += fmt.Sprintf("  - version: %s\n    digest: %s\n    urls: [%[1]s]\n", version, digestOf(data)[len("sha256:"):])
	}
	charts["index.yaml"], charts["3.0.0"] = []byte(index+"generated: now\n"), archive("web/Chart.yaml", "tampered")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = w.Write(charts[filepath.Base(r.URL.Path)])
	}))
	defer server.Close()
	cache := Cache{Dir: t.TempDir()}
	fetch := func(version, digest string) (render.Download, error) {
		return cache.Fetch(t.Context(), render.Remote{
			Kind: render.RemoteChart, URL: server.URL + "/charts", Name: "web", Version: version, Digest: digest,
			Login: func(string) (string, string) { return "user", "secret" },
		})
	}
	got, err := fetch("1.x", "")
	if err != nil || string(got.Files["Chart.yaml"]) != "new" {
		t.Fatal(got, err)
	}
	for _, c := range [][3]string{
		{"2.0.0", "", "outside the download's directory"}, {"3.0.0", "", "that in the index"},
		{"1.0.0", digestOf(nil), "the pinned one"}, {"4", "", "none of its 4 versions"}, {"1.0.0", "../x", "invalid digest"},
	} {
		if _, err := fetch(c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("version %s: got %v, want %q", c[0], err, c[2])
		}
	}
	server.Close()
	if again, err := fetch("1.x", got.Digest); err != nil || string(again.Files["Chart.yaml"]) != "new" {
		t.Errorf("a pinned chart needs the network: %v", err)
	}
	if _, err := fetch("1.0.0", ""); err == nil {
		t.Error("an unreachable server gave no error")
	}
}

func TestRefusedAddresses(t *testing.T) {
	if refuseLinkLocal("tcp", "169.254.0.1:80", nil) == nil || refuseLinkLocal("tcp", "192.0.2.1:443", nil) != nil {
		t.Error("only link-local addresses are refused")
	}
	if c := (Cache{PlainHTTP: []string{"nas:5000"}}); c.isPlain("charts.example.org") || !c.isPlain("nas:5000") {
		t.Error("only listed hosts may use plain HTTP")
	}
}

func TestGit(t *testing.T) {
	dir := t.TempDir()
	r := repo.New(t, filepath.Join(dir, "app.git"))
	first := r.Commit("first", repo.Files{"deploy/a.yaml": "1"})
	git, err := exec.LookPath("git")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(&cgi.Handler{
		Path: git, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"},
	})
	defer server.Close()
	remote := render.Remote{Kind: render.RemoteGit, URL: server.URL + "/app.git", Version: "main"}
	got, err := Cache{Dir: t.TempDir()}.Fetch(t.Context(), remote)
	if err != nil || got.Digest != first {
		t.Fatal(got, err)
	}
	r.Commit("second", repo.Files{"deploy/a.yaml": "2"})
	remote.Digest = first
	if got, err = (Cache{Dir: t.TempDir()}).Fetch(t.Context(), remote); err != nil || string(got.Files["deploy/a.yaml"]) != "1" {
		t.Errorf("another node does not get the pinned commit: %q, %v", got.Files, err)
	}

	pictures := repo.Files{}
	for i := range 40 {
		pictures[fmt.Sprintf("docs/%d.png", i)] = strings.Repeat("x", 900<<10)
	}
	remote.Digest, remote.Paths = r.Commit("pictures", pictures), []string{"deploy"}
	cache := Cache{Dir: t.TempDir()}
	if got, err = cache.Fetch(t.Context(), remote); err != nil || len(got.Files) != 1 {
		t.Errorf("a small base in a large repository has %d files: %v", len(got.Files), err)
	}
	remote.Paths = []string{"docs"}
	if got, _ = cache.Fetch(t.Context(), remote); got.Files["deploy/a.yaml"] != nil {
		t.Error("another base gets the cached files of the first")
	}
}
