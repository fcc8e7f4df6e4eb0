package verdict

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file words the states in which a stack runs only a part of a commit.

// The labels of the states that an ending alone would misname. All output for people uses them.
const (
	LabelPartlyRolledBack  = "Partly rolled back"
	LabelAwaitingPromotion = "Awaiting promotion"
	LabelCanaryFailing     = "Canary failing"
	LabelInDocker          = "In Docker"
	LabelAwaitingImage     = "Waiting for image"
)

const headlinePartlyRolledBack = "was partly rolled back"

// LabelOf returns the label of a stack's latest deployment, or "" if its outcome says it all.
func LabelOf(s *status.StackStatus) (label string) {
	if s.AwaitsAdoption {
		return LabelInDocker
	}
	if awaitedImage(s) != "" {
		return LabelAwaitingImage
	}
	if len(s.StillNew) > 0 {
		return LabelPartlyRolledBack
	}
	for i := 0; i < len(s.Services) && s.Outcome.Kind == "" && label != LabelCanaryFailing; i++ {
		if own := LabelOfStep(s.Services[i].Reason); own != "" {
			label = own
		}
	}
	return label
}

// LabelOfOutcome is [LabelOf] for an entry of the history.
func LabelOfOutcome(o state.Outcome) string {
	if o.Kind == state.RolledBack && o.Working != "" {
		return LabelPartlyRolledBack
	}
	return ""
}

// LabelOfStep returns the label of a rollout that waits for an operator with this reason, or "".
func LabelOfStep(why state.Reason) string {
	switch {
	case why.ID == catalog.RolloutCanaryFailing:
		return LabelCanaryFailing
	case why.Is(catalog.ClassStep):
		return LabelAwaitingPromotion
	}
	return ""
}

// VersionsOf lists the commit that each changed service runs after a partial rollback. Otherwise it returns "".
func VersionsOf(s *status.StackStatus) string {
	var versions []string
	for i := 0; i < len(s.Services) && len(s.StillNew) > 0; i++ {
		if svc := &s.Services[i]; svc.Bad.Commit != "" || slices.Contains(s.StillNew, svc.Name) {
			versions = append(versions, svc.Name+" "+svc.Revision.Short())
		}
	}
	return state.ListSome(versions)
}

// describeLeftOut lists what a deployed stack does not run as Git has it.
func describeLeftOut(s *status.StackStatus) string {
	var parts []string
	for i := range s.Services {
		switch svc := &s.Services[i]; {
		case svc.Reason.ID == catalog.ReasonPrune:
		case svc.IsUndoneEarlier:
			parts = append(parts, "the rolled-back change of "+svc.Name)
		case svc.Reason.ID == catalog.ServiceStopped && (!IsJob(svc) || svc.Step != state.StepDone):
			parts = append(parts, "the stopped service "+svc.Name)
		}
	}
	for _, field := range s.Unapplied {
		parts = append(parts, field.Path)
	}
	return state.ListSome(parts)
}
