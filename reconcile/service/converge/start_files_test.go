package converge

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A container that is still being created is not in the runtime's list, but already holds the slot's files.
func TestSuccessorWaitsForAContainerThatIsBeingCreated(t *testing.T) {
	spec := manifest.Service{Name: "web", ContainerFiles: manifest.KeepFiles, Containers: []manifest.Container{{Name: "web"}}}
	for _, desired := range []state.Desired{state.DesiredRun, state.DesiredReady} {
		for _, isBusy := range []bool{true, false} {
			out := Next(Input{
				Settled: true,
				Assigned: []Assignment{
					{Task: state.Task{ID: "1", Gen: 1, Desired: state.DesiredStop}, Spec: spec},
					{Task: state.Task{ID: "2", Gen: 2, Desired: desired}, Spec: spec},
				},
				Memory: map[string]Memory{"1": {Busy: isBusy}, "2": {Images: map[string]string{"web": "digest"}}},
			})
			if creates := slices.ContainsFunc(out.Actions, func(a Action) bool { return a.Verb == Create }); creates == isBusy {
				t.Errorf("desired %s, predecessor busy: %v: got %+v", desired, isBusy, out.Actions)
			}
		}
	}
}
