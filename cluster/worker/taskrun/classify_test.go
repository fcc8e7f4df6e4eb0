package taskrun

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

func TestClassify(t *testing.T) {
	for _, test := range []struct {
		verb   converge.Verb
		err    error
		reason string
		fault  bool
	}{
		{converge.Create, errors.New("no such program"), catalog.TaskCreate, true},
		{converge.Create, fmt.Errorf("create container web: %w", context.DeadlineExceeded), catalog.TaskCreate, false},
		{converge.Create, fmt.Errorf("create container web: %w", runtime.ErrUnavailable), catalog.TaskCreate, false},
		{converge.Start, errors.New("permission denied"), catalog.TaskStart, true},
		{converge.Start, fmt.Errorf("start container web: %w", runtime.ErrUnavailable), catalog.TaskStart, false},
		{converge.Pull, fmt.Errorf("pull: %w", runtime.ErrUnavailable), catalog.ImageRegistry, false},
		{converge.Pull, fmt.Errorf("pull: %w", runtime.ErrImageMissing), catalog.ImageMissing, true},
		{converge.Create, &reasonError{catalog.PortTaken, true, errors.New("port 80")}, catalog.PortTaken, true},
		{converge.Remove, errors.New("busy"), catalog.TaskStop, false},
	} {
		if got := Classify(test.verb, test.err); got.Reason.ID != test.reason || got.Fault != test.fault {
			t.Errorf("%s, %v: %s, the task's fault: %v; want %s, %v", test.verb, test.err, got.Reason.ID, got.Fault, test.reason, test.fault)
		}
	}
}
