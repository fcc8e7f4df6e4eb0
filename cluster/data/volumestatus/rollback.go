package volumestatus

import (
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// PlanRollback returns the restore that takes a stack and its data back to a revision.
func PlanRollback(v *state.View, name, revision string) (op volumes.Operation, plan api.DataRollback, err error) {
	if op, plan, err = checkpoint.PlanRollback(v, name, revision); err == nil {
		plan.Alternative = describeAlternative(v, &op, plan.Name, revision != "")
	}
	return op, plan, err
}

// describeAlternative says whether a stack is up, and what loses none of the writes that a rollback would set aside.
func describeAlternative(v *state.View, op *volumes.Operation, target string, isNamed bool) string {
	status, _ := status.OfStack(v, op.Stack)
	way := verdict.LosslessCommand(&status)
	switch {
	case checkpoint.HasImages(v, &v.Releases.Ref(op.Rollback.Release).Value, op.Images):
		way = "its code is back already, so doing nothing"
	case isNamed || status.Outcome.Kind == state.Deployed:
		way = fmt.Sprintf("`gitopsctl rollback %s %.8s`", op.Stack, target)
	}
	if verdict.IsUp(&status) {
		return op.Stack + " is up, and may be accepting writes; " + way + " keeps all of them"
	}
	return op.Stack + " is down; " + way + " keeps the data as it is, which the old version may be unable to read"
}
