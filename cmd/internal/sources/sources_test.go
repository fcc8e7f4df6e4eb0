package sources

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// pushed gives what a source says of trees that are pushed one after the other.
func pushed(t *testing.T) (r *repo.Repo, load func(entries ...repo.Entry) *manifest.Bundle) {
	dir := t.TempDir()
	r = repo.New(t, filepath.Join(dir, "apps.git"))
	src, err := Open(Config{Dir: filepath.Join(dir, "git"), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { src.Close() })
	return r, func(entries ...repo.Entry) *manifest.Bundle {
		t.Helper()
		commit := r.CommitTree(r.Tree(entries...), "change", nil)
		got, err := src.Load(t.Context(), admission.Source{Source: state.Source{Name: "apps", URL: r.Dir()}}, manifest.Revision{Ref: repo.Main, Commit: commit})
		if err != nil {
			t.Fatal(err)
		}
		return got.Bundle
	}
}

// The leader decides nothing while it waits for this, and a revision can take long to read.
func TestTidyDoesNotWaitForARevisionBeingRead(t *testing.T) {
	var s Sources
	s.loading.RLock()
	done := make(chan error, 1)
	go func() { done <- s.Tidy() }()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("it waits")
	}
}

// A commit that only makes a mounted file executable changes no file's content.
func TestAFileThatBecomesExecutable(t *testing.T) {
	r, load := pushed(t)
	shop := func(mode string) repo.Entry {
		return r.Subtree("shop", r.File(".env", ""), r.File("compose.yaml", "services: {web: {image: a, volumes: [./run.sh:/run.sh]}}\n"), repo.Entry{Mode: mode, Name: "run.sh", ID: r.Blob("#!/bin/sh\n")})
	}
	for _, mode := range []string{"100644", "100755"} {
		b := load(shop(mode))
		if got := b.Stacks[0].Services[0].Containers[0].Mounts[0].Mode; (got == 0o755) != (mode == "100755") {
			t.Errorf("%s in Git is %o in the container", mode, got)
		}
	}
}

// What a commit has but a checkout can't hold is not taken for what the commit does not have: a mount would start empty, a stack would be removed, and settings would
// not count.
func TestWhatIsLeftOutIsNotGone(t *testing.T) {
	r, load := pushed(t)
	file := r.File("compose.yaml", "services: {web: {image: a, volumes: [./x:/x, ./x/y:/y]}}\n")
	submodule := repo.Entry{Mode: "160000", Name: "x", ID: r.CommitTree(r.Tree(), "other", nil)}
	for _, c := range []struct {
		name, want string
		tree       []repo.Entry
	}{
		{"a mounted link", `shop/compose.yaml:1: error: shop/x is a symbolic link to "/etc/passwd"`, []repo.Entry{r.Subtree("shop", file, r.Link("x", "/etc/passwd"))}},
		{"a mounted submodule", "shop/compose.yaml:1: error: shop/x: cannot fetch the submodule", []repo.Entry{r.Subtree("shop", file, submodule)}},
		{"a Compose file", "shop/compose.yaml: error: shop/compose.yaml is a symbolic link to", []repo.Entry{r.Subtree("shop", r.Link("compose.yaml", "../gone.yaml"))}},
		{"gitops.yaml", "gitops.yaml: error: gitops.yaml is a symbolic link to", []repo.Entry{r.Link("gitops.yaml", "gone.yaml"), r.Subtree("shop", file)}},
	} {
		b := load(c.tree...)
		if len(b.Found) != 1 || b.Found[0].Name != "shop" || len(b.Stacks) != 0 {
			t.Errorf("%s: found %v, rendered %d", c.name, b.Found, len(b.Stacks))
		}
		if all := fmt.Sprint(b.Problems); !strings.Contains(all, c.want) {
			t.Errorf("%s: %s\nwant %s", c.name, all, c.want)
		}
	}
}

// A revision names only a commit. The tag object must be found again: after a poll, on a node that never polled,
// and after a restart without access to the repository.
func TestSignedTagOfUnsignedCommit(t *testing.T) {
	dir := t.TempDir()
	r, key := repo.New(t, filepath.Join(dir, "apps.git")), repo.NewSSHKey(t)
	commit := r.Commit("first", repo.Files{"shop/compose.yaml": "services: {web: {image: a}}\n"})
	keyFile := filepath.Join(dir, "key")
	if err := os.WriteFile(keyFile, []byte(key.Private(t)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"v1", "v2"} {
		r.Git("-c", "gpg.format=ssh", "-c", "user.signingKey="+keyFile, "-c", "user.name=t", "-c", "user.email=t@example.com",
			"tag", "-s", "-m", name, name, commit)
	}
	r.Git("update-ref", "refs/tags/replayed", "refs/tags/v1")
	load := func(tag string, rev manifest.Revision) *state.Reason {
		t.Helper()
		s, err := Open(Config{Dir: filepath.Join(dir, "git")})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		src := state.Source{Name: "apps", URL: r.Dir(), Tag: tag, Verify: "ssh", Signers: key.AllowedSigner("t")}
		got, err := s.Load(t.Context(), admission.Source{Source: src}, rev)
		if err != nil {
			t.Fatal(err)
		}
		return got.Unsigned
	}
	v1 := manifest.Revision{Ref: "v1", Commit: commit}
	if why := load("v1", v1); why != nil {
		t.Errorf("first load: %v", why)
	}
	if why := load("v1", manifest.Revision{Ref: "v2"}); why != nil {
		t.Errorf("preview of the next tag: %v", why)
	}
	if why := load("replayed", manifest.Revision{Ref: "replayed", Commit: commit}); why == nil {
		t.Error("a signed tag was accepted under another name")
	}
	os.RemoveAll(r.Dir())
	if why := load("v1", v1); why != nil {
		t.Errorf("without the repository: %v", why)
	}
}
