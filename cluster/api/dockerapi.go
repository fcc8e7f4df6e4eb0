package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// WallClock is [WallTime] for converting many times of one view.
func WallClock(v *state.View) func(time.Time) time.Time { return calendarOf(v).wall }

// AwaitProxyDrain responds when the proxies on the answering node have stopped routing to a task.
var AwaitProxyDrain = newEndpoint[TaskQuery, struct{}]("GET /v1/node/proxy-drain", roleNode, clusterScope,
	"Wait until this node's Docker API clients have seen that a task is stopping")

// TaskQuery selects a task by its ID.
type TaskQuery struct {
	Task string `json:"task"`
}
