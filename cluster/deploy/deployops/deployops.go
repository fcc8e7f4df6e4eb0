// Package deployops implements the commands that decide what is deployed: those of sources, stacks, rollouts and
// rollbacks. It also has the gate where policy evaluates every operation, [Commands.PassGate].
package deployops

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

// Commands holds the parts of a node that the commands and the gate use.
type Commands struct {
	feature.Host
	Sources  admission.Sources
	Reviewer *admission.Reviewer
	// Pipeline returns the pipeline of a term.
	Pipeline func(control.Leader) *admission.Pipeline
	// OwnPolicy reports that the node has custom rules, which rules out adding a policy source.
	OwnPolicy bool
	// PolicyDir has the policy that applies without a policy source.
	PolicyDir string
}

// Feature returns the commands, the checks of the gate, and the reports on polls and policy.
func (c *Commands) Feature() feature.Feature {
	return feature.Feature{
		Operations: []feature.Operation{
			feature.Once(api.OpSync, c.syncSources),
			feature.Once(api.OpSourceAdd, c.addSource),
			feature.Once(api.SetSource.Kind, c.setSource),
			feature.InLoop(api.OpSourceRemove, c.removeSource),
			feature.InLoop(api.OpApprove, c.approveRevision),

			feature.InLoop(api.OpSuspend, c.setTracking),
			feature.InLoop(api.OpResume, c.setTracking),
			feature.InLoop(api.OpUnpin, c.setTracking),
			feature.Once(api.OpRollback, c.rollBack),
			feature.Once(api.OpRestart, c.restart),
			feature.Once(api.OpRefresh, c.refreshImages),
			feature.InLoop(api.OpJobRun, c.runJob),

			feature.InLoop(api.OpPromote, c.controlRollout),
			feature.InLoop(api.OpPause, c.controlRollout),
			feature.InLoop(api.OpAbort, c.controlRollout),
			feature.InLoop(api.OpRetry, c.retry),

			feature.On(api.RecordRefusal, recordRefusal),
		},
		Checks: append(c.laterStarts(), c.refreshWritesFor),
		Routes: []api.Route{
			api.GetPolicy.Handle(c.describePolicy), api.CheckHostPaths.Handle(c.checkHostPaths), api.ListPolls.Handle(c.listPolls),
			api.PlanRollback.Handle(c.serveRollbackPlan),
		},
		Notices: c.Reviewer.Notices,
		Metrics: c.Reviewer.Metrics,
	}
}
