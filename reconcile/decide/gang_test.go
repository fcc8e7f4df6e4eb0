package decide_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Gangs that compete for the same nodes never hold or run a part of their tasks, and each one that fits alone completes.
func TestGangsNeverDeadlock(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := world.New(t)
		w.Run(t, &datadriven.TestData{Cmd: "source", CmdArgs: []datadriven.CmdArg{{Key: "fleet"}, {Key: "yes"}}})
		nodes := rapid.IntRange(1, 3).Draw(rt, "nodes") // with room for two tasks each
		for i := range nodes {
			name := fmt.Sprint("n", i)
			w.Put(state.Put(name, 0, state.Node{Name: name, Block: fmt.Sprintf("10.%d.0.0/20", i), Platform: "linux/amd64", CPU: 4e9, Memory: 1 << 30}))
		}
		stacks, sizes := []string{"x", "y", "z"}, map[string]int{}
		for _, stack := range stacks {
			sizes[stack] = rapid.IntRange(2, 7).Draw(rt, "tasks")
		}
		var decided uint64
		wakes := map[string]time.Time{}
		for version := 1; version <= 2; version++ {
			d := &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: fmt.Sprint("c", version)}}}
			for _, stack := range stacks {
				d.Input += fmt.Sprintf("%s\n  %[1]sa done:%d job reserve=400MiB\n  %[1]sb done:%[2]d job reserve=400MiB replicas=%d\n", stack, version, sizes[stack]-1)
				priority := fmt.Sprint(rapid.IntRange(0, 2).Draw(rt, "priority"))
				for _, service := range []string{stack + "a", stack + "b"} {
					d.CmdArgs = append(d.CmdArgs, datadriven.CmdArg{Key: "gang", Vals: []string{service}}, datadriven.CmdArg{Key: "priority", Vals: []string{service, priority}})
				}
			}
			w.Commit(d)
			for round, isAtRest := 0, false; !isAtRest; round++ {
				if isAtRest = decideInRounds(w, rt, 1, &decided, wakes); round > 300 {
					rt.Fatal("it never comes to rest")
				}
				created, run := map[string]int{}, map[string]int{}
				for _, e := range w.View().Tasks.All() {
					if task := e.Value; strings.HasSuffix(w.Image(task.Spec), fmt.Sprint(":", version)) {
						if created[task.Stack]++; task.Desired == state.DesiredRun {
							run[task.Stack]++
						}
					}
				}
				for stack, size := range sizes {
					if created[stack]%size+run[stack]%size != 0 || isAtRest && size <= 2*nodes != (run[stack] == size) {
						rt.Fatalf("of the %d tasks of %s, %d exist and %d were run", size, stack, created[stack], run[stack])
					}
				}
			}
		}
	})
}
