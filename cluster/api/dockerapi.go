package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// WallClock is [WallTime] for converting many times of one view.
func WallClock(v *state.View) func(time.Time) time.Time { return status.CalendarOf(v).Wall }

// AwaitProxyDrain responds when the proxies on the answering node have stopped routing to a task.
var AwaitProxyDrain = newEndpoint[TaskQuery, struct{}]("GET /v1/node/proxy-drain", roleNode, clusterScope,
	"Wait until this node's Docker API clients have seen that a task is stopping")

// TaskQuery selects a task by its ID.
type TaskQuery struct {
	Task string `json:"task"`
}

var (
	// CallDocker authorizes, audits and applies a call that a task made on Operation.Task through its Docker API socket.
	CallDocker = newAction("docker.call", RoleAdmin, clusterScope, func(op Operation, call DockerCall) error {
		return op.require(state.IsTaskID(op.Task) && state.IsTaskID(call.Caller), "a task and a calling task")
	})
	// SignalTask signals a container on the answering node.
	SignalTask = newEndpoint[SignalRequest, struct{}]("POST /v1/node/signal", roleNode, clusterScope,
		"Send a signal to a container on this node")
)

// DockerCall is the payload of [CallDocker].
type DockerCall struct {
	Verb   string `json:"verb"`             // stop, start, restart, kill or exec
	Caller string `json:"caller"`           // a task ID
	User   string `json:"user,omitempty"`   // of an exec
	Detail string `json:"detail,omitempty"` // the signal or the program
}

// SignalRequest is the request of [SignalTask].
type SignalRequest struct {
	Task      string `json:"task"`
	Container string `json:"container"`
	Signal    string `json:"signal"`
}
