package workflow_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestCheckpointsAreSupersededAsAWhole(t *testing.T) {
	// A history is oldest first. Each checkpoint is ID:SERVICE:VOLUMES; ! marks an interim one, and - an evicted part.
	for history, want := range map[string]string{
		"1:web:files,db 2:db:db 3!:web:files,db":       "",
		"1:web:db 2:web:db 3!:web:db":                  "",
		"1:web:db 2:db:db 3:db:db 4:db:db":             "2",
		"1:web:files,db 2:web:files,db 3:web:files,db": "1",
		"1:web:files,db 2:web:db 3:web:db":             "",
		"1:web:db 2!:web:db 3!:web:db 4!:web:db":       "2 3",
		"1:web:files,-db 2:web:files,db":               "1",
	} {
		var all []state.Copy
		for text := range strings.FieldsSeq(history) {
			fields := strings.Split(text, ":")
			for name := range strings.SplitSeq(fields[2], ",") {
				c := state.Copy{Kind: state.CopyCheckpoint, Task: "shop/" + fields[1] + ".1.1", Path: "/copy"}
				c.ID, c.IsInterim = strings.CutSuffix(fields[0], "!")
				if c.Volume.Name = strings.TrimPrefix(name, "-"); c.Volume.Name != name {
					c.Path = ""
					c.Skipped = state.SkippedEvicted
				}
				all = slices.Insert(all, 0, c)
			}
		}
		superseded := checkpoint.SupersededCheckpoints(all)
		maps.DeleteFunc(superseded, func(_ string, is bool) bool { return !is })
		if got := strings.Join(state.Keys(superseded), " "); got != want {
			t.Errorf("%s: got %q, want %q", history, got, want)
		}
	}
}
