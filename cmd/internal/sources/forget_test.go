package sources

import (
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRemovedSourceLeavesNoObjects(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(Config{Dir: dir, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var all []admission.Source
	for _, name := range []string{"a", "b"} {
		r := repo.New(t, filepath.Join(t.TempDir(), "apps.git"))
		src := admission.Source{Source: state.Source{Name: name, URL: r.Dir()}}
		revision := manifest.Revision{Ref: repo.Main, Commit: r.CommitTree(r.Tree(), "empty", nil)}
		if _, err := s.Load(t.Context(), src, revision); err != nil {
			t.Fatal(err)
		}
		all = append(all, src)
	}
	for _, want := range []int{2, 1, 0} {
		if err := errors.Join(s.Follow(all[:want]), s.Tidy()); err != nil {
			t.Fatal(err)
		}
		if left, _ := filepath.Glob(dir + "/repos/*/objects"); len(left) != want {
			t.Errorf("%d sources have the repositories %v", want, left)
		}
	}
}
