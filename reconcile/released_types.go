package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/lease"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
)

// Now is the time of a decision.
type Now = plan.Now

// Action is the kind of a plan step.
type Action = plan.Action

// Cause is the origin of a step.
type Cause = plan.Cause

// Step is one line of a plan.
type Step = plan.Step

// Placement is a task of a service with its node.
type Placement = plan.Placement

// Plan is what has to change, and why.
type Plan = plan.Plan

// Presence is a node's liveness according to gossip.
type Presence = nodes.Presence

// Sighting is the leader's liveness observation of one node, itself included.
type Sighting = nodes.Sighting

// LeaseWatch is the leader's memory of when each node began to need leases.
type LeaseWatch = lease.Watch
