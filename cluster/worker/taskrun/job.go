package taskrun

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

// Job is an action with copies of all its inputs, so that its goroutine touches none of the loop's state.
type Job struct {
	*Host
	Action       converge.Action
	Task         converge.Assignment
	Stack        manifest.Stack
	Source       string
	Policy       string
	Node         state.Node // the record of this node
	Images       map[string]runtime.Image
	Digests      map[string]string // known digests by container
	Nets         map[string]network.Network
	NetworkErrs  map[string]error // why a network could not be created
	Secret       func(manifest.SecretUse) (state.Secret, bool)
	Ports        []network.Port // host ports of the service that are not published yet
	FoundVolumes []state.Volume // volumes that the images declare
	// Sources has, by name, what the containers that this agent has created have bound. The action adds to it.
	Sources map[string]Sources

	Instances map[string][]filetemplate.Instance // for its templates
	HostNames string                             // see taskMemory.hostNames

	View        *state.View // at the start, so that all values of an action are from one lease
	Credentials uint64      // log index of the leased credentials that the task had then

	// Keeps is [state.Report.Keeps] of a task that is to be removed. SetKeeps changes it, and returns once this node
	// routes accordingly.
	Keeps    state.Traffic
	SetKeeps func(state.Traffic)
	// FormerImages has the images of the containers that an update replaces. Images and Digests lack those.
	FormerImages map[string]runtime.Image

	LateHooks *sync.WaitGroup // the post_start hooks that may outlast the action
}

// Result is what an action adds to the memory of its task.
type Result struct {
	Err     error
	Images  map[string]runtime.Image
	IsStale bool // a template has changed that needs a restart
	// NeedsTask is [state.Renewed.NeedsTask].
	NeedsTask bool
	DrainErr  error // the task was stopped before its drain command succeeded
}

// Perform carries out the action.
func (j *Job) Perform(ctx context.Context) Result {
	if j.Action.Verb == converge.Create {
		if err := j.awaitHostPaths(ctx); err != nil {
			return Result{Err: err}
		}
	}
	if err := j.checkData(); err != nil {
		return Result{Err: err}
	}
	if err := j.checkRoom(ctx); err != nil {
		return Result{Err: err}
	}
	switch j.Action.Verb {
	case converge.Pull:
		return j.prepareData(ctx, j.fetchInputs(ctx, j.Pull(ctx)))
	case converge.Attach:
		return j.prepareData(ctx, j.attach(ctx))
	case converge.Create:
		return j.prepareData(ctx, j.Create(ctx))
	case converge.Renew:
		return j.renew(ctx, j.Action.Name)
	case converge.Prepare:
		return j.prepareJoined(ctx)
	case converge.Replace:
		return j.replaceJoined(ctx)
	case converge.Start:
		out := j.rebindMounts(ctx)
		if out.Err == nil {
			out.Err = j.start(ctx)
		}
		return out
	case converge.Kill, converge.Stop:
		return Result{Err: j.stopContainers(ctx, j.Action.Containers)}
	case converge.Remove:
		if !j.servesDuringHooks() {
			j.leaveTraffic(ctx)
		}
		undrained := j.runDrainCommand(ctx)
		if ctx.Err() != nil { // the agent is exiting, and the task keeps working
			return Result{Err: ctx.Err()}
		}
		j.keepOwnLayers(ctx)
		return Result{Err: j.remove(ctx), DrainErr: undrained}
	case VerbMaintain:
		isStale, err := j.maintainContainers(ctx)
		return Result{Err: err, IsStale: isStale}
	case converge.Limit:
		return Result{Err: j.updateLimits(ctx)}
	case converge.Resume:
		return Result{Err: j.forEach(j.Action.Containers, func(id string) error {
			return j.cfg.Inspector.Resume(ctx, id)
		})}
	case converge.Reap:
		return Result{Err: j.Reap(ctx)}
	}
	return Result{Err: fmt.Errorf("unknown action %s", j.Action.Verb)}
}

func (j *Job) forEach(ids []string, f func(string) error) error {
	var errs []error
	for _, id := range ids {
		errs = append(errs, f(id))
	}
	return errors.Join(errs...)
}
