package git

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func mustVisit(t testing.TB, s *Store, spec Spec) (visited *Checkout) {
	t.Helper()
	tip, err := s.Resolve(testCtx(t), spec)
	if err == nil {
		err = s.Visit(testCtx(t), "shop", spec, tip, func(c *Checkout) error { visited = c; return nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	return visited
}

// A work tree equals a fresh checkout after every change from one kind of entry to another.
func TestWorktreeEqualsFreshCheckout(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	s, fresh := newStore(t, Limits{}), newStore(t, Limits{})
	var want []*Checkout
	for _, files := range []map[string]string{
		{"a": "1"}, {"a": "#!2"}, {"a/x": "3", "a/d/y": "4", "a-b": "5"}, {"a": "-> keep"}, {"a": "-> /etc"},
		{"a": string(lfsStart)}, {"a/x": "6", "A": "7"}, {},
	} {
		files["keep/x"], files["keep/link"] = "kept", "-> ../a/x"
		b.push(files)
		want = append(want, mustPull(t, fresh, b.spec()))
	}
	for _, from := range want {
		for _, to := range want {
			for _, w := range []*Checkout{from, to} {
				err := s.Visit(t.Context(), "shop", b.spec(), Tip{Commit: w.Commit}, func(c *Checkout) error {
					diff := cmp.Diff(readCheckout(t, w.Dir), readCheckout(t, c.Dir)) + cmp.Diff(w.Problems, c.Problems)
					if diff != "" {
						t.Errorf("from %s to %s: %s", from.Commit, to.Commit, diff)
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func TestOpenAfterTheWorktreeChanged(t *testing.T) {
	t.Parallel()
	b, s := newRepo(t), newStore(t, Limits{})
	b.push(map[string]string{"d/a": "old", "link": "-> d", "same": "old"})
	first := mustVisit(t, s, b.spec())
	before, _ := os.Stat(filepath.Join(first.Dir, "same"))
	b.push(map[string]string{"d/a": "new", "same": "old"})
	after, _ := os.Stat(filepath.Join(mustVisit(t, s, b.spec()).Dir, "same"))
	if !os.SameFile(before, after) || !before.ModTime().Equal(after.ModTime()) {
		t.Error("an unchanged file was written again")
	}
	for _, keep := range [][]string{{"shop"}, nil} {
		err := s.PruneWorktrees(t.Context(), keep)
		if _, missing := os.Stat(first.Dir); err != nil || (missing != nil) != (keep == nil) {
			t.Errorf("keeping %q: %v, %v", keep, err, missing)
		}
		for _, name := range []string{"d/a", "link/a", "same"} {
			r, err := first.Open(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(r); string(got) != "old" {
				t.Errorf("%s is %q", name, got)
			}
			r.Close()
		}
	}
	if _, err := first.Open(t.Context(), "../same"); !os.IsNotExist(err) {
		t.Errorf("a path outside the commit: %v", err)
	}
}

// BenchmarkVisit measures a push that changes one stack.
func BenchmarkVisit(b *testing.B) {
	for _, stacks := range []int{10, 1000} {
		b.Run(fmt.Sprint(stacks), func(b *testing.B) {
			r, s, files := newRepo(b), newStore(b, Limits{}), map[string]string{}
			for i := range stacks {
				files[fmt.Sprintf("stack%d/compose.yaml", i)] = fmt.Sprint(i)
			}
			r.importFiles(files, "first")
			mustVisit(b, s, r.spec())
			for b.Loop() {
				b.StopTimer()
				r.importFiles(map[string]string{"stack7/compose.yaml": fmt.Sprint(r.tick)}, "next")
				b.StartTimer()
				mustVisit(b, s, r.spec())
			}
		})
	}
}
