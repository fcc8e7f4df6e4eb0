package deployops

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// resolveImages resolves tags again, and refuses a new digest that nodes would not start. Pinning it would keep the
// service from healing.
func (c *Commands) resolveImages(
	ctx context.Context, spec manifest.Stack, refs []images.Ref,
) ([]images.Ref, error) {
	resolved, err := c.Reviewer.ResolveImages(ctx, spec, refs)
	ctx = runtime.PullAs(ctx, team.ScopeOfStack(c.View(), spec.Name))
	for i, ref := range resolved {
		if ref.Digest == refs[i].Digest {
			continue
		}
		image := taskrun.GatedImage{Stack: spec.Name, Ref: ref.Image, Digest: ref.Digest, Platform: ref.Platform}
		if refusal := c.Worker.CheckImage(ctx, image); refusal != nil {
			return nil, api.Deniedf(refusal.ID, "%s/%s: %s", spec.Name, ref.Service, refusal.Message)
		}
	}
	return resolved, err
}

// resolveTags is resolveImages for a command. If a tag that no task uses cannot be resolved, as that of an update which
// failed for lack of its image, the others still are, and the note says so.
func (c *Commands) resolveTags(
	ctx context.Context, v *state.View, stack state.Stack, refs []images.Ref,
) (resolved []images.Ref, note string, err error) {
	spec := admission.AppliedSpec(v, stack)
	if deployment.WentBack(stack) && len(stack.History) > 0 { // a new digest deploys the failed release again
		if failed, isStored := v.Rendered(stack.History[0].Release); isStored {
			spec = failed
		}
	}
	if resolved, err = c.resolveImages(ctx, spec, refs); err == nil {
		return resolved, "", nil
	}
	inUse := slices.DeleteFunc(slices.Clone(refs), func(ref images.Ref) bool {
		svc, _ := v.Services.Get(state.ServiceKey(stack.Name, ref.Service))
		container := v.ServiceSpec(svc.Value.Target).Container(ref.Container)
		return container == nil || container.Image != ref.Image
	})
	if len(inUse) == 0 || len(inUse) == len(refs) {
		return nil, "", err
	}
	note = "; left out " + err.Error()
	resolved, err = c.resolveImages(ctx, spec, inUse)
	return resolved, note, err
}

// refreshImages resolves the image tags of a stack or service again and rolls out those that moved.
func (c *Commands) refreshImages(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	st, ok := v.Stacks.Get(r.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	}
	refs, note, err := c.resolveTags(ctx, v, st.Value, images.Refs(v, r.Stack, r.Service))
	if err != nil {
		return api.Result{}, err
	}
	imported := c.Reviewer.FindImported(ctx, refs)
	if len(imported) > 0 {
		note += "; no registry was asked for the imported " + state.ListSome(imported) + ": set pull_policy: always to follow a tag"
	}
	req := images.Request{Stack: r.Stack, Images: refs, IsCanary: r.Canary}
	bases := images.BaseRefs(v, r.Stack, r.Service)
	if req.Bases, err = c.Reviewer.ResolveImages(ctx, admission.AppliedSpec(v, st.Value), bases); err != nil {
		return api.Result{}, err
	}
	return r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		v := c.View()
		result, err := operate.Refresh(v, req, r.Leader.Now().Log)
		if err != nil {
			return api.Result{}, api.Conflictf("%v", err)
		}
		if len(result.Changes) == 0 {
			if len(imported) > 0 {
				result.Message = strings.Replace(result.Message, images.UpToDate, "no image has changed", 1)
			}
			return api.Result{Index: v.Index, Message: r.Stack + ": " + result.Message + note}, nil
		}
		res, err := r.CommitItems(ctx, st.Value.Outcome.Revision, result.Message+note, result.Changes)
		if err == nil && st.Value.Wanted.Verdict.Deny { // the denied image may be gone
			err = c.Pipeline(r.Leader).Reaccept(ctx, st.Value.Source)
		}
		return res, err
	})
}

// restart resolves the images with pull_policy: always and restarts the services. If that lookup
// fails, the tasks restart with their current images.
func (c *Commands) restart(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	if converge.FindHost(v, r.Stack, r.Service) != nil {
		return r.InLoop(ctx, c.restartJoined)
	}
	st, _ := v.Stacks.Get(r.Stack)
	refs := slices.DeleteFunc(images.Refs(v, r.Stack, r.Service), func(ref images.Ref) bool {
		return ref.PullPolicy != manifest.PullAlways
	})
	refs, lookupErr := c.resolveImages(ctx, admission.AppliedSpec(v, st.Value), refs)
	res, err := r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		return c.restartServices(ctx, r, refs)
	})
	if err == nil && lookupErr != nil {
		res.Message += "; keeping the current images: " + lookupErr.Error()
	}
	return res, err
}

// restartJoined recreates the containers of a joined service, without replacing the tasks that they run in.
func (c *Commands) restartJoined(ctx context.Context, r feature.Request) (api.Result, error) {
	v, key := c.View(), state.ServiceKey(r.Stack, r.Service)
	host := converge.FindHost(v, r.Stack, r.Service)
	if host == nil { // a commit came in between
		return c.restartServices(ctx, r, nil)
	}
	if err := converge.CheckJoined(r.Stack, host, r.Service); err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	if r.Fresh {
		return api.Result{}, api.Conflictf("%s runs in the tasks of %s; run `gitopsctl restart %s --fresh`",
			key, host.Name, state.ServiceKey(r.Stack, host.Name))
	}
	e, _ := converge.JoinedRequests.Get(v, key)
	if e.Value.Stopped {
		return api.Result{}, api.Conflictf("%s is stopped; run `gitopsctl start %s`", key, key)
	}
	if host.Replicas > 1 || host.Autoscale != nil { // only whole tasks take turns
		r.Service = host.Name
		return c.restartServices(ctx, r, nil)
	}
	st, _ := v.Stacks.Get(r.Stack)
	if err := c.permit(ctx, r.Stack, requested(policy.ActionReplace, r.Stack, host.Name)); err != nil {
		return api.Result{}, err
	}
	e.Value.Restart++
	message := "restarting " + key + " in the running tasks of " + host.Name
	change := converge.JoinedRequests.Put(key, e.Version, e.Value)
	return r.CommitItems(ctx, st.Value.Outcome.Revision, message, state.Item{change})
}
