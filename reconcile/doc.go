// Package reconcile plans the changes that make the cluster match Git.
//
// [Accept] decides which stacks follow a reviewed revision. [Decide] compares the accepted releases
// with the existing tasks, using package rollout for pacing and package schedule for placement.
// [Observe] turns gossip observations into node records. [Preview] runs Accept and Decide as a dry
// run, and [StatusOf] derives a stack's status.
//
// A [Plan] is data: steps for users and items for the Raft log. The leader proposes the items and
// decides again when the log advances or a wake time arrives. It keeps an [Index] between
// decisions, so that their cost depends on what changed.
//
// Everything is a pure function of a View and a time. There are no clocks, goroutines or logging.
package reconcile
