// Package writeback proposes image updates and promotions by writing to Git.
//
// It never changes what runs. Each change is one commit on top of the accepted revision, pushed to the
// source's branch or to a new branch with a pull request. Branch names are derived from the change, so
// repeating a step after a failure or a leader change duplicates nothing.
package writeback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	tickInterval   = time.Second // while any rule exists
	retryInterval  = time.Minute
	signatureRetry = 5 * time.Minute // CI often signs an image shortly after pushing it
	ruleTimeout    = 5 * time.Minute
	keepVersions   = 100 // proposed and rolled-back versions of one rule
)

// Errors of [Repositories.Push].
var (
	ErrUnchanged   = errors.New("the files already have these images")
	ErrBranchMoved = errors.New("the branch has other commits")
)

// Change is a commit that sets images in a stack or in one file.
type Change struct {
	Source, Parent, Branch string
	Subject, Body          string
	Stack, File            string
	Images                 map[string]string // by service, or by STACK/SERVICE if Stack is empty
}

// Repositories reads rules from sources and writes to them. It is safe for concurrent use.
type Repositories interface {
	// Rules returns the rules of the revision that this node loaded last.
	Rules(source string) (commit string, rules manifest.Automation)
	// Loaded returns a channel that is closed when the next revision has been loaded.
	Loaded() <-chan struct{}
	Push(context.Context, Change) error
	Forge(source string) (forge.Client, error)
}

// Registry queries image registries.
type Registry interface {
	Tags(ctx context.Context, image string) ([]string, error)
	Resolve(ctx context.Context, image, platform string) (digest string, err error)
}

// record is the replicated state of one rule. Its name starts with "SOURCE/".
type record struct {
	Stack       string   `json:"stack"`
	Error       string   `json:"error,omitempty"`
	Proposed    []string `json:"proposed,omitempty"`
	PullRequest int      `json:"pullRequest,omitempty"` // the latest one
	// Obsolete is the log time since which that pull request has not been needed.
	Obsolete time.Time `json:"obsolete,omitzero"`

	Candidates map[string]candidate `json:"candidates,omitempty"` // by tag
	RolledBack []string             `json:"rolledBack,omitempty"`
	Available  string               `json:"available,omitempty"` // in mode notify, or for the rule's group
	Current    string               `json:"current,omitempty"`   // the image that Available would replace
	Unsigned   string               `json:"unsigned,omitempty"`  // why a newer image is passed over
	IsRunning  bool                 `json:"running,omitempty"`   // Available has the digest that runs
	// Unreachable names the registry, if Error is that it does not answer.
	Unreachable string `json:"unreachable,omitempty"`

	Ran       time.Time `json:"ran,omitzero"`        // wall time of a group's latest scheduled run
	Automerge string    `json:"automerge,omitempty"` // the head of PullRequest, while it waits to be merged
	Parent    string    `json:"parent,omitempty"`    // of that head

	Healthy      string    `json:"healthy,omitempty"`     // hash of the healthy release and its digests
	HealthySince time.Time `json:"healthySince,omitzero"` // log time
}

const (
	updates    state.Records[record] = "image-update"
	promotions state.Records[record] = "promotion"
)

func init() { state.Declare(updates, promotions) }

// New returns the feature. Promotions have their own controller, so that a slow registry does not
// interrupt their health checks. They also wait for problems that only other features of the host know.
func New(host feature.Host, repos Repositories, registry Registry) feature.Feature {
	loop := func(records state.Records[record]) control.Controller {
		return control.OnLeader(string(records), func(ctx context.Context, leader control.Leader) error {
			c := &controller{State: leader, backend: host.Backend, repos: repos, registry: registry, records: records}
			c.worker = host.Worker
			return c.run(ctx)
		})
	}
	return feature.Feature{Controllers: []control.Controller{loop(updates), loop(promotions)}, Notices: notices}
}

func notices(v *state.View) (out []api.Notice) {
	add := func(stack, id string, severity api.Severity, message string) {
		out = append(out, api.Notice{Stack: stack, Severity: severity, Reason: state.Reason{ID: id, Message: message}})
	}
	waiting := map[string][]record{} // by registry
	for _, records := range []state.Records[record]{updates, promotions} {
		for name, e := range records.All(v) {
			_, name, _ = strings.Cut(name, "/")
			if r := e.Value; r.Error != "" && r.Unreachable != "" {
				waiting[r.Unreachable] = append(waiting[r.Unreachable], r)
			} else if r.Error != "" {
				add(r.Stack, catalog.WritebackFailed, api.SeverityWarning, fmt.Sprintf("%s %s failed: %s", records, name, r.Error))
			}
			for _, news := range e.Value.news(name) {
				add(e.Value.Stack, catalog.ImageAvailable, api.SeverityInfo, news)
			}
		}
	}
	for _, host := range state.Keys(waiting) {
		first := waiting[host][0] // its stack stands for all
		add(first.Stack, catalog.ImageRegistry, api.SeverityWarning,
			fmt.Sprintf("%s cannot be asked for the updates of %s: %s", host, state.Count(len(waiting[host]), "service"), first.Error))
		out[len(out)-1].Occurrence = host
	}
	return out
}

// news describes the newer images that a rule has found for a service.
func (r *record) news(service string) (all []string) {
	if r.Unsigned != "" {
		all = append(all, fmt.Sprintf("an update of %s waits: %s", service, r.Unsigned))
	}
	if r.Available != "" && !r.IsRunning {
		all = append(all, fmt.Sprintf("%s can be updated to %s", service, r.Available))
	}
	return all
}

// controller runs the rules of one kind.
type controller struct {
	control.State
	backend  api.Backend    // may be nil
	worker   *worker.Worker // may be nil
	repos    Repositories
	registry Registry
	records  state.Records[record]
	jobs     map[string]*job // by record name
}

// job is the state of a rule during one term.
type job struct {
	record       //inplace:ok it is decoded for this job alone
	isDirty      bool
	due          time.Time
	rule         manifest.ImageUpdate // as last checked
	stackVersion uint64               // as last searched for rollbacks
	lostRaceAt   string               // the parent of a push that another commit overtook
	refusal      *taskrun.Refusal     // of a newer image that the last check passed over
	head         string               // of the pull request that was opened last
	mergedOnto   string               // the parent of the pull request that it merged last
	behind       string               // the head that the forge refused, because it is not up to date
	members      string               // identifies the updates of a group, as last handled
	events       []state.Change       // to be written with the record
}

func (c *controller) run(ctx context.Context) error {
	work := periodic.Work{Name: "image-updates", Log: c, Event: c.repos.Loaded}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
		hasRules, err := c.pass(ctx, v)
		if hasRules {
			interval = tickInterval
		}
		return interval, err
	})
}

// pass advances every rule, and reports whether there are any rules or records.
func (c *controller) pass(ctx context.Context, v *state.View) (hasRules bool, err error) {
	current, active := map[string]bool{}, map[string]bool{}
	for source, e := range v.Sources.All() {
		commit, rules := c.repos.Rules(source)
		hasRules = hasRules || len(rules.ImageUpdates)+len(rules.Promotions) > 0
		isTip := commit == e.Value.Accepted.Commit && e.Value.Checks.Reason.ID == ""
		if commit == "" || !isTip {
			continue
		}
		current[source] = true
		steps := c.steps(e.Value, rules)
		for name := range steps { // a step reads the other jobs
			c.loadJob(source + "/" + name)
		}
		for name, advance := range steps {
			active[source+"/"+name] = true
			advanceErr := c.advance(ctx, source+"/"+name, advance)
			err = cmp.Or(err, advanceErr)
		}
	}
	for key, e := range v.Records.Below(c.records.Key("")) {
		name := strings.TrimPrefix(key, c.records.Key(""))
		source, _, _ := strings.Cut(name, "/")
		hasRules = true
		isOrphaned := current[source] && !active[name]
		if stored, _ := c.records.Get(v, name); isOrphaned && stored.Value.proposesForRemovedStack(v) {
			c.loadJob(name)
			abandonErr := c.advance(ctx, name, func(ctx context.Context, j *job) { c.abandon(ctx, j, source) })
			err = cmp.Or(err, abandonErr)
		} else if isOrphaned || !v.Sources.Has(source) {
			delete(c.jobs, name)
			deleteErr := c.propose(ctx, c.records.Delete(name, e.Version))
			err = cmp.Or(err, deleteErr)
		}
	}
	return hasRules, err
}

type step func(context.Context, *job)

func (c *controller) steps(src state.Source, rules manifest.Automation) map[string]step {
	steps := map[string]step{}
	if c.records == updates {
		for _, rule := range rules.ImageUpdates {
			steps[rule.Stack+"/"+rule.Service] = func(ctx context.Context, j *job) { c.updateImage(ctx, j, src, rule) }
		}
		c.addGroupSteps(steps, src, rules.ImageUpdates)
		return steps
	}
	for _, rule := range rules.Promotions {
		steps[rule.From+" to "+rule.To+rule.File] = func(ctx context.Context, j *job) { c.promote(ctx, j, src, rule) }
	}
	return steps
}

// loadJob creates a rule's job from its record, unless it exists.
func (c *controller) loadJob(name string) {
	if c.jobs == nil {
		c.jobs = map[string]*job{}
	}
	if c.jobs[name] == nil {
		e, _ := c.records.Get(c.View(), name)
		c.jobs[name] = &job{record: e.Value}
	}
}

// advance runs one step of a rule and replicates its record if that changed.
func (c *controller) advance(ctx context.Context, name string, advance step) error {
	j := c.jobs[name]
	limited, cancel := context.WithTimeout(ctx, ruleTimeout)
	defer cancel()
	if advance(limited, j); !j.isDirty || ctx.Err() != nil {
		return nil
	}
	j.isDirty = false
	if e, _ := c.records.Get(c.View(), name); manifest.Hash(e.Value) == manifest.Hash(j.record) {
		return nil
	}
	changes := slices.Concat(j.events, []state.Change{c.records.Set(name, j.record)})
	j.events = nil
	return c.propose(ctx, changes...)
}

func (c *controller) propose(ctx context.Context, changes ...state.Change) error {
	_, err := c.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{changes}})
	return err
}

// finish records the result of an attempt.
func (j *job) finish(stack string, err error) {
	j.Stack, j.Error, j.isDirty = stack, "", true
	if err != nil {
		j.Error = fmt.Sprintf("%.1000s", err)
	}
}

func remember(versions []string, version string) []string {
	if slices.Contains(versions, version) {
		return versions
	}
	return append(versions[max(0, len(versions)+1-keepVersions):], version)
}
