// Package deploy has the way from a commit to a checked release: admission, builds, plans, pull requests, the checks of
// a rollout, and the commands for sources and stacks.
package deploy
