package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/forecast"
	"github.com/gitopsd/gitopsd/reconcile/images"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has what the policy gate and plans need to know about a state.

// Starts returns the steps that an operation causes in a stack, and whether the applied release begins to roll out.
func Starts(before, after *state.View, stack string) (steps []Step, deploys bool) {
	return forecast.Starts(before, after, stack)
}

// ImageChoice is the image of a container whose default user matters to policy.
type ImageChoice = images.Choice

// ChooseImages returns the digests with which the containers of a stack would start.
func ChooseImages(v *state.View, stack *manifest.Stack) []ImageChoice { return images.Choose(v, stack) }

// ImageChange compares the next image of a container with the one that it runs.
type ImageChange = plan.ImageChange

// NextDigest returns the digest that a container of a new spec would get, or "" if its tag would be resolved.
func NextDigest(v *state.View, stack string, spec *manifest.Service, c *manifest.Container) string {
	return images.OwnDigest(v, stack, spec, manifest.Hash(spec), c)
}
