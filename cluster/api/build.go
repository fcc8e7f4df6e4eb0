package api

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// BuildInfo describes the build of one image.
type BuildInfo struct {
	ID       string            `json:"id"` // hash of its inputs
	Stack    string            `json:"stack"`
	Service  string            `json:"service"`
	Revision manifest.Revision `json:"revision"` // the first one that needed the image
	Platform string            `json:"platform"`
	Phase    builds.BuildPhase `json:"phase"`
	Since    time.Time         `json:"since"` // log time of the last change
	NodeName string            `json:"nodeName,omitempty"`
	Digest   string            `json:"digest,omitempty"`
	Error    string            `json:"error,omitempty"`
}

// BuildLogQuery selects the latest build of a stack or service.
type BuildLogQuery struct {
	Stack   string `json:"stack"`
	Service string `json:"service"`
	ID      string `json:"id"`     // a prefix of BuildInfo.ID selects an earlier build
	Follow  string `json:"follow"` // "true" streams until the build ends
}

// The endpoints and actions of builds.
var (
	ListBuilds = newEndpoint[StackQuery, []BuildInfo]("GET /v1/builds", RoleViewer, stackScope,
		"List image builds, latest first")
	BuildLog = newEndpoint[BuildLogQuery, Stream]("GET /v1/builds/log", RoleViewer, stackScope,
		"Stream the output of an image build")
	RetryBuilds = newAction[struct{}]("build.retry", RoleOperator, stackScope, nil)
)
