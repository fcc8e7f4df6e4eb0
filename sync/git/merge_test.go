package git

import (
	"cmp"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
)

func mergeStore(t *testing.T) *Store {
	t.Helper()
	s, err := Open(t.TempDir(), Limits{History: 1}) // so that the merge base must be fetched
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func TestVisitMergeAgreesWithGit(t *testing.T) {
	t.Parallel()
	const text = "1\n2\n3\n4\n5\n6\n7"
	edit := func(name string, pairs ...string) repo.Change {
		return repo.Change{Files: repo.Files{name: strings.NewReplacer(pairs...).Replace(text)}}
	}
	move := repo.Change{Files: edit("b/f", "1", "x").Files, Delete: []string{"a/f"}}
	for name, c := range map[string]struct {
		ours, theirs repo.Change
		conflict     bool
	}{
		"other files":        {edit("a.b/f"), edit("a/g"), false},
		"other lines":        {edit("a/f", "1\n", "", "4", "z"), edit("a/f", "4", "z", "7", "7\n8\n"), false},
		"renamed in base":    {move, edit("a/f", "6", "y"), false},
		"renamed in head":    {edit("a/f", "6", "y"), move, false},
		"adjacent lines":     {edit("a/f", "2", "x"), edit("a/f", "3", "y"), true},
		"deleted and edited": {repo.Change{Delete: []string{"a/f"}}, edit("a/f", "3", "y"), true},
		"file and directory": {edit("c"), edit("c/f"), true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := repo.New(t, t.TempDir()+"/r.git")
			r.Set("refs/heads/topic", r.Commit("first", repo.Files{"a/f": text, "keep": "k"}))
			c.theirs.Branch = "topic"
			base, head, got := r.Apply(c.ours), r.Apply(c.theirs), ""
			server := httptest.NewServer(r.Handler(""))
			defer server.Close()
			spec := Spec{URL: server.URL + "/r.git"}
			err := mergeStore(t).VisitMerge(t.Context(), "w", spec, base, head, func(co *Checkout) error {
				if got, _ = co.Hash(""); co.Tree != got {
					t.Errorf("the checkout names tree %s but holds %s", co.Tree, got)
				}
				return nil
			})
			if c.conflict != errors.Is(err, Conflict) || (!c.conflict && got != r.Git("merge-tree", base, head)) {
				t.Errorf("merged tree %q, error %v", got, err)
			}
		})
	}
}

func TestPushIsSignedAndNeverForced(t *testing.T) {
	t.Parallel()
	r, key, s := repo.New(t, t.TempDir()+"/r.git"), repo.NewSSHKey(t), mergeStore(t)
	r.Git("config", "http.receivepack", "true")
	r.Git("config", "receive.fsckObjects", "true")
	r.Git("config", "receive.hideRefs", "refs/heads/protected")
	server := httptest.NewServer(r.Handler("token"))
	defer server.Close()
	spec := Spec{
		URL: server.URL + "/r.git", Auth: Auth{Token: "token"},
		Verify: Verify{Mode: VerifySSH, AllowedSigners: key.AllowedSigner("bot@example.com")},
	}
	content := strings.Repeat("new", 2000)
	c := NewCommit{
		Parent: r.Commit("first", repo.Files{"a/f": "old", "a.b": "kept"}),
		Files:  map[string][]byte{"a/f": []byte(content)},
		Author: "bot <bot@example.com>", Message: "Update", When: time.Now(), Verify: true,
	}
	for _, step := range []struct {
		branch string
		want   error
	}{{"", Unsigned}, {"", nil}, {"", BranchMoved}, {"topic", nil}, {"protected", PushRejected}} {
		c.Branch = cmp.Or(step.branch, "main")
		if err := s.Push(t.Context(), spec, c); !errors.Is(err, step.want) {
			t.Fatalf("push to %s: %v, want %v", c.Branch, err, step.want)
		}
		c.SigningKey = key.Private(t)
	}
	if _, err := fetch(t.Context(), s, spec, Tip{Commit: r.Tip("main")}); err != nil {
		t.Error(err)
	}
	if r.Git("diff", "--name-only", c.Parent, "main") != "a/f" || r.Git("show", "topic:a/f") != content {
		t.Error("the commit does not have exactly the changed file")
	}
}
