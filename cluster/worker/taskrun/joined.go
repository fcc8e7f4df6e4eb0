package taskrun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (j *Job) labelJoined(c *manifest.Container, labels map[string]string) {
	if request := j.Task.Joined[c.Name].Restart; request > 0 {
		labels[labelRequest] = strconv.FormatUint(request, 10)
	}
	if j.Action.Renewals > 0 {
		labels[labelRenewals] = strconv.Itoa(j.Action.Renewals)
	}
}

// renew replaces a container under the same ID. It leaves the network namespace as it is, with the routes of a VPN.
func (j *Job) renew(ctx context.Context) Result {
	spec, name := &j.Task.Spec, j.Action.Name
	id := ContainerID(j.Task.ID, name, spec.Name, j.Action.Attempt)
	ns, err := j.findNamespace(ctx)
	if err == nil {
		err = j.stopContainers(ctx, j.Action.Containers)
	}
	if err == nil {
		err = j.cfg.Runtime.Remove(ctx, id)
	}
	if err != nil {
		return Result{Err: fmt.Errorf("replace container %s: %w", name, err)}
	}
	_ = os.RemoveAll(filepath.Join(j.hookDir(), id))
	at := slices.IndexFunc(spec.Containers, func(c manifest.Container) bool { return c.Name == name })
	out := j.createContainers(ctx, ns, []*manifest.Container{&spec.Containers[at]})
	if out.Err == nil {
		j.Action.Containers = []string{id}
		out.Err = j.start(ctx)
	}
	return out
}

// findNamespace returns the path of the task's network namespace, or "" for the host's.
func (j *Job) findNamespace(ctx context.Context) (string, error) {
	if j.Task.Spec.NetworkMode == "host" {
		return "", nil
	}
	have, err := j.cfg.Network.List(ctx)
	if err != nil {
		return "", err
	}
	for _, e := range have.Endpoints {
		if e.Task == j.Task.ID && e.Namespace != "" {
			return e.Namespace, nil
		}
	}
	return "", errors.New("the task's network namespace is missing; restart the whole task")
}
