package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recreates one joined service while the rest of its task runs.

func joinedRequests(view *state.View, a *converge.Assignment) (out map[string]converge.JoinedRequest) {
	for _, c := range a.Spec.Containers[min(1, len(a.Spec.Containers)):] {
		if e, ok := converge.JoinedRequests.Get(view, state.ServiceKey(a.Stack, c.Name)); ok {
			if out == nil {
				out = map[string]converge.JoinedRequest{}
			}
			out[c.Name] = e.Value
		}
	}
	return out
}

func (j *job) labelJoined(c *manifest.Container, labels map[string]string) {
	if request := j.task.Joined[c.Name].Restart; request > 0 {
		labels[labelRequest] = strconv.FormatUint(request, 10)
	}
	if j.action.Renewals > 0 {
		labels[labelRenewals] = strconv.Itoa(j.action.Renewals)
	}
}

// renew replaces a container under the same ID. It leaves the network namespace as it is, with the routes of a VPN.
func (j *job) renew(ctx context.Context) actionResult {
	spec, name := &j.task.Spec, j.action.Name
	id := containerID(j.task.ID, name, spec.Name, j.action.Attempt)
	ns, err := j.findNamespace(ctx)
	if err == nil {
		err = j.stopContainers(ctx, j.action.Containers)
	}
	if err == nil {
		err = j.cfg.Runtime.Remove(ctx, id)
	}
	if err != nil {
		return actionResult{err: fmt.Errorf("replace container %s: %w", name, err)}
	}
	_ = os.RemoveAll(filepath.Join(j.hookDir(), id))
	at := slices.IndexFunc(spec.Containers, func(c manifest.Container) bool { return c.Name == name })
	out := j.createContainers(ctx, ns, []*manifest.Container{&spec.Containers[at]})
	if out.err == nil {
		j.action.Containers = []string{id}
		out.err = j.start(ctx)
	}
	return out
}

// findNamespace returns the path of the task's network namespace, or "" for the host's.
func (j *job) findNamespace(ctx context.Context) (string, error) {
	if j.task.Spec.NetworkMode == "host" {
		return "", nil
	}
	have, err := j.cfg.Network.List(ctx)
	if err != nil {
		return "", err
	}
	for _, e := range have.Endpoints {
		if e.Task == j.task.ID && e.Namespace != "" {
			return e.Namespace, nil
		}
	}
	return "", errors.New("the task's network namespace is missing; restart the whole task")
}
