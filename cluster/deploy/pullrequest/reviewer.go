package pullrequest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	defaultInterval = 30 * time.Second
	// settleTime batches the webhooks and state changes that follow a pass.
	settleTime = 100 * time.Millisecond
	// pullTimeout bounds the work on one pull request in one pass.
	pullTimeout = 5 * time.Minute
	// renewDenial is the age at which a denied plan is repeated. Its cause may be the time, or another source.
	renewDenial = time.Minute
	// renewUnknown is the same for a plan that could not check everything, such as an image that is missing.
	renewUnknown = 5 * time.Minute
	// renewAwaited is the same while CI may push the image of a pull request, for awaitImageFor after its last update.
	// The lookup is a HEAD request, which counts against no pull limit.
	renewAwaited  = 10 * time.Second
	awaitImageFor = time.Hour
	// toleratedIntervals is how many intervals an outage of the forge lasts before it is reported. It may only restart.
	toleratedIntervals = 3
	// keepMerged is the number of merged pull requests that a source remembers.
	keepMerged = 200
)

// reviewer handles the pull requests of one source, one at a time.
type reviewer struct {
	*manager
	source   string
	interval time.Duration
	previews api.PreviewSpec
	client   forge.Client
	// followsTags makes the default branch the base of pull requests. Their merges are deployed by a later tag.
	followsTags bool

	defaultBranch manifest.Revision // as of the last poll; only with followsTags
	self          string
	pulls         map[int]*pull // open, or merged without a final outcome
	closedAt      string        // the base commit when closed pull requests were last listed
	listClosed    bool          // list them once more, because a forge marks a merge after pushing it
	polls         int
	downSince     time.Time // of the forge

	round         round
	isInterrupted bool // the round continues after the next poll
}

// pull is a pull request with the results that are cached during one term.
type pull struct {
	record
	remote forge.PullRequest

	planKey       string      // the inputs of plan
	expires       time.Time   // when plan is repeated with the same inputs; zero if only they can change it
	plan          string      // Markdown
	dryRun        api.Preview // what plan shows
	planned       string      // the commit that plan and Stacks belong to
	plannedBase   string
	hasSettings   bool            // plan changes the settings of the source, or the policy
	pipeline      *forge.Pipeline // of Head; nil until it is looked up after a poll
	labelChecked  bool
	hasNewHead    bool // Head was pushed during this term, and has had no dry run
	reviewedAt    time.Time
	previewSynced string              // the commit that was admitted in this term
	contained     map[string]bool     // whether a commit contains the merge
	differing     map[string][]string // the stacks that a later commit renders differently from the merge
	published     string              // the text that the comment is known to have
}

func (p *pull) name() string { return api.PreviewSource(p.Source, p.Number) }

func (m *manager) newReviewer(src admission.Source, client forge.Client) *reviewer {
	r := &reviewer{
		manager: m, source: src.Name, client: client, pulls: map[int]*pull{},
		interval: cmp.Or(src.Interval.Std(), defaultInterval), followsTags: src.FollowsTags(),
	}
	if !r.followsTags {
		r.previews = forge.Settings(src).Previews
	}
	for _, e := range records.Below(m.leader.View(), src.Name+"#") {
		if !e.Value.Final {
			r.pulls[e.Value.Number] = &pull{record: e.Value}
		}
	}
	return r
}

func (r *reviewer) run(ctx context.Context) {
	for isWoken := false; ctx.Err() == nil; {
		v := r.leader.View()
		src, _ := v.Sources.Get(r.source)
		err := r.expirePreviews(ctx)
		isReady := (src.Value.Seen.Commit != "" || r.followsTags) && r.repos.IsReady(r.source)
		if isReady {
			pollErr := r.poll(ctx, v, isWoken)
			err = cmp.Or(err, pollErr)
			r.recordError(ctx, err)
		}
		isWoken = r.wait(ctx, v, isReady && err == nil)
	}
}

// base returns the tip of the branch whose pull requests are reviewed.
func (r *reviewer) base(v *state.View) manifest.Revision {
	if r.followsTags {
		return r.defaultBranch
	}
	src, _ := v.Sources.Get(r.source)
	return src.Value.Seen
}

// baseKey identifies the cluster state whose change may renew plans.
func (r *reviewer) baseKey(v *state.View) string {
	return r.inputsOf(v, func(string) bool { return true })
}

// inputsOf is baseKey for one plan. It leaves out the rollouts that go well, unless the plan depends on their stack.
func (r *reviewer) inputsOf(v *state.View, dependsOn func(stack string) bool) string {
	src, _ := v.Sources.Get(r.source)
	var key strings.Builder
	fmt.Fprint(&key, r.base(v).Commit, src.Value.Seen, src.Value.Accepted, admission.PolicyVersion(v),
		sealedvalues.ValuesVersion(v, r.source))
	for name, e := range v.Stacks.All() {
		if s := &e.Value; s.Source == r.source {
			isInAnyPlan := s.Removing || admission.IsShownInPlans(s.Outcome.Kind)
			isFrozen := s.Suspended != nil || s.Pinned != nil
			if isInAnyPlan || isFrozen || dependsOn(name) {
				fmt.Fprint(&key, name, s.Suspended != nil, s.Pinned != nil, s.Outcome.Release, s.Outcome.Kind)
			}
		} else if src.Value.Policy {
			fmt.Fprint(&key, name, s.Wanted.Release, s.Wanted.Decision)
		}
	}
	return key.String()
}

// wait returns when the next poll is due, and reports whether that is before the interval ends. With
// follow, it publishes the progress of previews and merges meanwhile.
func (r *reviewer) wait(ctx context.Context, polled *state.View, follow bool) (isWoken bool) {
	due, polledKey := time.After(r.interval), r.baseKey(polled)
	if r.isInterrupted {
		r.isInterrupted = false
		due = time.After(2 * settleTime) // a wakeup goes first
	}
	for seen := polled.Index; ; {
		if !ctxtime.Sleep(ctx, settleTime) {
			return false
		}
		select {
		case <-ctx.Done():
			return false
		case <-due:
			return false
		case <-r.repos.Wakeups(r.source):
			return true
		case <-r.leader.Changed(seen):
		}
		v := r.leader.View()
		if r.baseKey(v) != polledKey {
			return true
		}
		if follow && r.repos.IsReady(r.source) && control.TablesChanged(v, seen, "sources", "stacks", "services") {
			follow = r.reviewAll(ctx, v) == nil // the next poll retries and reports the error
		}
		seen = v.Index
	}
}

// tolerate records the result of a poll, and reports whether it is an outage that nobody needs to know of yet.
func (r *reviewer) tolerate(cause error, now time.Time) bool {
	const unreachable = 0
	if !forge.HasStatus(cause, unreachable, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout) {
		r.downSince = time.Time{}
		return false
	}
	r.downSince = cmp.Or(r.downSince, now)
	return now.Sub(r.downSince) < toleratedIntervals*min(r.interval, defaultInterval)
}

func (r *reviewer) recordError(ctx context.Context, cause error) {
	if r.tolerate(cause, time.Now()) {
		return
	}
	message := ""
	if cause != nil {
		message = fmt.Sprintf("%.1000s", cause)
	}
	e, ok := statuses.Get(r.leader.View(), r.source)
	if !ok || e.Value.Error == message || ctx.Err() != nil {
		return
	}
	e.Value.Error = message
	e.Value.IsNote = r.followsTags && forge.HasStatus(cause, http.StatusForbidden, http.StatusNotFound)
	if cause != nil {
		r.host.Logger.Warn("failed to review pull requests", "source", r.source, "err", cause)
	}
	_ = r.propose(ctx, statuses.Put(r.source, e.Version, e.Value)) // the next poll tries again
}

func (r *reviewer) poll(ctx context.Context, v *state.View, isWoken bool) error {
	if r.self == "" {
		self, err := r.client.Self(ctx)
		if err != nil {
			return err
		}
		r.self = self
	}
	if r.followsTags {
		tip, err := r.repos.DefaultBranch(ctx, r.source)
		if err != nil {
			return nil //nolint:nilerr // the source reports that it cannot be fetched
		}
		r.defaultBranch = tip
	}
	current, err := r.list(ctx, r.base(v).Commit)
	if err != nil {
		return err
	}
	for number, remote := range current {
		if remote.Base != r.base(v).Ref {
			remote.State = forge.Closed
		}
		if r.pulls[number] == nil && remote.State != forge.Closed {
			r.pulls[number] = &pull{record: record{PullRequest: api.PullRequest{Source: r.source, Number: number}}}
		}
		if p := r.pulls[number]; p != nil {
			p.observe(remote, isWoken)
		}
	}
	// Not every forge marks a pull request as updated when a comment is deleted, so check them in turn.
	if numbers := slices.Sorted(maps.Keys(r.pulls)); len(numbers) > 0 && !isWoken {
		r.polls++
		p := r.pulls[numbers[r.polls%len(numbers)]]
		p.published, p.labelChecked = "", false
	}
	return r.reviewAll(ctx, v)
}

// list returns the open pull requests, those that were open at the last poll, and unreported merges.
func (r *reviewer) list(ctx context.Context, base string) (map[int]forge.PullRequest, error) {
	open, err := r.client.ListOpen(ctx)
	if err != nil {
		return nil, err
	}
	current := map[int]forge.PullRequest{}
	for _, remote := range open {
		current[remote.Number] = remote
	}
	for number, p := range r.pulls {
		if _, isOpen := current[number]; isOpen || p.State != forge.Open {
			continue
		}
		// A deleted pull request has no base, and so counts as closed.
		if current[number], err = r.client.Get(ctx, number); err != nil && !forge.HasStatus(err, http.StatusNotFound) {
			return nil, err
		}
	}
	if r.closedAt == base && !r.listClosed {
		return current, nil
	}
	closed, err := r.client.ListClosed(ctx)
	if err != nil {
		return nil, err
	}
	r.closedAt, r.listClosed = base, r.closedAt != base
	status, _ := statuses.Get(r.leader.View(), r.source)
	for _, remote := range closed {
		e, _ := records.Get(r.leader.View(), api.PreviewSource(r.source, remote.Number))
		isRecent := !remote.MergedAt.Before(status.Value.Since) && time.Since(remote.MergedAt) < outcomeTimeout
		if remote.State == forge.Merged && isRecent && !e.Value.Final {
			current[remote.Number] = remote
		}
	}
	return current, nil
}

// observe takes over what the forge reports.
func (p *pull) observe(remote forge.PullRequest, isWoken bool) {
	isUpdated := !remote.Updated.Equal(p.remote.Updated) || !slices.Equal(remote.Labels, p.remote.Labels)
	if isUpdated {
		p.published = ""
	}
	mayImprove := p.Check == forge.Failure || p.Unknown != ""
	if isWoken && mayImprove && !p.expires.IsZero() {
		p.expires = time.Now()
	}
	p.labelChecked = p.labelChecked && !isUpdated && !isWoken
	p.remote, p.State, p.MergeCommit, p.pipeline = remote, remote.State, remote.MergeCommit, nil
	p.Title, p.URL, p.Author = fmt.Sprintf("%.200s", remote.Title), remote.URL, remote.Author.Name
	if p.State == forge.Merged && p.MergedAt.IsZero() {
		p.MergedAt = time.Now()
	}
}

func (r *reviewer) review(ctx context.Context, v *state.View, p *pull) error {
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	defer r.plans.update(p)
	switch p.State {
	case forge.Open:
		return r.reviewOpen(ctx, v, p)
	case forge.Merged:
		return r.reviewMerged(ctx, v, p)
	}
	if err := r.forgetPull(ctx, p.name()); err != nil {
		return err
	}
	delete(r.pulls, p.Number)
	if p.Preview == nil {
		return nil
	}
	return r.publishComment(ctx, p, "The preview was removed.")
}

// save replicates the record of a pull request if it changed.
func (r *reviewer) save(ctx context.Context, p *pull) error {
	if records.Has(r.leader.View(), p.name(), p.record) {
		return nil
	}
	return r.propose(ctx, records.Set(p.name(), p.record))
}

// trimMerged forgets the oldest merged pull requests.
func (r *reviewer) trimMerged(ctx context.Context) error {
	var merged []record
	for _, e := range records.Below(r.leader.View(), r.source+"#") {
		if e.Value.Final {
			merged = append(merged, e.Value)
		}
	}
	if len(merged) <= keepMerged {
		return nil
	}
	oldest := slices.MinFunc(merged, func(a, b record) int { return a.MergedAt.Compare(b.MergedAt) })
	status, _ := statuses.Get(r.leader.View(), r.source)
	status.Value.Since = oldest.MergedAt.Add(time.Second) // or it would be reported again
	if err := r.propose(ctx, statuses.Set(r.source, status.Value)); err != nil {
		return err
	}
	return r.forgetPull(ctx, api.PreviewSource(r.source, oldest.Number))
}
