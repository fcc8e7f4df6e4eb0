package api

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Backend gives the facts and takes operations. All methods are safe for concurrent use.
type Backend interface {
	// View is the newest snapshot that this node has. It never blocks.
	View() *state.View
	// Changed gives a channel that is closed as soon as the view's index is greater than after; at once, if it is already.
	Changed(after uint64) <-chan struct{}
	// Operate does one write and returns when it is in the log and in View (or failed). A sync returns when the source was fetched and its
	// tip was judged: Result then names the revision, and the view at Result.Index holds what was decided of it. An operation with the id
	// of an earlier one changes nothing and gets its answer. Errors are of type *Error where the caller can act on them; ctx bounds the
	// wait, not the operation. One that another node forwards (CallerOf(ctx).Node is not empty) is done here or refused: it is not forwarded again.
	Operate(ctx context.Context, op Operation) (Result, error)
}

// Fresh is a Backend whose View may be behind that of the cluster. All methods are safe for concurrent use.
type Fresh interface {
	// Age is for how long this node has not heard that its view holds all that is decided: 0 for a leader. It never blocks.
	Age() time.Duration
	// Consistent returns when the view holds all that was decided before it was called, which the leader must confirm. An error of kind NoQuorum says that nobody can.
	Consistent(ctx context.Context) error
	// Voters are the ids of the nodes that vote in the log, and of the one that leads, as far as this node knows.
	Voters() (leader string, voters []string)
	// Silent are the ids of the nodes that this one does not hear itself, while it knows of no leader who could say what became of them; else none.
	Silent() []string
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

// Peers is what a node does for the other nodes of its cluster. All methods are safe for concurrent use.
type Peers interface {
	// Propose puts a command of the node from (an id) into the log, if this node leads and the node may write that. Errors of kinds NotLeader, NoQuorum, Unknown and
	// Denied reach the caller as they are; items whose versions were not current are in the Result.
	Propose(ctx context.Context, from string, cmd state.Command) (state.Result, error)
	// Blob opens a file of the repository by its digest; fs.ErrNotExist where this node does not have it. The caller closes it.
	Blob(ctx context.Context, digest string) (io.ReadCloser, error)
	// Keep gets those of the files that this node lacks from the servers, and those inside of the directories among them. It returns when all are on its disk.
	Keep(ctx context.Context, digests []string) error
	// Image is the digest of an image that this node has, by a reference; fs.ErrNotExist where it does not.
	Image(ctx context.Context, ref, platform string) (digest string, err error)
	// Content opens a piece of an image, as a manifest or a layer, by its digest; fs.ErrNotExist where this node does not have it. size is in bytes. The caller closes it.
	Content(ctx context.Context, digest string) (piece io.ReadCloser, size int64, err error)
	// Lease says which of the exclusive tasks of the node from may run on, if this node leads, which it makes sure of. What it says counts from when the node asked.
	Lease(ctx context.Context, from string, tasks []string) ([]string, error)
	// Measure asks a task of this node what a rollout is judged by, or a service scaled. An error says that it could not be asked; what is wrong with the task is in the answer.
	Measure(ctx context.Context, req MeasureRequest) (Measurement, error)
}

// MeasureRequest names a task and what is measured of it: the metric in that place of a step of the rollout to a spec, or of what a service is scaled by.
type MeasureRequest struct {
	Task   string `json:"task"`
	Target string `json:"target,omitempty"` // hash of the spec that is tried
	Step   int    `json:"step,omitempty"`
	Scales string `json:"scales,omitempty"` // the service that is scaled, as stack/service; empty = a rollout is judged
	Metric int    `json:"metric"`
}

// Measurement is what a task answered.
type Measurement struct {
	Value float64 `json:"value"`
	Bad   string  `json:"bad,omitempty"` // why there is no value, where that is the task's doing
}

// Live asks what runs, at the source: the node that runs it. All methods are safe for concurrent use and honour their context.
type Live interface {
	// Drift compares what runs of a stack with what its applied revision asks for, now. It lists only tasks that differ.
	Drift(ctx context.Context, stack string) ([]TaskDrift, error)
	// Usage tells what the containers of a stack used of late, by service and container.
	Usage(ctx context.Context, stack string) ([]ContainerUse, error)
	// Logs calls line for each line, in order of time, until the end, or with Follow until ctx ends or line fails.
	Logs(ctx context.Context, q LogQuery, line func(LogLine) error) error
	// Exec runs a command in a task's container and returns its exit code. It does not close the streams, and touches none of them after it
	// returned.
	Exec(ctx context.Context, req ExecRequest, streams ExecStreams) (int, error)
	// Inspect is the runtime's own record of a task, as a JSON object. The server masks what looks like a secret in it.
	Inspect(ctx context.Context, task string) (json.RawMessage, error)
}

// Planner says what a revision would change. Nothing of what it is asked about is run or kept.
type Planner interface {
	// PlanBundle plans a directory that the caller rendered. The bundle names the source that it stands for; its Blobs are
	// empty. Without a commit, its SecretValues may hold a [StandIn].
	PlanBundle(ctx context.Context, b *manifest.Bundle) (Preview, error)
	// PlanRevision fetches a ref of a source (a branch, a tag, refs/pull/7/head or a commit; empty = what the source follows), renders and
	// plans it.
	PlanRevision(ctx context.Context, source, ref string) (Preview, error)
	// TestSource tries a source step by step, and keeps nothing. What is wrong with the source is in the report; an error means that
	// nothing could be tried.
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
