// Package dockerapi serves a subset of the Docker Engine API from the cluster state. It is read-only
// unless policy grants a stack control over the running containers of its source.
//
// Each task that mounts docker.sock gets its own socket, which identifies the caller and shows the
// stacks of its source that it can see. Root gets a socket on the host that shows all stacks. Responses are built
// field by field from a snapshot, so environment values and command arguments never reach them.
// Events are the differences between snapshots.
package dockerapi

import (
	"context"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
)

// Keeper controls the process that runs package fdstore in [Config.Dir].
type Keeper interface {
	// Ensure starts the process unless it is running.
	Ensure() error
	// Stop terminates it and waits.
	Stop(context.Context) error
}

// Config locates the sockets, and has what the API answers with.
type Config struct {
	HostSocket string
	Dir        string // for the sockets of tasks
	Keeper     Keeper
	Version    string // of gitopsd
	Stats      func(context.Context, api.StatsQuery) api.Stats
}

type server struct {
	feature.Host
	cfg      Config
	requests chan socketRequest
	clients  sync.Map // task ID to *client

	refusalMu sync.Mutex // orders the updates of this node's record

	mu        sync.Mutex
	snapshots map[scope]*snapshot
}

func newServer(host feature.Host, cfg Config) *server {
	return &server{
		Host:      host,
		cfg:       cfg,
		requests:  make(chan socketRequest),
		snapshots: map[scope]*snapshot{},
	}
}

// New returns the feature and connects it to the node's worker.
func New(host feature.Host, cfg Config) feature.Feature {
	s := newServer(host, cfg)
	host.Worker.UseDockerAPI(s)
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("docker-host-socket", s.runHostSocket),
			control.OnNode("docker-task-sockets", s.runTaskSockets),
			control.OnLeader("docker-holds", runHoldCleanup),
		},
		Operations: []feature.Operation{feature.On(api.CallDocker, applyCall)},
		Routes:     []api.Route{api.AwaitProxyDrain.Handle(s.serveDrain), api.SignalTask.Handle(s.serveSignal)},
		Notices:    s.notices,
	}
}
