package api

import (
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Rules of the problems and findings in the plan of a policy.
const (
	RulePolicyError  = "policy/error"
	RulePolicyTest   = "policy.test-failed"
	RulePolicyLimits = "policy.limits"
)

// ReasonPolicyLoosened is the reason ID of the event for a policy that allows more than the one before it.
const ReasonPolicyLoosened = "policy.loosened"

// GetPolicy describes the policy that is in force.
var GetPolicy = newEndpoint[struct{}, PolicyInfo]("GET /v1/policy", RoleViewer, stackScope,
	"List the rules and exemptions that are in force")

// MetricExemptionExpiry is the metric of exemptions.
var MetricExemptionExpiry = newGauge("gitopsd_policy_exemption_expiry_timestamp_seconds",
	"Unix time at which the first exemption that a stack needs ends.", "stack")

// PolicyInfo is the policy that is in force.
type PolicyInfo struct {
	model.Overview
	Source   string            `json:"source,omitempty"` // empty for a directory or the default policy
	Revision manifest.Revision `json:"revision,omitzero"`
	// Directory is where the leader, whose ID is Node, reads the policy if there is no Source.
	Directory string `json:"directory,omitempty"`
	Node      string `json:"node,omitempty"`
}

// VisiblePolicy removes what a policy says about the stacks outside the caller's scope.
func (r Reader) VisiblePolicy(info PolicyInfo) PolicyInfo {
	if len(r.caller.Stacks) == 0 {
		return info
	}
	info.Lifts, info.Directory, info.Node = "", "", ""
	info.Exemptions = without(info.Exemptions, func(x model.Exemption) bool {
		isForOther := x.Source != "" && r.caller.hasSources() && !r.caller.ownsSource(x.Source)
		return isForOther || !r.caller.sees(x.Stack) && !r.caller.ownsSource(x.Source)
	})
	return info
}
