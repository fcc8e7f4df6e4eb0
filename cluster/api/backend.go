package api

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Backend provides the cluster state and executes operations. All methods are safe for concurrent use.
type Backend interface {
	// View is the newest snapshot that this node has. It never blocks.
	View() *state.View
	// Changed gives a channel that is closed as soon as the view's index is greater than after; at once, if it is already.
	Changed(after uint64) <-chan struct{}
	// Operate performs one write, and returns when it is committed and visible in View, or has failed. A sync returns
	// after the source is fetched and its tip is evaluated. Result then names the revision, and the view at
	// Result.Index holds the decision about it. An operation with the ID of an earlier one changes nothing and returns
	// the earlier result.
	//
	// Errors that the caller can act on are of type *Error. ctx bounds the wait, not the operation. An operation that
	// another node has forwarded (CallerOf(ctx).Node is set) is executed or rejected here, and never forwarded again.
	Operate(ctx context.Context, op Operation) (Result, error)
}

// Fresh is a Backend whose View may be behind that of the cluster. All methods are safe for concurrent use.
type Fresh interface {
	// Age returns the time since the last contact with the leader, which bounds how stale the view is. It is 0 on the
	// leader, and never blocks.
	Age() time.Duration
	// Consistent waits until the view includes everything that was committed before the call, as confirmed by the
	// leader. It returns an error of kind NoQuorum if there is no leader.
	Consistent(ctx context.Context) error
	// Voters returns the IDs of the Raft leader and voters, as far as this node knows.
	Voters() (leader string, voters []string)
	// Silent returns the IDs of the nodes that this node cannot reach, while there is no leader to declare them gone.
	// With a leader, it returns none.
	Silent() []string
}

// LocalNode is a backend that knows more of its own node than the log has.
type LocalNode interface {
	// NodeID returns the ID of this node.
	NodeID() string
	// OwnView returns the view with what this node knows of its tasks and cannot log.
	OwnView() *state.View
	// Unheard returns the IDs of the nodes that gossip has lost, also while there is a leader.
	Unheard() []string
}

// NodeAuthorizer is a Backend that limits which routes another node may call.
type NodeAuthorizer interface {
	// AuthorizeNode returns an error unless the node may call the route with this pattern.
	AuthorizeNode(node, pattern string) error
}

// ConditionReporter is a Backend that knows of problems that keep the node or cluster from working.
type ConditionReporter interface {
	// Conditions returns the current problems. It never blocks.
	Conditions() []state.Reason
}

// Peers serves the requests of other nodes. All methods are safe for concurrent use.
type Peers interface {
	// Propose appends a command from the node with ID from to the Raft log, if this node is the leader and that node
	// may write it. Errors of the kinds NotLeader, NoQuorum, Unknown and Denied reach the caller unchanged. Items with
	// outdated versions are listed in the Result.
	Propose(ctx context.Context, from string, cmd state.Command) (state.Result, error)
	// Blob opens a file of the repository by its digest; fs.ErrNotExist where this node does not have it. The caller closes it.
	Blob(ctx context.Context, digest string) (io.ReadCloser, error)
	// Keep fetches the files that this node lacks from the servers, including the contents of directories. It returns
	// when all are on disk.
	Keep(ctx context.Context, digests []string) error
	// Image is the digest of an image that this node has, by a reference; fs.ErrNotExist where it does not.
	Image(ctx context.Context, ref, platform string) (digest string, err error)
	// Content opens an image blob, such as a manifest or layer, by digest. It returns fs.ErrNotExist if this node lacks
	// it. size is in bytes. The caller must close the blob.
	Content(ctx context.Context, digest string) (piece io.ReadCloser, size int64, err error)
	// Lease returns those of the exclusive tasks of node from that may keep running. This node first verifies that it
	// is the leader. The lease counts from when the requesting node sent the request.
	Lease(ctx context.Context, from string, tasks []string) ([]string, error)
	// Measure reads a metric for rollout analysis or autoscaling from a local task. An error means that the task could
	// not be queried. Faults of the task itself are reported in the Measurement.
	Measure(ctx context.Context, req MeasureRequest) (Measurement, error)
}

// MeasureRequest selects a task and a metric. Metric is an index into the analysis of a rollout step, or into a
// service's autoscaling metrics.
type MeasureRequest struct {
	Task   string `json:"task"`
	Target string `json:"target,omitempty"` // hash of the rollout's target spec
	Step   int    `json:"step,omitempty"`
	Scales string `json:"scales,omitempty"` // the autoscaled service, as stack/service; empty for rollout analysis
	Metric int    `json:"metric"`
}

// Measurement is the result of a [MeasureRequest].
type Measurement struct {
	Value float64 `json:"value"`
	Bad   string  `json:"bad,omitempty"` // why there is no value, if the task is at fault
}

// Live queries running containers on the nodes that run them. All methods are safe for concurrent use and honor their
// context.
type Live interface {
	// Drift compares the running tasks of a stack, or of all if it is empty, with the applied revision. It lists only the
	// tasks that differ or could not be checked.
	Drift(ctx context.Context, stack string) ([]TaskDrift, error)
	// Usage returns the recent resource usage of a stack's containers, by service and container.
	Usage(ctx context.Context, stack string) ([]ContainerUse, error)
	// Logs calls line for each line, in order of time, until the end, or with Follow until ctx ends or line fails.
	Logs(ctx context.Context, q LogQuery, line func(LogLine) error) error
	// Exec runs a command in a task's container and returns its exit code. It does not close the streams, and touches none of them after it
	// returned.
	Exec(ctx context.Context, req ExecRequest, streams ExecStreams) (int, error)
	// Inspect is the runtime's own record of a task, as a JSON object. The server masks what looks like a secret in it.
	Inspect(ctx context.Context, task string) (json.RawMessage, error)
}

// Planner computes what a revision would change. It runs and stores nothing.
type Planner interface {
	// PlanBundle plans a directory that the caller rendered. The bundle names the source that it stands for; its Blobs are
	// empty. Without a commit, its SecretValues may hold a [StandIn].
	PlanBundle(ctx context.Context, b *manifest.Bundle) (Preview, error)
	// PlanRevision fetches a ref of a source (a branch, a tag, refs/pull/7/head or a commit; empty = what the source follows), renders and
	// plans it.
	PlanRevision(ctx context.Context, source, ref string) (Preview, error)
	// TestSource checks a source step by step, and stores nothing. Problems of the source are in the report. An error
	// means that no check could run.
	TestSource(ctx context.Context, s SourceSpec) (SourceReport, error)
}

// ExecStreams are a session's ends on the server. Stdin is nil where the request has none; Stderr is nil for a terminal. Resize is closed
// when the client is gone.
type ExecStreams struct {
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Resize <-chan Size
}
