package admission

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// oneGrant lets the source team read vault:kv/shop.
type oneGrant struct{ sealedvalues.StoreReader }

func (oneGrant) Refusal(source string, read manifest.StoreRead) string {
	if source == "team" && read.Origin() == "vault:kv/shop" {
		return ""
	}
	return "not allowed"
}

func TestPlanFailsPathsThatAreNotAllowed(t *testing.T) {
	root, settings := t.TempDir(), "stacks:\n"
	for _, stack := range []string{"blog", "shop"} {
		settings += "- name: " + stack + "\n  secretStores: [{store: vault, path: kv/" + stack + "}]\n"
		err := errors.Join(os.Mkdir(filepath.Join(root, stack), 0o755),
			os.WriteFile(filepath.Join(root, stack, "compose.yaml"), []byte("services: {web: {image: 'web:1'}}"), 0o644),
			os.WriteFile(filepath.Join(root, "gitops.yaml"), []byte(settings), 0o644))
		if err != nil {
			t.Fatal(err)
		}
	}
	b, err := render.Load(t.Context(), render.Options{Readers: []render.Reader{compose.Reader{}}, Root: root})
	if err != nil {
		t.Fatal(err)
	}
	b.Source, b.StoreReads = "team", nil // as a client sends it
	loaded := &Loaded{Bundle: b}
	NewReviewer(emptyState{}, Config{Secrets: &sealedvalues.Store{Stores: oneGrant{}}}).failRefused(loaded)
	var failures []string
	for _, p := range loaded.Bundle.Problems {
		if p.Severity == manifest.Error {
			failures = append(failures, p.Stack+": "+p.Message)
		}
	}
	stacks := loaded.Bundle.Stacks
	if strings.Join(failures, "") != "blog: cannot read vault:kv/blog: not allowed" || len(stacks) != 1 {
		t.Errorf("%d stacks, errors %q", len(stacks), failures)
	}
}
