package volumeops

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func dataPath(name string) state.Volume {
	return state.Volume{Kind: manifest.MountData, Stack: "shop", Name: "shop/" + name}
}

func stagedPlace(t *testing.T) *place {
	t.Helper()
	p, err := locate(t.TempDir(), "", "op", dataPath("db"))
	must(t, err)
	must(t, p.prepare(), os.WriteFile(p.path, []byte("old"), 0o600),
		os.WriteFile(p.file(stagedName), []byte("new"), 0o600))
	return p
}

func expectFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s holds %q (%v), want %q", path, got, err, want)
	}
}

func TestRevertAfterACrashAtEachStep(t *testing.T) {
	for done := range 4 {
		p := stagedPlace(t)
		for _, step := range []func() error{
			func() error { return os.Mkdir(p.file(markerName), 0o700) },
			func() error { return os.Rename(p.path, p.file(replacedName)) },
			func() error { return os.Rename(p.file(stagedName), p.path) },
		}[:done] {
			must(t, step())
		}
		must(t, p.dropStaged(), p.revert(), p.revert(), p.finish(), p.revert())
		if expectFile(t, p.path, "old"); exists(p.work) {
			t.Errorf("after %d steps: the work directory is left", done)
		}
	}
}

func TestSwapKeepsOldDataUntilDiscarded(t *testing.T) {
	p := stagedPlace(t)
	must(t, p.swap(), p.finish(), p.revert())
	if p.swap() == nil {
		t.Error("a finished swap was repeated")
	}
	expectFile(t, p.file(replacedName), "old")
	must(t, p.discard())
	expectFile(t, p.file(replacedName), "")
	expectFile(t, p.path, "new")
}

func TestLocateRefusesPathsThatLeaveTheDataRoot(t *testing.T) {
	root := t.TempDir()
	must(t, os.Symlink(t.TempDir(), filepath.Join(root, "link")))
	for _, name := range []string{"link", "link/sub", "../other", ".", ".gitopsd/x"} {
		if p, err := locate(t.TempDir(), root, "op", dataPath(name)); err == nil {
			t.Errorf("%s was accepted as %s", name, p.path)
		}
	}
}
