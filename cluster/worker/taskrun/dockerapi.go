package taskrun

import (
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DockerAPI is the read-only Docker API. Its methods are safe for concurrent use.
type DockerAPI interface {
	// Socket returns the host path of the socket that serves a task.
	Socket(ctx context.Context, task string) (string, error)
	// Drain waits, for a limited time, until no proxy routes to a stopping task.
	Drain(ctx context.Context, task string)
}

func (j *Job) dockerSocket(ctx context.Context, m manifest.Mount) (runtime.HostMount, error) {
	if j.DockerAPI == nil {
		return runtime.HostMount{}, errors.New("this agent does not serve the Docker API")
	}
	path, err := j.DockerAPI.Socket(ctx, j.Task.ID)
	return runtime.HostMount{
		Type: "bind", Source: path, Target: m.Target, Options: []string{"bind", accessOption(m.ReadOnly)},
	}, err
}

func (j *Job) drainProxies(ctx context.Context) {
	if j.DockerAPI != nil && len(j.Action.Containers) > 0 {
		j.DockerAPI.Drain(ctx, j.Task.ID)
	}
}
