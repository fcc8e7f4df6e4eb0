package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has the questions that a dry run answers. Packages forecast and operate cannot import this one, so they get
// the dry run as a function.

// Preview returns what a revision would change, by running Accept and Decide on a fork of the state.
func Preview(v *state.View, in accept.Intake, now plan.Now) (plan.Plan, error) {
	return forecast.Preview(v, in, now, simulate)
}

// Forecast is [Preview] for users: it adds the waits of each stack, and warnings about downtime.
func Forecast(v *state.View, in accept.Intake, now plan.Now) (plan.Plan, error) {
	return forecast.ForUsers(v, in, now, simulate)
}

// DrainImpact describes the services that draining a node stops, and the ports that the node stops serving.
func DrainImpact(v *state.View, node string, now plan.Now) []string {
	return forecast.DrainImpact(v, node, now, simulate)
}

// CheckRestart returns why running tasks could not start again after a hold and the changes, or "".
func CheckRestart(v *state.View, tasks []state.Task, changes state.Item, now plan.Now) string {
	return forecast.CheckRestart(v, tasks, changes, now, simulate)
}

// ChooseVolume returns the changes that make a copy the real one, and a message for the user.
func ChooseVolume(v *state.View, id string, now plan.Now) (state.Item, string, error) {
	return operate.ChooseVolume(v, id, now, simulate)
}
