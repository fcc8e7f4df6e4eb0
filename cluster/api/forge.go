package api

import (
	"encoding/json"
	"fmt"
	"io"
	"reflect"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ForgeSpec configures pull request reviews and commits by the agent for a source. It is sealed
// together with the source's credentials.
type ForgeSpec struct {
	Kind   string `json:"kind,omitempty"`   // github, gitlab, gitea or forgejo; empty disables reviews
	API    string `json:"api,omitempty"`    // root of the REST API; derived from the source's URL by default
	Token  string `json:"token,omitempty"`  // the source's token by default
	AppID  string `json:"appId,omitempty"`  // of a GitHub App, instead of a token
	AppKey string `json:"appKey,omitempty"` // its private key in PEM form

	Previews PreviewSpec `json:"previews,omitzero"`

	Author     string `json:"author,omitempty"`     // of commits, as "Name <address>"
	SigningKey string `json:"signingKey,omitempty"` // SSH private key that signs them
}

// Format implements [fmt.Formatter] without showing credentials.
func (s ForgeSpec) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "forge "+s.Kind) }

// Encode returns the settings as JSON, or "" for nil.
func (s *ForgeSpec) Encode() string {
	if s == nil {
		return ""
	}
	data, _ := json.Marshal(s) // plain data
	return string(data)
}

// PreviewSpec configures preview stacks.
type PreviewSpec struct {
	Max    int               `json:"max,omitempty"`    // pull requests with a preview; 0 disables previews
	TTL    manifest.Duration `json:"ttl,omitempty"`    // lifetime after the last push
	Domain string            `json:"domain,omitempty"` // routes get host names below it
	Quota  manifest.Quota    `json:"quota,omitzero"`   // for all stacks of one pull request
}

// PreviewSource returns the name of the source that owns the preview stacks of a pull request. Users
// cannot create a source with such a name.
func PreviewSource(source string, number int) string { return fmt.Sprintf("%s#%d", source, number) }

// IsPreviewSource reports whether a name is one of [PreviewSource].
func IsPreviewSource(name string) bool {
	_, isPreview := state.ParentSource(name)
	return isPreview
}

// PullRequest is an open or recently merged pull request.
type PullRequest struct {
	Source        string   `json:"source"`
	Number        int      `json:"number"`
	Title         string   `json:"title"`
	URL           string   `json:"url"`
	Author        string   `json:"author"`
	State         string   `json:"state"` // open or merged
	Head          string   `json:"head"`
	MergeCommit   string   `json:"mergeCommit,omitempty"`
	Check         string   `json:"check"` // pending, success or failure
	Summary       string   `json:"summary"`
	Stacks        []string `json:"stacks,omitempty"` // that it changes
	PreviewStacks []string `json:"previewStacks,omitempty"`
	PreviewURLs   []string `json:"previewURLs,omitempty"`
}

// ListPullRequests lists the pull requests that change a visible stack, newest first.
var ListPullRequests = newEndpoint[StackQuery, []PullRequest](
	"GET /v1/pull-requests", RoleViewer, stackScope, "List open and recently merged pull requests")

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

// ProgressOf returns how far a stack is with the newest revision of its source.
func ProgressOf(v *state.View, stack string) Progress {
	return verdict.CurrentProgress(v, stackStatus(v, stack))
}

// MaskSecrets hides secret values in a plan that comes from a [Planner] directly, as the server does.
func (p Preview) MaskSecrets() { maskSteps(p.Steps) }

// StartsEmpty reports whether the note is about data that the plan creates, and not about data that it leaves behind.
func (d DataNote) StartsEmpty() bool {
	return accept.DataNote{Message: d.Message, Effect: d.Effect}.StartsEmpty()
}
