package taskrun

import (
	"context"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// slowRemover still has every container.
type slowRemover struct{ runtime.Runtime }

func (slowRemover) Get(context.Context, string) (runtime.Container, error) {
	return runtime.Container{}, nil
}

func TestWaitForTheFilesOfAStoppingTaskIsNoFault(t *testing.T) {
	j := mounter(t, manifest.Service{})
	j.cfg.Log = fixedView{view: statetest.New().View()}
	j.cfg.Runtime = slowRemover{}
	j.Task.Gen = 2
	isFree, err := j.canTakeOver(t.Context(), "layer", &layerRecord{ID: "old"})
	if isFree || err == nil || Classify(converge.Create, err).Fault {
		t.Errorf("got %t and %v, want a wait that does not fail the task", isFree, err)
	}
}

type fixedView struct {
	Log
	view *state.View
}

func (l fixedView) View() *state.View { return l.view }
