package state

import (
	"cmp"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Source is a Git repository that the cluster follows, by name.
type Source struct {
	Name     string            `json:"name"`
	URL      string            `json:"url"` // without credentials
	Branch   string            `json:"branch,omitempty"`
	Tag      string            `json:"tag,omitempty"`
	Path     string            `json:"path,omitempty"`
	Interval manifest.Duration `json:"interval"`
	Verify   string            `json:"verify,omitempty"`  // "", ssh or gpg
	Signers  string            `json:"signers,omitempty"` // allowed signers or an armored key ring: public
	Known    string            `json:"knownHosts,omitempty"`
	Auth     string            `json:"auth,omitempty"` // name of the Secret with the credentials
	Yes      bool              `json:"yes,omitempty"`  // the first revision needs no approval
	// Policy marks the source that holds policy instead of stacks. There is at most one.
	Policy     bool   `json:"policy,omitempty"`
	PolicyHash string `json:"policyHash,omitempty"` // hash of the accepted policy

	Seen     manifest.Revision `json:"seen,omitzero"`      // newest tip that was fetched and reviewed
	Accepted manifest.Revision `json:"accepted,omitzero"`  // newest one that the stacks follow
	Approved string            `json:"approved,omitempty"` // commit that a user approved
	// PruneVolumes is the accepted revision's default for deleting volumes on prune.
	PruneVolumes bool               `json:"pruneVolumes,omitempty"`
	Waiting      []Reason           `json:"waiting,omitempty"` // why Seen is not Accepted
	Trouble      *Reason            `json:"trouble,omitempty"` // the last fetch failed
	Removing     bool               `json:"removing,omitempty"`
	Problems     []manifest.Problem `json:"problems,omitempty"` // of the revision as a whole
	// Reading numbers the newest way of rendering files whose results were compared with the source's deployed stacks.
	Reading int `json:"reading,omitzero" since:"7"`
	// PlainHTTP allows fetches, pushes and requests to the forge without TLS.
	PlainHTTP bool `json:"plainHTTP,omitzero" since:"7"`
	// LostNames was written up to 0.6.0.
	LostNames []LostName `json:"lostNames,omitempty" since:"9"`
	// Omitted has the settings whose loss nobody has approved yet.
	Omitted OmittedSettings `json:"omitted,omitzero" since:"13"`
	// TagRange selects the highest tag in a range of semantic versions, instead of Branch or Tag.
	TagRange string `json:"tagRange,omitempty" since:"14"`
	// WaitFor names the checks that a commit must pass before it is seen, one on each line.
	WaitFor string    `json:"waitFor,omitempty" since:"14"`
	Checks  CheckWait `json:"checks,omitzero" since:"14"`
}

// CheckWait says why the tip of a source has not passed its checks. It is zero if nothing waits.
type CheckWait struct {
	Revision  manifest.Revision `json:"revision"`
	Reason    Reason            `json:"reason"`
	Since     time.Time         `json:"since"`             // wall time at which the reason got its ID
	IsProblem bool              `json:"problem,omitempty"` // a check has failed or is overdue
	// Tips lists the commits that were the tip of this ref during the wait, newest first. No other one may be deployed.
	Tips []string `json:"tips,omitempty" since:"15"`
}

// FollowsTags reports whether the source follows a tag or a range of tags, instead of a branch.
func (s Source) FollowsTags() bool { return s.Tag != "" || s.TagRange != "" }

// Decision is the result of reviewing a stack in a revision.
type Decision string

// The decisions.
const (
	DecisionAccepted Decision = "accepted"
	DecisionBlocked  Decision = "blocked" // policy, signature, prune budget, approval
	DecisionFailed   Decision = "failed"  // does not render
)

// Wanted is a stack's state in the newest reviewed revision, with the review's result.
type Wanted struct {
	Revision manifest.Revision  `json:"revision"`
	Release  string             `json:"release,omitempty"` // empty when it does not render, or is to be removed
	Decision Decision           `json:"decision"`
	Reasons  []Reason           `json:"reasons,omitempty"`
	Problems []manifest.Problem `json:"problems,omitempty"` // notices, warnings and errors, bounded
	Verdict  Verdict            `json:"verdict,omitzero"`
	Trigger  Trigger            `json:"trigger,omitzero" since:"8"`
}

// Removal reports whether the stack's removal is accepted and waiting to be applied.
func (w Wanted) Removal() bool { return w.Decision == DecisionAccepted && w.Release == "" }

// Approval returns the value of [Stack.Approved] that approves this change: the release, or the
// commit of a removal.
func (w Wanted) Approval() string {
	if w.Removal() {
		return w.Revision.Commit
	}
	return w.Release
}

// Verdict is the policy result for a stack and its expiry.
type Verdict struct {
	Policy string    `json:"policy,omitempty"` // hash of the evaluated policy
	Deny   bool      `json:"deny,omitempty"`
	Until  time.Time `json:"until,omitzero"` // when an exemption that was used ends
}

// Applied is a release together with the revision that deployed it.
type Applied struct {
	Revision manifest.Revision `json:"revision"`
	Release  string            `json:"release"`
}

// Stack is a Compose project of the cluster, by name.
type Stack struct {
	Name   string `json:"name"`
	Source string `json:"source"`
	Dir    string `json:"dir,omitempty"`
	// Node is the node for which Git lists the stack, even if it has no release. See [View.ListedNode].
	Node      string    `json:"node,omitempty" since:"11"`
	Wanted    Wanted    `json:"wanted"`
	Applied   *Applied  `json:"applied,omitempty"`   // the desired release
	Stable    *Applied  `json:"stable,omitempty"`    // the newest one that became Ready
	Outcome   Outcome   `json:"outcome,omitzero"`    // of Applied
	History   []Outcome `json:"history,omitempty"`   // earlier ones, newest first
	Waits     *Reason   `json:"waits,omitempty"`     // the approval or sync window that Wanted waits for
	Approved  string    `json:"approved,omitempty"`  // see Wanted.Approval
	Suspended *Reason   `json:"suspended,omitempty"` // set by a user
	Pinned    *Reason   `json:"pinned,omitempty"`    // set by a rollback; Git is not followed meanwhile
	Removing  bool      `json:"removing,omitempty"`  // being pruned
	// WithVolumes is set if the removal also deletes the stack's volumes.
	WithVolumes bool    `json:"withVolumes,omitempty"`
	Back        *Reason `json:"back,omitempty"`   // why the whole stack is rolling back
	Banned      *Reason `json:"banned,omitempty"` // policy denies what an automatic rollback has restored
	// Unlisted marks a stack that is no longer in Git but keeps running. Format 5.
	Unlisted bool `json:"unlisted,omitempty"`
	// Successors lists the undeployable stacks that may be this stack under a new name. Its
	// removal waits for them. Format 5.
	Successors []string `json:"successors,omitempty"`
	// Down was written up to 0.6.0. Status now derives it from [Sites].
	Down Reason `json:"down,omitzero" since:"7"`
	// Pruned is the log time at which the removal of the stack began, once its services are gone.
	Pruned time.Time `json:"pruned,omitzero" since:"7"`
	// AsRendered is set once a release of the stack was accepted without any shim for an earlier version of gitopsd.
	// No shim applies to it from then on.
	AsRendered bool `json:"asRendered,omitempty" since:"7"`
	// SparesUnhealthy is set from the stack's first change in log format 12. A health check that a single task
	// inherits from its image then restarts nothing. Earlier releases did not store restartUnhealthy: true.
	SparesUnhealthy bool `json:"sparesUnhealthy,omitempty" since:"12"`
	// ClusterIPs are the addresses of its Kubernetes Services.
	ClusterIPs []ClusterIP `json:"clusterIPs,omitempty" since:"8"`
	// KeptClaims lists, sorted, the keys of [manifest.Stack.Claims] that were marked to be kept when last in Git.
	KeptClaims []string `json:"keptClaims,omitempty" since:"8"`
	// Ties connect the wanted release, or the removal, to other stacks until it is Deployed.
	Ties *Ties `json:"ties,omitempty" since:"9"`
	// Delay says what a deployment in progress waits for, in this stack or another.
	Delay Reason `json:"delay,omitzero" since:"9"`
	// Settled is the log time from which a deployment has only waited for the answers of [Sites].
	Settled time.Time `json:"settled,omitzero" since:"10"`
	// Sites are those by which the deployment is evaluated.
	Sites WorkingSites `json:"sites,omitzero" since:"12"`
	// Undone has the updates that a deployment has ended without, while Git still has them. Later ones leave them out.
	Undone []Undone `json:"undone,omitempty" since:"11"`
	// Refreshes has the digests that waited for jobs in a refresh of log format 12. The leader cancels them.
	Refreshes []Refresh `json:"refreshes,omitempty" since:"12"`
	// RolledBackImages has the digests that earlier releases were rolled back from. A refresh leaves them out.
	RolledBackImages []Refresh `json:"rolledBackImages,omitempty" since:"13"`
	// Denial says why the current policy denies the applied release, whatever Git wants by now.
	Denial *Reason `json:"denial,omitempty" since:"14"`
	// Lacks has the inputs without which the newest accepted release starts. They hold no later one.
	Lacks []manifest.MissingInput `json:"lacks,omitempty" since:"15"`
	// ProxyLists has the lists of trusted proxies that depend on the nodes' addresses, in the newest accepted release.
	ProxyLists []ProxyList `json:"proxyLists,omitempty" since:"16"`
	// Proven has the log time at which each service was seen to work on data that newer images had used before it.
	Proven map[string]time.Time `json:"proven,omitempty" since:"15"`
	// ImageUsers has the default user of each image that policy has read for the wanted, applied and stable
	// releases. The key is the digest, followed by the platform if the container names one.
	ImageUsers map[string]string `json:"imageUsers,omitempty" since:"14"`
}

// IsRollback reports whether the applied release is an earlier one, to which the stack has returned. A refresh of a
// pinned stack is an update.
func (s *Stack) IsRollback() bool { return s.Pinned != nil && s.Outcome.Trigger.Digests == "" }

// ProxyList is a service's list of trusted proxies.
type ProxyList struct {
	Service string `json:"service"`
	Setting string `json:"setting"` // such as "variable TRUSTED_PROXIES"
	// Covered has the parts of the cluster's pool that the list trusts. Its entries are not stored, and may be secret.
	Covered []string `json:"covered,omitempty"`
	// IsApproved is set once a user has deployed the list although it missed a node. It then outlives the setting.
	IsApproved bool `json:"approved,omitempty"`
}

// Refresh is a new digest for the image of a container.
type Refresh struct {
	Service   string    `json:"service"`
	Container string    `json:"container"`
	Image     string    `json:"image"`
	Digest    string    `json:"digest"`
	At        time.Time `json:"at"` // log time
}

// Undone is the update of a service that was rolled back, or that has not begun because of such a service.
type Undone struct {
	Service string    `json:"service"`
	Spec    string    `json:"spec"` // empty for its removal
	By      time.Time `json:"by"`   // the start of that deployment
	// IsRetried is set once a later commit has begun the only automatic retry.
	IsRetried bool `json:"retried,omitempty" since:"12"`
}

// ClusterIP is the virtual IP of a name, such as that of a frontend, whichever services are behind it.
type ClusterIP struct {
	Name    string `json:"name"`
	Network string `json:"network"`
	Addr    string `json:"addr"`
}

// KeepHistory is the number of earlier outcomes that a stack remembers.
const KeepHistory = 20

// KeepFailures is the number of a stack's most recent failures for which nodes keep the task's log.
const KeepFailures = 3

// OutcomeKind is the result of deploying a revision to a stack.
type OutcomeKind string

// The outcomes. The empty kind means that the rollout is in progress.
const (
	Deployed   OutcomeKind = "Deployed"
	RolledBack OutcomeKind = "RolledBack"
	Superseded OutcomeKind = "Superseded"
	Aborted    OutcomeKind = "Aborted"
	Stalled    OutcomeKind = "Stalled"
)

// Outcome records the deployment of a revision to a stack.
type Outcome struct {
	Revision manifest.Revision `json:"revision"`
	Release  string            `json:"release,omitempty"`
	Kind     OutcomeKind       `json:"kind,omitempty"`
	Reason   Reason            `json:"reason,omitzero"`
	To       manifest.Revision `json:"to,omitzero"` // target of a rollback
	Started  time.Time         `json:"started"`     // log time
	Ended    time.Time         `json:"ended,omitzero"`
	Trigger  Trigger           `json:"trigger,omitzero" since:"8"`
	// Working is the release that ran at the end, if only a part of Release did: each service has its last working spec.
	Working string `json:"working,omitempty" since:"11"`
	// IsRetry is set if a commit to the stack's proxy has begun this deployment of a release that had failed.
	IsRetry bool `json:"retry,omitempty" since:"12"`
}

// WorkingRelease returns the release that a deployment has left running, or "" if nothing of it has worked.
func (o Outcome) WorkingRelease() string {
	if o.Working == "" && o.Kind == Deployed {
		return o.Release
	}
	return o.Working
}

// Change names what was deployed: the revision, or else the value or image.
func (o Outcome) Change() string { return cmp.Or(o.Trigger.String(), o.Revision.String()) }

// Release is a rendered stack, by its hash: the stack without its services, and the hash of each
// service's Spec.
type Release struct {
	Stack    manifest.Stack    `json:"stack"`
	Services map[string]string `json:"services"`
}

// Names lists the services of the release, sorted.
func (r Release) Names() []string { return Keys(r.Services) }

// Spec is a rendered service, by its hash.
type Spec struct {
	Service manifest.Service `json:"service"`
	// Platforms lists the sorted os/arch values that all its images support. It is empty if they
	// are unknown, or were not needed because all nodes are alike.
	Platforms []string `json:"platforms,omitempty"`
}
