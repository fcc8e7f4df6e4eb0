// Package admission turns commits into accepted releases.
//
// A revision is fetched and rendered, hardened, and reviewed by policy. Its files are replicated
// and its secrets sealed, and accept.Revision then computes the state changes. Only the last steps
// run in the leader's decision loop, so a slow Git server or registry does not delay scheduling.
//
// Policy is evaluated at two gates: the revision gate checks what a stack would be, and the plan
// gate checks the actions that lead there. Later steps, such as healing, are never reviewed.
//
// A [Reviewer] lives as long as the node and holds the active policy. A [Pipeline] lives for one
// leader term and caches the latest revision of each source.
package admission

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reason IDs set by admission.
const (
	ReasonNewPolicy = "policy.changed"
)

// Config holds the dependencies of a [Reviewer].
type Config struct {
	ID         string
	Sources    Sources
	Blobs      *blob.Store
	Files      *transfer.Files
	Secrets    *sealedvalues.Store
	Images     runtime.Images
	PeerImages runtime.Peers  // nil on a standalone node
	Policy     *policy.Engine // applies while there is no policy source
	OwnPolicy  bool           // Policy is that of --policy, and not of the default directory
	Harden     policy.Defaults
	Initial    []Source // sources that the first leader adds
	Now        func() time.Time
	Logger     *slog.Logger
	// UndoNotes returns [api.Preview.Checkpoints]. It may be nil.
	UndoNotes func(context.Context, *manifest.Bundle, []plan.Step) []string
	// BackupWarnings names the data that a revision would no longer back up. It may be nil.
	BackupWarnings func(*state.View, *manifest.Bundle, []plan.Step) []manifest.Problem
	// AskNodes brings the records of what a source's tasks have written up to date. It may be nil.
	AskNodes func(ctx context.Context, source string)
	// LookAtDisks returns [accept.Intake.Mounts] for a revision. It may be nil.
	LookAtDisks func(context.Context, *manifest.Bundle, map[string]accept.Review) mountFindings
	// LookAtHosts returns [accept.Intake.LookAtHosts]. It may be nil.
	LookAtHosts func(context.Context) func(state.HostLook) state.HostLook
	// CheckSignature asks the gate that the tasks of this node pass. If it is nil, no image is verified.
	CheckSignature func(context.Context, policy.NodeRules, taskrun.GatedImage) *taskrun.Refusal
}

// Reviewer evaluates policy and previews revisions. It is safe for concurrent use.
type Reviewer struct {
	control.State
	cfg    Config
	engine atomic.Pointer[policy.Engine] // nil until the policy source has been loaded
	local  atomic.Pointer[policy.Engine] // applies while there is no policy source
	// localSince is when local was last replaced, in Unix seconds.
	localSince atomic.Int64
	latest     sync.Map // by source, the *revision that this node has admitted last in its term
	users      sync.Map // the default user of each image that was read in this term, as in [state.Stack.ImageUsers]
	described  describedImages
}

// NewReviewer returns the reviewer of a node.
func NewReviewer(s control.State, cfg Config) *Reviewer {
	rv := &Reviewer{State: s, cfg: cfg}
	rv.described.configs = map[string]runtime.ImageConfig{}
	rv.described.hubAsked = map[string]time.Time{}
	rv.local.Store(cfg.Policy)
	_, hasPolicySource := PolicySource(s.View())
	if !hasPolicySource && !slices.ContainsFunc(cfg.Initial, func(s Source) bool { return s.Policy }) {
		rv.UseLocalPolicy()
	}
	return rv
}

// UseLocalPolicy activates the node's own policy without reviewing any stack again.
func (rv *Reviewer) UseLocalPolicy() { rv.engine.Store(rv.LocalPolicy()) }

// LocalPolicy returns the node's own policy.
func (rv *Reviewer) LocalPolicy() *policy.Engine { return rv.local.Load() }

// Pipeline admits revisions during one term. The decision loop owns its fields.
type Pipeline struct {
	*Reviewer
	control.Leader
	revisions    map[string]*revision   // latest reviewed revision by source
	forgotten    map[string]int         // how often that of each source was dropped
	accepted     map[string]*acceptance // by source
	compared     map[string]bool        // the sources whose renderings were compared with their deployed stacks
	watched      []Source               // last argument of Sources.Follow
	watchedIndex uint64                 // index up to which source changes were applied to watched
	reviewedAt   time.Time              // last review of all stacks; zero before the first in this term
	reviewFailed bool                   // that review did not finish and must be repeated
	format       int                    // the log format at that review, which decides what is stored of a revision
	filesOf      *policy.Engine         // the policy that [policyFiles] has
	teamsOf      *policy.Engine         // the policy whose settings for sources are published
	grantsOf     *policy.Engine         // the policy that grants is from
	grants       map[string]policy.Grant
	teamsIndex   uint64 // index up to which retryTeamBlocks has seen changes

	appliedIndex uint64 // index up to which reviewChangedStacks has seen changes
	outages      outages
}

// NewPipeline returns the pipeline for a term. If the policy changed while this node was a
// follower, nothing is admitted until the current policy has been loaded.
func (rv *Reviewer) NewPipeline(leader control.Leader) *Pipeline {
	if s, ok := PolicySource(rv.View()); ok && rv.PolicyHash() != s.PolicyHash {
		rv.engine.Store(nil)
	}
	rv.latest.Clear()
	rv.users.Clear()
	return &Pipeline{
		Reviewer:  rv,
		Leader:    leader,
		revisions: map[string]*revision{},
		forgotten: map[string]int{},
		accepted:  map[string]*acceptance{},
		compared:  map[string]bool{},
	}
}

// Run is the controller that loads the policy and then admits new commits.
func (p *Pipeline) Run(ctx context.Context, _ control.Leader) error {
	if err := p.reloadPolicy(ctx); err != nil {
		return err
	}
	return p.cfg.Sources.Run(ctx, p.HandleTip)
}

// Tick applies source changes and renews expired verdicts. The decision loop calls it on each pass.
func (p *Pipeline) Tick(ctx context.Context) error {
	if err := p.updateWatches(); err != nil {
		return err
	}
	if err := p.publishPolicyFiles(ctx); err != nil {
		return err
	}
	if err := p.publishDockerGrants(ctx); err != nil {
		return err
	}
	if err := p.publishGrants(ctx); err != nil {
		return err
	}
	if err := p.publishTeams(ctx); err != nil {
		return err
	}
	if err := p.retryTeamBlocks(ctx); err != nil {
		return err
	}
	if err := p.publishNodeRules(ctx); err != nil {
		return err
	}
	if err := p.reviewChangedStacks(ctx); err != nil {
		return err
	}
	if hasNewFormat := !p.reviewedAt.IsZero() && p.format != p.View().Format; p.reviewFailed || hasNewFormat {
		return p.reviewAll(ctx)
	}
	if at := p.NextRenewal(); !at.IsZero() && !p.cfg.Now().Before(at) {
		return p.renewVerdicts(ctx)
	}
	return nil
}
