// Package pullrequest reviews deployments in pull requests.
//
// The leader runs one reviewer for each source that has a forge. It polls the open pull requests, plans
// their merge, runs previews, and reports the outcome of a merge. Trust decisions and previews are
// replicated; comments are found again by a marker, so a new leader duplicates nothing. No deployment
// waits for a reviewer.
//
// Each preview is a source of its own, named SOURCE#N.
package pullrequest

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const actor = "forge"

// Repositories reads the commits of sources. It is safe for concurrent use.
type Repositories interface {
	// Wakeups receives a value after a webhook or a sync of the source. It buffers one.
	Wakeups(source string) <-chan struct{}
	// TakeTrigger reports whether admission has asked to load a preview source again since the last call.
	TakeTrigger(source string) bool
	// IsReady reports whether this node has loaded the source, which the other methods need.
	IsReady(source string) bool
	// DefaultBranch returns the tip of the repository's default branch.
	DefaultBranch(ctx context.Context, source string) (manifest.Revision, error)
	// Merge renders head merged into base and names the stacks that differ from base. An empty base
	// is the parent of head. An error that only a new commit can fix is a [CommitError].
	Merge(ctx context.Context, source, base, head string, values *manifest.Values) (*manifest.Bundle, []string, error)
	// Contains reports whether a commit is tip or one of its recent ancestors.
	Contains(ctx context.Context, source, tip, commit string) (bool, error)
}

// CommitError explains why a commit cannot be planned. Its text may be published.
type CommitError string

func (e CommitError) Error() string { return string(e) }

// record is the replicated state of a pull request. Its name is that of the preview source.
type record struct {
	api.PullRequest
	Trusted    bool      `json:"trusted,omitempty"`    // Head may be planned
	LabelEvent int64     `json:"labelEvent,omitempty"` // label events up to this one predate Head
	Status     string    `json:"status,omitempty"`     // hash of the last commit status
	Preview    *Preview  `json:"preview,omitempty"`
	Expired    string    `json:"expired,omitempty"` // the commit whose preview expired
	MergedAt   time.Time `json:"mergedAt,omitzero"`
	// Accepted is the first accepted commit with the merge. A later leader may not fetch that far back.
	Accepted string `json:"accepted,omitempty"`
	Settings bool   `json:"settings,omitempty"` // the merge changes settings of the source
	Unknown  string `json:"unknown,omitempty"`  // the first thing that the plan could not check
	Final    bool   `json:"final,omitempty"`    // the outcome of the merge is published and cannot change
}

// sourceStatus is the replicated state of a reviewer.
type sourceStatus struct {
	Repository string    `json:"repository"`
	Since      time.Time `json:"since"` // earlier merges are not reported
	Error      string    `json:"error,omitempty"`
	IsNote     bool      `json:"note,omitempty"` // the source follows tags, and its token need not be able to write
}

const (
	records  state.Records[record]       = "pull-request"
	statuses state.Records[sourceStatus] = "forge"
)

func init() { state.Declare(records, statuses) }

// New returns the feature. The cluster name, which may be empty, appears in comments and statuses.
func New(host feature.Host, repos Repositories, cluster string) feature.Feature {
	plans := &sharedPlans{host: host}
	run := func(ctx context.Context, leader control.Leader) error {
		defer plans.byName.Clear()
		m := &manager{host: host, leader: leader, repos: repos, name: cluster, running: map[string]*runningReviewer{}}
		m.plans = plans
		return m.run(ctx)
	}
	list := func(_ context.Context, r api.Reader, q api.StackQuery) ([]api.PullRequest, error) {
		_, err := r.Stacks(q.Stack)
		return listVisible(host.View(), r.Sees, q.Stack), err
	}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("pull-requests", run)},
		Routes:      []api.Route{api.ListPullRequests.Handle(list), api.GetPullRequestPlan.Handle(plans.serve)},
		Notices:     notices,
	}
}

// CheckOf returns the state of this cluster's check on a commit of a pull request: [forge.Pending], [forge.Success] or
// [forge.Failure]. It is empty if the source's pull requests are not reviewed.
func CheckOf(v *state.View, source string, number int, head string) string {
	if _, isReviewed := statuses.Get(v, source); !isReviewed {
		return ""
	}
	if e, _ := records.Get(v, api.PreviewSource(source, number)); e.Value.Head == head {
		return e.Value.Check
	}
	return forge.Pending
}

// UnknownOf returns something that the plan of a pull request could not check, or "".
func UnknownOf(v *state.View, source string, number int) string {
	e, _ := records.Get(v, api.PreviewSource(source, number))
	return e.Value.Unknown
}

func notices(v *state.View) (out []api.Notice) {
	for source, e := range statuses.All(v) {
		if e.Value.Error != "" {
			message := "failed to review the pull requests of source " + source + ": " + e.Value.Error
			notice := api.Notice{Reason: state.Reason{ID: catalog.ForgeFailed, Message: message}}
			if e.Value.IsNote {
				notice.Severity = api.SeverityInfo
			}
			out = append(out, notice)
		}
	}
	return out
}

func listVisible(v *state.View, sees func(string) bool, stack string) []api.PullRequest {
	out := []api.PullRequest{}
	isHidden := func(name string) bool { return !sees(name) }
	seesAll := sees("#") // no scope can name such a stack
	for _, e := range records.All(v) {
		p := e.Value.PullRequest
		if slices.ContainsFunc(p.PreviewStacks, isHidden) {
			p.PreviewURLs = nil
		}
		if slices.ContainsFunc(p.Stacks, isHidden) {
			p.Summary = report.WithoutRisk(p.Summary)
		}
		p.Stacks = slices.DeleteFunc(slices.Clone(p.Stacks), isHidden)
		p.PreviewStacks = slices.DeleteFunc(slices.Clone(p.PreviewStacks), isHidden)
		visible := slices.Concat(p.Stacks, p.PreviewStacks)
		isVisible := seesAll || len(visible) > 0
		if isVisible && (stack == "" || slices.Contains(visible, stack)) {
			out = append(out, p)
		}
	}
	slices.SortStableFunc(out, func(a, b api.PullRequest) int { return cmp.Compare(b.Number, a.Number) })
	return out
}

// manager starts and stops the reviewers of one term.
type manager struct {
	host    feature.Host
	leader  control.Leader
	repos   Repositories
	plans   *sharedPlans
	name    string                      // of the cluster
	running map[string]*runningReviewer // by source
	locks   sync.Map                    // a mutex per repository, because its sources share comments
}

type runningReviewer struct {
	settings   string // hash
	repository string // empty for a source without a forge
	stop       func()
}

func (m *manager) run(ctx context.Context) error {
	defer func() {
		for _, r := range m.running {
			r.stop()
		}
	}()
	for seen := uint64(0); ; {
		v := m.leader.View()
		if control.TablesChanged(v, seen, "sources") {
			if err := m.update(ctx, v); err != nil {
				return err
			}
		}
		seen = v.Index
		select {
		case <-ctx.Done():
			return nil
		case <-m.leader.Changed(v.Index):
		}
	}
}

func settingsHash(v *state.View, name string) string {
	e, _ := v.Sources.Get(name)
	secret, _ := v.Secrets.Get(e.Value.Auth)
	s := e.Value
	return manifest.Hash([]any{s.URL, s.Branch, s.FollowsTags(), s.Path, s.Interval, s.PlainHTTP, secret.Value.Sealed})
}

func (m *manager) update(ctx context.Context, v *state.View) error {
	for name, r := range m.running {
		if r.settings != settingsHash(v, name) {
			r.stop()
			delete(m.running, name)
		}
	}
	var added []admission.Source
	for name, e := range v.Sources.All() {
		if e.Value.Auth == "" || m.running[name] != nil {
			continue
		}
		src, err := forge.OpenSource(m.host.Secrets, e.Value)
		if err != nil {
			return err
		}
		if settingsHash(m.leader.View(), name) != settingsHash(v, name) {
			return control.ErrConflict // the credentials may be for another URL
		}
		m.running[name] = &runningReviewer{settings: settingsHash(v, name), stop: func() {}}
		if root, repository, err := forge.Locate(src); err == nil {
			m.running[name].repository = strings.ToLower(root + "/" + repository)
			added = append(added, src)
		}
	}
	for name, e := range statuses.All(m.leader.View()) {
		if r := m.running[name]; r == nil || r.repository != e.Value.Repository {
			if err := m.forgetSource(ctx, name, e.Version); err != nil {
				return err
			}
		}
	}
	for _, src := range added {
		if err := m.start(ctx, src); err != nil {
			return err
		}
	}
	return nil
}

func (m *manager) start(ctx context.Context, src admission.Source) error {
	client, err := forge.New(src)
	if err != nil {
		return err
	}
	running := m.running[src.Name]
	if _, ok := statuses.Get(m.leader.View(), src.Name); !ok {
		status := sourceStatus{Repository: running.repository, Since: time.Now().Truncate(time.Second)}
		if err := m.propose(ctx, statuses.Set(src.Name, status)); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() { m.newReviewer(src, client).run(ctx) })
	running.stop = func() { cancel(); done.Wait() }
	return nil
}

// forgetSource removes the previews and records of a source that no longer has its forge.
func (m *manager) forgetSource(ctx context.Context, source string, version uint64) error {
	for name := range records.Below(m.leader.View(), source+"#") {
		if err := m.forgetPull(ctx, name); err != nil {
			return err
		}
	}
	return m.propose(ctx, statuses.Delete(source, version))
}

func (m *manager) forgetPull(ctx context.Context, name string) error {
	e, exists := records.Get(m.leader.View(), name)
	if err := m.removePreviewSource(ctx, name); err != nil || !exists {
		return err
	}
	return m.propose(ctx, records.Delete(name, e.Version))
}

func (m *manager) propose(ctx context.Context, changes ...state.Change) error {
	_, err := m.leader.Propose(ctx, state.Command{Actor: actor, Items: []state.Item{changes}})
	return err
}
