package containerd

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/core/leases"
)

func TestFailedPullKeepsWhatItDownloaded(t *testing.T) {
	n := newNode(t)
	handler, dgst := imageProxy(t, "kept", 1<<20)
	var isUp atomic.Bool
	var downloads atomic.Int32
	ref := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rec := httptest.NewRecorder()
		handler.ServeHTTP(rec, r)
		if isLayer := rec.Body.Len() > 1<<19; isLayer && !isUp.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if r.Method == http.MethodGet {
			downloads.Add(1)
		}
		maps.Copy(w.Header(), rec.Header())
		w.Write(rec.Body.Bytes())
	})}) + "/hostile/image:1"
	ctx, held := n.in(n.ctx), n.client.LeasesService()
	for range 2 {
		_, err := n.Ensure(n.ctx, ref, dgst, "")
		wantUnavailable(t, err, "503")
		collect, err := held.Create(ctx, leases.WithRandomID())
		n.must(err)
		n.must(held.Delete(ctx, collect, leases.SynchronousDelete))
	}
	isUp.Store(true)
	_, err := n.Ensure(n.ctx, ref, dgst, "")
	n.must(err)
	if left, _ := held.List(ctx); downloads.Load() != 3 || len(left) > 0 {
		t.Errorf("%d downloads for a manifest, a configuration and a layer; leases: %v", downloads.Load(), left)
	}
}

func TestLookupsDownloadAManifestOnce(t *testing.T) {
	handler, _ := imageProxy(t, "cached", 1)
	var downloads atomic.Int32
	ref := serve(t, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			downloads.Add(1)
		}
		handler.ServeHTTP(w, r)
	})}) + "/hostile/image:1"
	r := registryClient(RegistryOptions{})
	if _, err := r.Resolve(t.Context(), ref, ""); err != nil || downloads.Load() != 0 {
		t.Errorf("Resolve: %d downloads, %v", downloads.Load(), err)
	}
	for range 3 {
		if _, err := r.Platforms(t.Context(), ref); err != nil || downloads.Load() != 1 {
			t.Errorf("Platforms: %d downloads, %v", downloads.Load(), err)
		}
	}
}
