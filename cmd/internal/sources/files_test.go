package sources

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestStackFiles(t *testing.T) {
	const compose = `# as committed
services:
  web:
    image: a
    env_file: settings
    volumes: ["./site:/site:ro", "../shared/web.conf:/web.conf:ro"]
    configs: [other]
    secrets: [db]
configs:
  other: {content: inline}
secrets:
  db: {file: site/db.txt}
`
	source := state.Source{Name: "apps", URL: filepath.Join(t.TempDir(), "apps.git")}
	r := repo.New(t, source.URL)
	s, err := Open(Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	push := func(files repo.Files) string {
		rev := manifest.Revision{Ref: repo.Main, Commit: r.Commit("change", files)}
		if _, err := s.Load(t.Context(), admission.Source{Source: source}, rev); err != nil {
			t.Fatal(err)
		}
		return rev.Commit
	}
	read := func(path string) (api.StackFiles, error) {
		return s.readFiles(t.Context(), source, api.StackFileQuery{Stack: "shop", Path: path})
	}
	commit := push(repo.Files{
		"shop/compose.yaml": compose, "shop/settings": "A=canary", "shop/notes.txt": "canary", "shop/other": "canary",
		"shop/site/db.txt": "canary\n", "shop/site/.env": "A=canary", "shop/site/tls.key": "canary",
		"shop/site/logo.png": "\x89PNG\x00", "shop/site/large.txt": strings.Repeat("a", maxShownFile+1),
		"shared/web.conf": "listen 80\npassword canary\n", "wiki/compose.yaml": "services: {canary: {image: a}}",
	})
	want := []api.StackFile{
		{Path: "shop/compose.yaml", Text: compose},
		{Path: "shared/web.conf", Text: "listen 80\npassword ***\n", Masked: true},
		{Path: "shop/site/.env", Withheld: api.WithheldSecret},
		{Path: "shop/site/db.txt", Withheld: api.WithheldSecret},
		{Path: "shop/site/large.txt", Withheld: api.WithheldLarge},
		{Path: "shop/site/logo.png", Withheld: api.WithheldBinary},
		{Path: "shop/site/tls.key", Withheld: api.WithheldSecret},
	}
	first, err := read("")
	if err != nil || first.Commit != commit || first.File != want[0] || len(first.Paths) != len(want) {
		t.Fatalf("got %+v, %v", first, err)
	}
	for _, file := range want {
		if got, err := read(file.Path); err != nil || got.File != file || strings.Contains(fmt.Sprint(got), "canary") {
			t.Errorf("got %+v, %v; want %+v", got.File, err, file)
		}
	}
	for _, path := range []string{"shop/settings", "shop/notes.txt", "wiki/compose.yaml", "shop/site", "shop/../wiki"} {
		if got, err := read(path); api.KindOf(err) != api.NotFound {
			t.Errorf("%s: got %+v, %v", path, got, err)
		}
	}

	// The secrets of a broken stack are unknown, so its mounts are not listed.
	commit = push(repo.Files{"shop/compose.yaml": compose + "typo: 1\n"})
	got, err := read("")
	if err != nil || got.Commit != commit || !slices.Equal(got.Paths, []string{"shop/compose.yaml"}) ||
		!strings.Contains(got.File.Text, "typo") {
		t.Errorf("broken stack: %+v, %v", got, err)
	}
}

func TestOnlyAReadableFileOnABranchHasAnEditor(t *testing.T) {
	var src admission.Source
	src.URL = "https://github.com/o/r.git"
	for _, c := range []struct {
		tag      string
		withheld api.WithheldReason
		want     string
	}{
		{want: "https://github.com/o/r/edit/main/a.yaml"},
		{tag: "v*"},
		{withheld: api.WithheldSecret},
	} {
		files := api.StackFiles{Commit: "c1", File: api.StackFile{Path: "a.yaml", Withheld: c.withheld}}
		addLinks(&files, &state.Source{Tag: c.tag, Seen: manifest.Revision{Ref: "main"}}, forge.LinksOf(src))
		if files.File.EditURL != c.want || files.File.URL != "https://github.com/o/r/blob/c1/a.yaml" {
			t.Errorf("%+v: got %+v", c, files.File)
		}
	}
}
