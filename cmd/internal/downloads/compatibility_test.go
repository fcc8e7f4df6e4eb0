package downloads

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/sync/render"
)

// These repositories are unusual, but Helm accepts them.
func TestUnusualChartRepositories(t *testing.T) {
	chart := archive("web/Chart.yaml", "web")
	const index = `{"entries": {"big": [{"description": %q}], "web": [{"version": "1.0.0", "digest": %q, "urls": ["web.tgz"]}]}}`
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch dir, file := path.Split(r.URL.Path); {
		case file == "web.tgz":
			if dir == "/encoded/" {
				w.Header().Set("Content-Encoding", "gzip")
			}
			_, _ = w.Write(chart)
		case dir == "/stale/":
			fmt.Fprintf(w, index, "", digestOf(nil))
		case dir == "/large/":
			fmt.Fprintf(w, index, strings.Repeat("x", 12<<20), digestOf(chart))
		default:
			fmt.Fprintf(w, index, "", digestOf(chart))
		}
	}))
	defer server.Close()
	remote := render.Remote{Kind: render.RemoteChart, URL: server.URL, Name: "web", Version: "1.0.0"}
	certs := t.TempDir()
	if _, err := (Cache{Dir: t.TempDir(), CertDirs: []string{certs}}).Fetch(t.Context(), remote); err == nil {
		t.Fatal("an unknown certificate is trusted")
	}
	own := filepath.Join(certs, server.Listener.Addr().String())
	if err := os.Mkdir(own, 0o700); err != nil {
		t.Fatal(err)
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(own, "ca.crt"), ca, 0o600); err != nil {
		t.Fatal(err)
	}
	for dir, digest := range map[string]string{"encoded": "", "large": "", "stale": digestOf(chart)} {
		remote.URL, remote.Digest = server.URL+"/"+dir, digest
		got, err := Cache{Dir: t.TempDir(), CertDirs: []string{certs}}.Fetch(t.Context(), remote)
		if err != nil || got.Digest != digestOf(chart) {
			t.Errorf("%s: %v", dir, err)
		}
	}
}

func TestOCIRanges(t *testing.T) {
	tags, content := []string{"1.2.3", "1.2.10", "1.3.0", "2.0.0", "2.1", "2.1.5"}, map[string][]byte{}
	for _, tag := range tags {
		chart := archive("web/Chart.yaml", tag)
		content[tag] = fmt.Appendf(nil, `{"layers": [{"mediaType": %q, "digest": %q, "size": %d}]}`, chartMediaType, digestOf(chart), len(chart))
		content[digestOf(chart)], content[digestOf(content[tag])] = chart, content[tag]
	}
	content["list"], _ = json.Marshal(map[string]any{"tags": tags})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		data, ok := content[path.Base(r.URL.Path)]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
		w.Header().Set("Content-Length", fmt.Sprint(len(data)))
		w.Header().Set("Docker-Content-Digest", digestOf(data))
		_, _ = w.Write(data)
	}))
	defer server.Close()
	for version, want := range map[string]string{
		"1.X": "1.3.0", "1.2.X": "1.2.10", "1.2": "1.2.10", "1.2.3": "1.2.3", "2.1": "2.1", ">=1 <2": "1.3.0", "^1.2.3": "1.3.0",
		"*": "2.1.5", "1.2.4": "", "latest": "",
	} {
		remote := render.Remote{Kind: render.RemoteChart, URL: "oci://" + server.Listener.Addr().String() + "/web", Version: version}
		if got, err := (Cache{Dir: t.TempDir()}).Fetch(t.Context(), remote); string(got.Files["Chart.yaml"]) != want {
			t.Errorf("%s: got %q, %v; want %q", version, got.Files["Chart.yaml"], err, want)
		}
	}
}

func TestSelectionFromALargeRepository(t *testing.T) {
	tree := fstest.MapFS{}
	for name, text := range map[string]string{
		"kustomization.yaml":        "{namespace: docs, resources: [deploy]}",
		"deploy/kustomization.yaml": "resources:\n- ../base\n- ../../outside\nconfigMapGenerator: [{files: [a=conf/a.ini]}]\ntransformers: [t.yaml]",
		"deploy/t.yaml":             "path: patch.json", "deploy/patch.json": "", "deploy/conf/a.ini": "", "deploy/unused.png": "",
		"base/kustomization.yml": "resources: [pod.yaml, ../deploy]", "base/pod.yaml": "",
		"plain/a.yaml": "", "plain/a.png": "", "plain/sub/b.yml": "",
		"chart/Chart.yaml": "", "chart/files/a.png": "",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	tree["docs/pictures.png"] = &fstest.MapFile{Data: bytes.Repeat([]byte{0}, maxSize+1)}
	const deploy = "base/kustomization.yml base/pod.yaml deploy/conf/a.ini deploy/kustomization.yaml deploy/patch.json deploy/t.yaml"
	for dir, want := range map[string]string{
		"deploy": deploy, ".": deploy + " kustomization.yaml", "plain": "plain/a.yaml plain/sub/b.yml",
		"chart": "chart/Chart.yaml chart/files/a.png", "missing": "",
	} {
		s := newSelection(tree)
		err := s.addPath(dir)
		if got := strings.Join(slices.Sorted(maps.Keys(s.files)), " "); err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", dir, got, err, want)
		}
	}
}
