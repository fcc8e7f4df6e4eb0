package kubernetes_test

import (
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/golden"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The supported fields are those of everything.txtar that the converter reads.
func TestReference(t *testing.T) {
	archive, err := txtar.ParseFile("testdata/manifests/everything.txtar")
	if err != nil {
		t.Fatal(err)
	}
	recorder := kubernetes.FieldRecorder{Reader: kubernetes.Manifests, Fields: map[string]bool{}}
	o := options(t, archive)
	o.Readers = []render.Reader{compose.Reader{}, recorder}
	if b := load(t, o); len(b.Stacks) != 1 {
		t.Fatal(problemsOf(b))
	}
	golden.File(t, "../../docs/reference/kubernetes.md", recorder.Reference(), *update)
}
