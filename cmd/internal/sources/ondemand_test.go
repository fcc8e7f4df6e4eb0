package sources

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNestedSubmodulesAndLFS(t *testing.T) {
	dir := t.TempDir()
	create := func(name string) *repo.Repo { return repo.New(t, filepath.Join(dir, name+".git")) }
	apps, lib, nested := create("apps"), create("lib"), create("nested")
	module := func(path, name string) string {
		return fmt.Sprintf("[submodule %q]\n\tpath = %[1]s\n\turl = ../%s.git\n", path, name)
	}
	push := func(r *repo.Repo, entries ...repo.Entry) string {
		id := r.CommitTree(r.Tree(entries...), "commit", nil)
		r.Set("refs/heads/"+repo.Main, id)
		return id
	}
	link := func(name, commit string) repo.Entry { return repo.Entry{Mode: "160000", Name: name, ID: commit} }
	const content = "the large file"
	oid := fmt.Sprintf("%x", sha256.Sum256([]byte(content)))
	inner := push(nested,
		nested.File("big", "version https://git-lfs.github.com/spec/v1\noid sha256:"+oid+"\nsize 14\n"))
	outer := push(lib, lib.File(".gitmodules", module("nested", "nested")),
		lib.File("compose.yaml", "services: {dev: {image: a}}\n"), link("nested", inner))
	tree := func(settings string) []repo.Entry {
		return []repo.Entry{
			apps.File(".gitmodules", module("lib", "lib")+module("unused", "absent")),
			apps.File("gitops.yaml", settings),
			link("lib", outer),
			apps.Subtree("shop", apps.File("compose.yaml", "services: {web: {image: a, volumes: ['../lib:/l:ro']}}\n")),
			link("unused", strings.Repeat("1", 40)),
		}
	}
	open := func() func(commit string) *admission.Loaded {
		s, err := Open(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return func(commit string) *admission.Loaded {
			src := admission.Source{Source: state.Source{Name: "apps", URL: apps.Dir()}}
			loaded, err := s.Load(t.Context(), src, manifest.Revision{Ref: repo.Main, Commit: commit})
			if err != nil {
				t.Fatal(err)
			}
			return loaded
		}
	}
	load, commit := open(), push(apps, tree("")...)
	got := load(commit)
	if !got.Incomplete || !strings.Contains(fmt.Sprint(got.Bundle.Problems), "error: lib/nested/big: cannot fetch") {
		t.Fatalf("before the upload: %v", got.Bundle.Problems)
	}

	objects := filepath.Join(nested.Dir(), "lfs/objects", oid[:2], oid[2:4])
	if os.MkdirAll(objects, 0o700) != nil || os.WriteFile(filepath.Join(objects, oid), []byte(content), 0o600) != nil {
		t.Fatal("cannot upload the object")
	}
	got = load(commit)
	if got.Incomplete || len(got.Bundle.Found) != 1 || len(got.Bundle.Stacks) != 1 {
		t.Fatalf("after the upload: found %v: %v", got.Bundle.Found, got.Bundle.Problems)
	}
	load(push(apps, apps.File("README", ""))) // the work tree moves on
	if data, err := got.Read(got.Bundle.Blobs["sha256:"+oid]); string(data) != content {
		t.Errorf("the mounted file is %q: %v", data, err)
	}

	declared := tree("stacks: [{path: lib}]\n")[:3]
	if b := open()(push(apps, declared...)).Bundle; len(b.Stacks) != 1 || b.Stacks[0].Name != "lib" {
		t.Errorf("a declared stack in a submodule: %v: %v", b.Found, b.Problems)
	}
}
