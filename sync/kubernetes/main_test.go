package kubernetes_test

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/fixtures/golden"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/kubernetes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

var (
	update  = flag.Bool("update", false, "rewrite the golden files and the reference")
	readers = []render.Reader{compose.Reader{}, kubernetes.Manifests, kubernetes.Kustomize, kubernetes.Helm, kubernetes.Flux}
)

// options returns the options for a repository with the files of an archive. The stack shop has stored values.
func options(t *testing.T, archive *txtar.Archive) render.Options {
	root := t.TempDir()
	if err := txtar.Write(archive, root); err != nil {
		t.Fatal(err)
	}
	set := func(file string, variables ...manifest.Variable) manifest.VariableSet {
		return manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: "shop", File: file}, Variables: variables}
	}
	return render.Options{Readers: readers, Root: root, Source: "infra", Values: &manifest.Values{Sets: []manifest.VariableSet{
		set("", manifest.Variable{Name: "TOKEN", Value: "hunter2-token"}),
		set("stored", manifest.Variable{Name: "password", Value: "hunter2-stored"}),
	}}}
}

func load(t *testing.T, o render.Options) *manifest.Bundle {
	t.Helper()
	b, err := render.Load(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func problemsOf(b *manifest.Bundle) string {
	var text strings.Builder
	for _, p := range b.Problems {
		text.WriteString(p.String() + "\n")
	}
	return text.String()
}

// checkGolden compares the problems and stacks of each archive in a directory with its .golden file. Every secret in
// the archives begins with hunter2, and must appear in neither, nor in a mounted file.
func checkGolden(t *testing.T, dir string) {
	files, _ := filepath.Glob(dir + "/*.txtar")
	if len(files) == 0 {
		t.Fatal("no archive in", dir)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			data, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			b := load(t, options(t, txtar.Parse(data)))
			got := problemsOf(b)
			for i := range b.Stacks {
				for _, s := range b.Stacks[i].Services {
					got += "\n" + flowStyle(t, s)
				}
				rest := b.Stacks[i]
				rest.Services = nil
				got += "\n" + flowStyle(t, rest)
			}
			golden.File(t, strings.TrimSuffix(file, "txtar")+"golden", got, *update)
			for _, blob := range b.Blobs {
				got += string(blob.Data)
			}
			if strings.Contains(got, "hunter2") {
				t.Error("a secret is in clear text")
			}
		})
	}
}

// flowStyle prints an object with one line for each field, and for each field of a container.
func flowStyle(t *testing.T, v any) string {
	var doc yaml.Node
	if err := yaml.Unmarshal(manifest.Canonical(v), &doc); err != nil {
		t.Fatal(err)
	}
	var unquote func(n *yaml.Node, isBlock bool)
	unquote = func(n *yaml.Node, isBlock bool) {
		if n.Kind == yaml.ScalarNode || isBlock {
			n.Style = 0
		}
		for i, child := range n.Content {
			unquote(child, isBlock && (n.Kind != yaml.MappingNode || i > 0 && n.Content[i-1].Value == "containers"))
		}
	}
	unquote(&doc, true)
	data, err := yaml.Marshal(&doc)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestManifests(t *testing.T) { checkGolden(t, "testdata/manifests") }
