package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Operations on standby copies. They need the admin role, because services of several stacks can share the data.
var (
	FailOver         = newAction[StandbyRef]("standby.failover", RoleAdmin, clusterScope, nil, KeepsDeployed)
	DiscardStandby   = newAction[StandbyRef]("standby.discard", RoleAdmin, clusterScope, nil)
	DismissUndoneJob = newAction[UndoneJobRef]("standby.dismiss", RoleAdmin, clusterScope, nil)
)

// Endpoints for standby copies.
var (
	ListStandbys = newEndpoint[StackQuery, []Standby](
		"GET /v1/standbys", RoleViewer, stackScope, "List standby copies, and the old data that failovers left")
	NodeStandbyPass = newEndpoint[StandbyPassRequest, Stream](
		"POST /v1/node/standby-pass", roleNode, clusterScope, "Send changed data to the node with the standby copy")
	NodeStandbyIndex = newEndpoint[StandbyPassRequest, Stream](
		"POST /v1/node/standby-index", roleNode, clusterScope, "Describe a standby copy to the node with the original")
)

// ReasonFailingOver is given for a service that is stopped for a failover or a switchover.
const ReasonFailingOver = catalog.StandbyFailingOver

// UndoneJobRef selects a job whose last run a failover may have undone.
type UndoneJobRef struct {
	Job string `json:"job"` // STACK/SERVICE
}

// StandbyPassRequest asks for the changes since an earlier pass.
type StandbyPassRequest struct {
	ID    string `json:"id"`
	Index uint64 `json:"index"` // of the log, as the caller sees it
	Base  string `json:"base"`  // the pass that the copy is at
	Pass  string `json:"pass"`  // names this pass
	// Scanned says that the caller serves the index of Base.
	Scanned bool `json:"scanned,omitempty"`
}

// StandbyState summarizes a standby.
type StandbyState string

// The states of a standby.
const (
	StandbyCurrent     StandbyState = "current"
	StandbyMissing     StandbyState = "missing"
	StandbyStale       StandbyState = "stale"
	StandbyBlocked     StandbyState = "blocked" // a failover is not possible
	StandbyFailingOver StandbyState = "failing over"
	StandbyFailedOver  StandbyState = "failed over" // the old data is still on From
)

// Standby is the copy of the data of a service, or of one of its replicas.
type Standby struct {
	ID      string   `json:"id"`
	Stack   string   `json:"stack"`
	Service string   `json:"service"`
	Slot    int      `json:"slot,omitempty"` // 0 if all replicas share the data
	Volumes []string `json:"volumes"`
	// From and To name the nodes with the original and with the copy.
	From      string       `json:"from"`
	To        string       `json:"to,omitempty"`
	FromLost  bool         `json:"fromLost,omitempty"`
	Automatic bool         `json:"automatic,omitempty"`
	State     StandbyState `json:"state"`
	Problem   string       `json:"problem,omitempty"`
	// FewServers says that the cluster has a single voter, whose loss stops the service and prevents a failover.
	FewServers bool `json:"fewServers,omitempty"`
	// FromMissing says that From is reachable, but does not find the original.
	FromMissing bool `json:"fromMissing,omitempty"`
	// BeforeRestore says that the data was restored after the copy was made, so a failover undoes the restore.
	BeforeRestore bool `json:"beforeRestore,omitempty"`
	// CanSwitch says that a drain of From, or a failover with [StandbyRef.Switch], would try a last pass.
	CanSwitch bool `json:"canSwitch,omitempty"`
	// Switch says that the failover has a last pass, and loses no writes.
	Switch bool `json:"switch,omitempty"`
	// UndoneJobs names the jobs, with their revisions, whose writes a failover may give up, or may have given up.
	UndoneJobs []string `json:"undoneJobs,omitempty"`
	// Failure says why the last failover was abandoned.
	Failure string `json:"failure,omitempty"`
	// Taken is when the copy equaled the original, or zero if there is none.
	Taken time.Time         `json:"taken,omitzero"`
	Age   manifest.Duration `json:"age,omitzero"`
	// Loss is the longest span of writes after Taken that a failover gives up, or gave up.
	Loss manifest.Duration `json:"loss,omitzero"`
	// Sent and Pause describe the last complete pass.
	Sent  int64             `json:"sent,omitempty"`
	Pause manifest.Duration `json:"pause,omitzero"`
	// OldData lists the directories on From that hold the data from before a failover.
	OldData []string `json:"oldData,omitempty"`
}
