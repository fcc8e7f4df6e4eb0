package treepatch

import (
	"os"
	"os/exec"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
)

func TestScopedPatchLeavesTheRestAloneAndIsReversible(t *testing.T) {
	dir := t.TempDir()
	live, source, saved := dir+"/live", dir+"/source", dir+"/saved"
	shell := func(script string) string {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		cmd.Dir = live
		out, err := cmd.Output()
		must(t, err)
		return string(out)
	}
	const list = "find . -type d | sort | xargs; grep -r . | sort | xargs"
	must(t, os.Mkdir(live, 0o755))
	shell("mkdir -p db 2020; echo old >db/rows; echo old >2020/index; echo photo >2020/a; echo photo >2020/b")
	copied := []string{"2020/index", "db"}
	var mirror filetree.Mirror
	mirror.Restrict(copied)
	must(t, mirror.Update(t.Context(), live, source, filetree.Pass{}))
	if _, err := os.Lstat(source + "/2020/a"); err == nil {
		t.Error("the copy has a file that was not chosen")
	}

	shell(`echo new | tee db/rows db/wal 2020/index 2020/upload; mkdir thumbs sorted mixed
		echo new | tee thumbs/a mixed/thumb mixed/upload; mv 2020/b sorted/`)
	before := shell(list)
	scope := &Scope{
		Roots:   append(copied, "mixed/thumb", "thumbs/a"),
		Vacated: []string{"mixed", "sorted", "thumbs"},
		Moves:   []Move{{From: "sorted/b", To: "2020/b"}},
	}
	p := Patch{Source: source, Live: live, Skip: isKept, Scope: scope}
	diff, err := p.Compare(t.Context(), Diff{})
	must(t, err)
	must(t, p.Save(t.Context(), diff.Paths, saved))
	const want = ". ./2020 ./db ./mixed\n2020/a:photo 2020/b:photo 2020/index:old 2020/upload:new db/rows:old mixed/upload:new\n"
	for range 2 {
		must(t, p.Apply(t.Context(), diff.Paths))
		if got := shell(list); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	}

	revert := Patch{Source: saved, Live: live, Skip: isKept, Scope: scope.Reversed()}
	must(t, revert.Apply(t.Context(), diff.Paths))
	if got := shell(list); got != before {
		t.Errorf("after the revert, got\n%swant\n%s", got, before)
	}
}
