package checkpoint

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
)

// PlanRollback does not read the status of the stack, because that calls it.
func PlanRollback(v *state.View, name, revision string) (op volumes.Operation, plan volumes.DataRollback, err error) {
	stack, _ := coverage.Applied(v, name)
	target, found := RollbackTarget(v, stack, revision)
	if !found {
		return op, plan, refuse.Conflictf("%s has deployed no such earlier revision; leave it out to undo the last change of "+
			"an image, or see `gitopsctl history %[1]s`", name)
	}
	point := FindPoint(v, name, target)
	for i := range point.Parts { // no update has changed what is only read
		part := &point.Parts[i]
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			return len(part.Policy.Include) > 0 && coverage.IsOnlyRead(v, vol)
		})
	}
	isUnsaved := func(p volumes.Part) bool { return p.Snapshot.ID == "" }
	parts := coverage.WithoutDuplicates(slices.DeleteFunc(slices.Clone(point.Parts), isUnsaved))
	coverage.FollowVolumes(v, parts)
	copies := copiesFor(v, stack, target, checkpointNamed(v, name, revision))
	if err := checkUnambiguous(v, stack, revision, copies); err != nil {
		return op, plan, err
	}
	if parts = withCopies(v, parts, copies); len(parts) == 0 {
		return op, plan, explainNoData(v, name, target)
	}
	op = volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual, Stack: name, Parts: parts, Images: TargetImages(v, name)}
	op.Rollback = &state.Applied{Revision: target.Revision, Release: target.Release}
	oldest := slices.MinFunc(parts, func(a, b volumes.Part) int { return a.Snapshot.Time.Compare(b.Snapshot.Time) })
	plan = volumes.DataRollback{Backup: cmp.Or(oldest.Copy, point.ID), Revision: target.Revision, Time: oldest.Snapshot.Time}
	plan.Name = deployment.RevisionName(stack, *op.Rollback)
	plan.Lacks = findLacks(v, &op, target)
	plan.Warnings = warningsOf(v, &op)
	changesImages := !HasImages(v, &v.Releases.Ref(target.Release).Value, op.Images)
	runsApplied := HasImages(v, v.AppliedRelease(stack), op.Images)
	if changesImages && runsApplied {
		plan.From = stack.Applied.Revision
		plan.FromName = deployment.RevisionName(stack, *stack.Applied)
	}
	for _, e := range v.Volumes.All() {
		if slices.ContainsFunc(op.Volumes(), func(vol state.Volume) bool { return volumes.ContainsVolume(vol, e.Value) }) {
			plan.Volumes = append(plan.Volumes, e.Value.Name)
		} else if e.Value.Stack == name {
			plan.Untouched = append(plan.Untouched, e.Value.Name)
		}
	}
	return op, plan, nil
}

// DescribeRollback returns what a status says about the result of [PlanRollback].
func DescribeRollback(v *state.View, stack, revision string) (migration.DataRollback, bool) {
	op, plan, err := PlanRollback(v, stack, revision)
	if err != nil {
		return migration.DataRollback{}, false
	}
	r := migration.DataRollback{Release: op.Rollback.Release, Time: plan.Time, Lacks: plan.Lacks}
	for _, part := range op.Parts {
		r.Others = cmp.Or(r.Others, migration.OtherWriters(v, state.ServiceKey(stack, part.Service)))
	}
	return r, true
}

// FindPoint returns the first backup after the stack left a revision. A later one may hold data that a
// failed update changed. It returns nothing if other images had already run by then.
func FindPoint(v *state.View, stack string, target state.Outcome) volumes.Operation {
	rel, _ := v.Releases.Get(target.Release)
	for _, e := range volumes.SortedOperations(v, volumes.RollbackPoints, stack+"/") {
		point := e.Value
		if !point.Gate.Started.After(target.Started) || point.Gate.Release == target.Release {
			continue
		}
		for _, service := range rel.Value.Names() {
			spec := v.ServiceSpec(rel.Value.Services[service])
			if images, ran := point.Images[service]; ran && !spec.Job() && images != coverage.ImagesOf(spec) {
				return volumes.Operation{}
			}
		}
		return point
	}
	return volumes.Operation{}
}
