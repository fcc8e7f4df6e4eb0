package sources

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cmd/internal/formats"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// The daemon renders a checkout that lacks some entries of the commit, and `validate` a work tree that has them all.
func TestWorkTreeAndCommitRenderAlike(t *testing.T) {
	targets := []string{
		"/etc/nginx/available/a", "/etc/passwd", "nowhere", "file", "../conf/file", "../other", "../other/file", "..", ".",
		"../../..", "../../../outside", "x", "y", "file/below", "../../.git/config", "sub/z",
	}
	places := []string{"conf/x", "conf/y", "conf/sub/z", "other/x", "app/x", "linked", "web.env"}
	s, err := Open(Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	remote, deployed := repo.New(t, filepath.Join(t.TempDir(), "apps.git")), 0
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		files := repo.Files{
			"shop/compose.yaml": "services:\n  web:\n    build: app\n    env_file: [{path: web.env, required: false}]\n" +
				"    volumes: [./conf:/conf, './linked:/linked:ro']\n",
			"shop/conf/file": "A=1", "shop/other/file": "B=2", "shop/app/Dockerfile": "FROM a:1",
		}
		for range 3 {
			files["shop/"+places[random.IntN(len(places))]] = repo.Link + targets[random.IntN(len(targets))]
		}
		if name := []string{"File", "odd\\name", "", "", "", ""}[random.IntN(6)]; name != "" {
			files["shop/conf/"+name] = "text"
		}
		commit := remote.Apply(repo.Change{Files: files, Replace: true})
		src := admission.Source{Source: state.Source{Name: "apps", URL: remote.Dir()}}
		daemon, err := s.Load(t.Context(), src, manifest.Revision{Ref: repo.Main, Commit: commit})
		if err != nil {
			t.Fatal(err)
		}
		local, err := render.Load(t.Context(), render.Options{Readers: formats.Readers, Root: writeWorkTree(t, files), Source: "apps"})
		if err != nil {
			t.Fatal(err)
		}
		deployed += len(local.Stacks)
		if manifest.Hash(local.Stacks) != manifest.Hash(daemon.Bundle.Stacks) || hasWarning(local) != hasWarning(daemon.Bundle) {
			t.Errorf("seed %d: %q\nwork tree: %v\ncommit: %v", seed, files, local.Problems, daemon.Bundle.Problems)
		}
	}
	if deployed < 10 {
		t.Errorf("only %d trees rendered", deployed)
	}
}

func hasWarning(b *manifest.Bundle) bool {
	return slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool { return p.Severity != manifest.Notice })
}

func writeWorkTree(t *testing.T, files repo.Files) string {
	root := t.TempDir()
	for name, text := range files {
		file := filepath.Join(root, name)
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		if target, isLink := strings.CutPrefix(text, repo.Link); err == nil && isLink {
			err = os.Symlink(target, file)
		} else if err == nil {
			err = os.WriteFile(file, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}
