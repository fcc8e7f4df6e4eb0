package api

import "reflect"

// GetPullRequestPlan returns the plan that the leader has published for an open pull request. It plans nothing.
var GetPullRequestPlan = newEndpoint[PullRequestQuery, PullRequestPlan](
	"GET /v1/pull-requests/plan", RoleViewer, stackScope, "Get what an open pull request changes in a stack")

// PullRequestQuery selects a pull request of a stack's source.
type PullRequestQuery struct {
	Stack  string `json:"stack"`
	Number string `json:"number"`
}

// PullRequestPlan is the part of a pull request's plan that is about one stack, or about its whole source.
type PullRequestPlan struct {
	Plan Preview `json:"plan"`
	Text string  `json:"text"` // as gitopsctl prints the plan, with ANSI colors
}

// PlanOfStack limits a plan to one stack, and to what the caller may see. The result can be formatted as text.
func (r Reader) PlanOfStack(p Preview, stack string) Preview {
	p = finish(r.caller, Caller{Stacks: []string{stack, sourceGrant + p.Source}}.visiblePreview(p))
	if names := r.server.namesFor(r.caller); names != nil {
		filterValue(reflect.ValueOf(&p).Elem(), "", names)
	}
	return p
}
