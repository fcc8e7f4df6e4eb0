package sources

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
)

func TestNewLeaderDescribesACommitAfterItsFirstFetch(t *testing.T) {
	source := state.Source{Name: "apps", URL: filepath.Join(t.TempDir(), "apps.git")}
	r := repo.New(t, source.URL)
	first := r.Commit("first", repo.Files{"a": "1"})
	source.Seen.Commit = r.Commit("second", repo.Files{"a": "2"})
	s, err := Open(Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	fetched := make(chan error)
	time.AfterFunc(2*fetchPoll, func() {
		spec := git.Spec{Name: source.Name, URL: source.URL}
		tip, err := s.store.Resolve(t.Context(), spec)
		if err == nil {
			err = s.store.Visit(t.Context(), source.Name, spec, tip, func(*git.Checkout) error { return nil })
		}
		fetched <- err
	})
	for _, c := range [][2]string{{first, "first"}, {strings.Repeat("a", 40), ""}} {
		if got, err := s.awaitSummary(t.Context(), source, c[0]); err != nil || got.Subject != c[1] {
			t.Errorf("got %+v, %v; want %q", got, err, c[1])
		}
	}
	if err := <-fetched; err != nil {
		t.Fatal(err)
	}
}
