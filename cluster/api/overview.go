package api

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// Routes that summarize the cluster.
var (
	GetIdentity = newEndpoint[struct{}, Identity]("GET /v1/whoami", RoleViewer, stackScope,
		"Get the caller's name, role and permitted operations")
	GetOverview = newEndpoint[struct{}, Overview]("GET /v1/overview", RoleViewer, stackScope,
		"Get the status of all stacks without their services and tasks")
	ListJobs = newEndpoint[StackQuery, []status.ServiceStatus]("GET /v1/jobs", RoleViewer, stackScope,
		"List jobs with their runs")
	GetExplanation = newEndpoint[ExplainQuery, explain.Entry]("GET /v1/explain", RoleViewer, stackScope,
		"Explain a reason ID")
)

// DashboardRoutes returns the read-only routes that dashboards need in addition to the built-in ones.
func DashboardRoutes(clusterName string) []Route {
	return []Route{
		GetIdentity.Handle(func(_ context.Context, r Reader, _ struct{}) (Identity, error) {
			return identityOf(r.caller, clusterName), nil
		}),
		GetOverview.Handle(overviewOf),
		ListJobs.Handle(jobsOf),
		ListSites.Handle(sitesOf),
		ListIncidents.Handle(incidentsOf),
		ListRunnableJobs.Handle(runnableJobsOf),
		GetServiceConfig.Handle(serviceConfigOf),
		GetExplanation.Handle(explanationOf),
		GetStackDetail.Handle(stackDetailOf),
		PlanDrain.Handle(planDrain),
	}
}

// Identity describes the caller and the node that answers.
type Identity struct {
	Name       string          `json:"name"`
	Role       Role            `json:"role"`
	Stacks     []string        `json:"stacks,omitempty"` // empty means all
	Operations []OperationKind `json:"operations"`       // that the role and scope permit
	Cluster    string          `json:"cluster,omitempty"`
}

func identityOf(c Caller, cluster string) Identity {
	kinds := OperationKinds()
	for _, a := range actions {
		if a.payload != nil {
			kinds = append(kinds, a.kind)
		}
	}
	kinds = slices.DeleteFunc(kinds, func(k OperationKind) bool {
		a, _ := k.definition()
		return c.authorize(string(k), a.least, a.scoped) != nil
	})
	return Identity{Name: c.Name, Role: c.Role, Stacks: c.Stacks, Operations: kinds, Cluster: cluster}
}

// Overview is a [Status] whose size does not depend on the number of services and tasks.
type Overview struct {
	Stacks     []StackSummary `json:"stacks"`
	Sources    []SourceStatus `json:"sources"`
	Concerns   []Concern      `json:"concerns"`
	Causes     []Concern      `json:"causes,omitempty"` // see [Causes]
	NoQuorum   bool           `json:"noQuorum"`
	Conditions []state.Reason `json:"conditions,omitempty"`
	Notices    []state.Reason `json:"notices,omitempty"`
}

// StackSummary is one row of an [Overview].
type StackSummary struct {
	Name         string         `json:"name"`
	Source       string         `json:"source"`
	Node         string         `json:"node,omitempty"` // for which it is listed
	Sync         status.Sync    `json:"sync"`
	Health       status.Health  `json:"health"`
	Display      state.Display  `json:"display"`
	Outcome      state.Outcome  `json:"outcome"`
	Reasons      []state.Reason `json:"reasons,omitempty"`
	ReadyTasks   int            `json:"readyTasks"` // jobs are not counted
	DesiredTasks int            `json:"desiredTasks"`
	Label        string         `json:"label,omitempty"` // see [LabelOf]
}

func overviewOf(_ context.Context, r Reader, _ struct{}) (Overview, error) {
	status, err := r.Status("")
	o := Overview{
		Stacks: make([]StackSummary, len(status.Stacks)), Sources: status.Sources,
		Concerns: status.Concerns, NoQuorum: status.NoQuorum, Conditions: status.Conditions, Notices: status.Notices,
		Causes: Causes(status.Concerns),
	}
	for i, s := range status.Stacks {
		row := StackSummary{
			Name: s.Name, Source: s.Source, Sync: s.Sync, Health: s.Health, Outcome: s.Outcome, Reasons: s.Reasons,
			Node: s.Node, Label: LabelOf(&s), Display: s.Display,
		}
		for _, svc := range s.Services {
			if !verdict.IsJob(&svc) {
				row.ReadyTasks += svc.Ready
				row.DesiredTasks += svc.Desired
			}
		}
		o.Stacks[i] = row
	}
	return o, err
}

func jobsOf(_ context.Context, r Reader, q StackQuery) ([]status.ServiceStatus, error) {
	st, err := r.Status(q.Stack)
	jobs := []status.ServiceStatus{}
	for _, stack := range st.Stacks {
		for _, svc := range stack.Services {
			if verdict.IsJob(&svc) {
				jobs = append(jobs, svc)
			}
		}
	}
	return jobs, err
}

// ExplainQuery selects a reason.
type ExplainQuery struct {
	Reason string `json:"reason"`
}

func explanationOf(_ context.Context, _ Reader, q ExplainQuery) (explain.Entry, error) {
	entry, ok := explain.Of(q.Reason)
	if !ok {
		return entry, newError(NotFound, "no explanation for this ID; for a policy rule, run `gitopsctl explain`")
	}
	return entry, nil
}
