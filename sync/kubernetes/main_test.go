package kubernetes_test

import (
	"flag"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/render"
)

var (
	update           = flag.Bool("update", false, "rewrite the golden files and the reference")
	readers          = []render.Reader{compose.Reader{}, kubernetes.Manifests, kubernetes.Kustomize, kubernetes.Helm, kubernetes.Flux}
	load, problemsOf = rendertest.Load, rendertest.Problems
)

func options(t *testing.T, archive *txtar.Archive) render.Options {
	return rendertest.Options(t, archive, readers[1:]...)
}

func TestManifests(t *testing.T) {
	rendertest.CheckGolden(t, "testdata/manifests", *update, readers[1:]...)
}
