package taskrun

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// limiter sets limits as runc does: only on what runs.
type limiter struct {
	runtime.Inspector
	ended string
	set   []string
}

func (l *limiter) Update(_ context.Context, id string, _ manifest.Resources) error {
	if id == l.ended {
		return errors.New("container not running")
	}
	l.set = append(l.set, id)
	return nil
}

// A changed limit reaches the containers that run. That an init container has ended is no trouble of its task.
func TestLimitsBesideAnInitContainer(t *testing.T) {
	l := &limiter{ended: "shop-app.1.1.1.setup"}
	j := &Job{Host: NewHost(Config{Inspector: l}), Action: converge.Action{Attempt: 1, Containers: []string{"shop-app.1.1.1", "shop-app.1.1.1.proxy"}}}
	j.Task = converge.Assignment{Task: state.Task{ID: "shop/app.1.1"}, Spec: manifest.Service{Name: "app", Containers: []manifest.Container{{Name: "app"}, {Name: "proxy"}, {Name: "setup", InitContainer: true}}}}
	if err := j.updateLimits(t.Context()); err != nil || !slices.Equal(l.set, j.Action.Containers) {
		t.Errorf("limits of %q, %v", l.set, err)
	}
}
