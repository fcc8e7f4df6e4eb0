package writablemount

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAFileThatCannotBeSetAsideIsNotOverwritten(t *testing.T) {
	n, seed := newNode(t), t.TempDir()
	v := n.version(files{"app.ini": "git"})
	dir := n.run("1", v)
	write(t, dir, files{"app.db": "only copy"})
	n.remove("1")
	n.create("2", v)
	write(t, seed, files{"app.db": "seed"})
	obstacle := filepath.Join(n.store.dirOf(n.key), replacedDir)
	check(t, os.WriteFile(obstacle, nil, 0o600)) // the directory cannot be created, as on a full disk

	if err := n.store.TakeSeed(t.Context(), n.key, "2", seed, n.tasks(n.key)); err == nil {
		t.Error("the seed was taken")
	}
	n.want(dir, files{"app.ini": "git", "app.db": "only copy"})

	check(t, os.Remove(obstacle))
	check(t, n.store.TakeSeed(t.Context(), n.key, "2", seed, n.tasks(n.key)))
	n.want(dir, files{"app.ini": "git", "app.db": "seed"})
	if got := n.replaced(); !slices.Equal(got, []string{"only copy"}) {
		t.Errorf("set aside %q", got)
	}
}
