package accept_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Whatever one commit does to a volume's stack and to another user of it, the data is deleted only after the plan has
// listed it and the prune budget has asked.
func TestDeletionOfASharedVolumeIsAnnounced(t *testing.T) {
	const (
		common = "settings prune-volumes=on budget=100\nidle\n  web web:1\n"
		owner  = "main\n  web web:1\n  db db:1 volume=data\n"
	)
	ownerChanges := []string{owner, "main\n  web web:1\n", ""}
	for _, name := range []string{"early", "other"} { // stacks are decided in the order of their names
		for _, declaration := range []string{" volume=data@main_data", " external=data@main_data"} {
			user := name + declaration + "\n  web web:1\n  view view:1 volume=data\n"
			withoutService := name + "\n  web web:1\n"
			withoutMount := withoutService + "  view view:1\n"
			for _, before := range []string{"", withoutService, user} {
				for _, after := range []string{"", withoutService, withoutMount, user} {
					for _, ownerAfter := range ownerChanges {
						next := common + ownerAfter + after
						got := pruneOutcomeOf(t, common+owner+before, next)
						isUsed := ownerAfter == owner || after == user
						isSilent := got.isDeleted && (!got.isPlanned || !got.isCounted)
						if isSilent || isUsed && got != (pruneOutcome{}) {
							t.Errorf("%+v after the other stack was %q, with the revision\n%s", got, before, next)
						}
					}
				}
			}
		}
	}
}

type pruneOutcome struct{ isPlanned, isCounted, isDeleted bool }

// pruneOutcomeOf deploys one revision, then plans, approves and deploys the next.
func pruneOutcomeOf(t *testing.T, first, next string) (out pruneOutcome) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", first)
	in := w.ReadRevision("apps", next)
	steps, err := decide.Preview(w.View(), in, w.Time())
	if err != nil {
		t.Fatal(err)
	}
	out.isPlanned = slices.ContainsFunc(steps.Steps, func(s plan.Step) bool { return s.Volume == "main_data" })
	out.isCounted = slices.ContainsFunc(steps.Steps, func(s plan.Step) bool {
		return s.Reason.ID == catalog.PruneBudget && strings.Contains(s.Reason.Message, "main_data")
	})
	source := w.View().Sources.Ref("apps").Value
	source.Approved = in.Bundle.Revision.Commit
	w.Put(state.Set("apps", source))
	w.Accept(in)
	w.Settle(false)
	out.isDeleted = w.View().Volumes.Ref("n1/volume/main_data") == nil
	return out
}
