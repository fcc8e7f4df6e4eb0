package taskrun

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (j *Job) labelJoined(c *manifest.Container, labels map[string]string) {
	if request := j.Task.Joined[c.Name].Restart; request > 0 {
		labels[labelRequest] = strconv.FormatUint(request, 10)
	}
	if gen := j.Task.Renewals[c.Name].Gen; gen > 0 {
		labels[labelGen] = strconv.Itoa(gen)
	}
	if j.Action.Renewals > 0 {
		labels[labelRenewals] = strconv.Itoa(j.Action.Renewals)
	}
}

// renew replaces containers under the same IDs. It leaves the network namespace as it is, with the routes of a VPN.
func (j *Job) renew(ctx context.Context, names ...string) Result {
	spec := &j.Task.Spec
	ns, err := j.findNamespace(ctx)
	if err == nil {
		err = j.asCreated().stopContainers(ctx, j.Action.Containers)
	}
	var ids []string
	containers := slices.DeleteFunc(spec.CreateOrder(), func(c *manifest.Container) bool { return !slices.Contains(names, c.Name) })
	for i := 0; err == nil && i < len(containers); i++ {
		id := ContainerID(j.Task.ID, containers[i].Name, spec.Name, j.Action.Attempt)
		err = j.cfg.Runtime.Remove(ctx, id)
		_ = os.RemoveAll(filepath.Join(j.hookDir(), id))
		ids = append(ids, id)
	}
	if err != nil {
		return Result{Err: fmt.Errorf("replace container %s: %w", strings.Join(names, ", "), err)}
	}
	out := j.createContainers(ctx, ns, containers)
	if out.Err == nil {
		j.Action.Containers = ids
		out.Err = j.start(ctx)
	}
	return out
}

// asCreated returns the job with the spec of the containers that an update replaces, which has their stop signals and hooks.
func (j *Job) asCreated() *Job {
	if j.Action.Verb != converge.Replace {
		return j
	}
	old := *j
	if spec := j.View.FindSpec(j.Task.Renewals[j.Action.Names[0]].From); spec != nil {
		old.Task.Spec = *spec
	}
	old.Images = j.FormerImages
	return &old
}

// prepareJoined pulls the new images of some joined services while their old containers run.
func (j *Job) prepareJoined(ctx context.Context) Result {
	out := j.pullSome(ctx, j.Action.Names)
	if out.Err != nil {
		return Result{Err: out.Err}
	}
	svc, _ := j.View.Services.Get(j.Task.Key())
	for _, name := range j.Action.Names {
		isDropped := func(path string) bool { return !slices.Contains(VolumePaths(out.Images[name]), path) }
		if svc.Value.Step != state.StepRollback && slices.ContainsFunc(VolumePaths(j.FormerImages[name]), isDropped) {
			return Result{NeedsTask: true}
		}
	}
	if j.DataKeeper != nil {
		runtime.BeginCall(ctx, catalog.TaskPreparing, "copying its data for a checkpoint")
		j.DataKeeper.Prepare(ctx, j.Task.Task, j.imageDigests(out.Images))
	}
	return Result{}
}

// replaceJoined gives those services their new containers.
func (j *Job) replaceJoined(ctx context.Context) Result {
	pulled := j.pullSome(ctx, j.Action.Names)
	if pulled.Err == nil {
		pulled.Err = j.awaitHostPaths(ctx)
	}
	if pulled.Err != nil {
		return Result{Err: pulled.Err}
	}
	maps.Copy(j.Images, pulled.Images)
	j.keepOwnLayers(ctx)
	out := j.renew(ctx, j.Action.Names...)
	maps.Copy(pulled.Images, out.Images)
	return Result{Err: out.Err, Images: pulled.Images}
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
