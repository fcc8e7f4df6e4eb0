package worker

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// countedOriginals expects a directory with the file a from contentTree, and counts the comparisons.
type countedOriginals struct {
	Originals
	reads int
}

func (o *countedOriginals) Edits(path, _ string, _ bool) ([]blob.Edit, error) {
	o.reads++
	if text, _ := os.ReadFile(filepath.Join(path, "a")); string(text) != "a" {
		return []blob.Edit{{Path: "a"}}, nil
	}
	return nil, nil
}

func TestEditCheckReadsOnlyChangedMounts(t *testing.T) {
	file, originals := MountedFile{Path: t.TempDir()}, &countedOriginals{}
	var verdicts editVerdicts
	for i, text := range []string{"a", "edited", "a"} {
		if err := os.WriteFile(filepath.Join(file.Path, "a"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			check := editCheck{originals: originals, before: verdicts, now: editVerdicts{}}
			if got := check.isEdited(file); got != (text != "a") || originals.reads != i+1 {
				t.Fatalf("%q: edited is %t after %d reads", text, got, originals.reads)
			}
			verdicts = check.now
		}
	}
}

func TestEditsSurviveRestartOfAgent(t *testing.T) {
	last := state.Report{Phase: state.PhaseRunning, Attempt: 1, Drift: []state.Drift{{Kind: converge.DriftFile}}}
	w := New(Config{})
	count := func(report state.Report) int {
		reports := map[string]state.Report{"t": report}
		w.reportEdits([]converge.Assignment{{Task: state.Task{ID: "t"}, Last: last}}, reports)
		return len(reports["t"].Drift)
	}
	if fresh, repeated := count(state.Report{Phase: state.PhaseRunning, Attempt: 1}), count(last); fresh != 1 || repeated != 1 {
		t.Errorf("before the first check: %d and %d edits, want 1", fresh, repeated)
	}
	if got := count(state.Report{Phase: state.PhaseRunning, Attempt: 2}); got != 0 {
		t.Errorf("a new container has %d edits", got)
	}
	w.edits.drift = map[attemptKey][]state.Drift{}
	if got := count(last); got != 0 {
		t.Errorf("%d edits after a check that found none", got)
	}
}
