package cluster

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/images"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var _ admission.SignatureChecker = nodeState{}

// CheckSignature lets plans ask the gate that this node's tasks pass.
func (s nodeState) CheckSignature(ctx context.Context, rules policy.NodeRules, image taskrun.GatedImage) *taskrun.Refusal {
	return s.worker.CheckSignature(ctx, rules, image)
}

// resolveImages resolves tags again, and refuses a new digest that nodes would not start. Pinning it would keep the
// service from healing.
func (n *Node) resolveImages(
	ctx context.Context, spec manifest.Stack, refs []images.Ref,
) ([]images.Ref, error) {
	resolved, err := n.reviewer.ResolveImages(ctx, spec, refs)
	ctx = runtime.PullAs(ctx, team.ScopeOfStack(n.View(), spec.Name))
	for i, ref := range resolved {
		if ref.Digest == refs[i].Digest {
			continue
		}
		image := taskrun.GatedImage{Stack: spec.Name, Ref: ref.Image, Digest: ref.Digest, Platform: ref.Platform}
		if refusal := n.worker.CheckImage(ctx, image); refusal != nil {
			return nil, api.Deniedf(refusal.ID, "%s/%s: %s", spec.Name, ref.Service, refusal.Message)
		}
	}
	return resolved, err
}

// resolveTags is resolveImages for a command. If a tag that no task uses cannot be resolved, as that of an update which
// failed for lack of its image, the others still are, and the note says so.
func (n *Node) resolveTags(
	ctx context.Context, v *state.View, stack state.Stack, refs []images.Ref,
) (resolved []images.Ref, note string, err error) {
	spec := admission.AppliedSpec(v, stack)
	if deployment.WentBack(stack) && len(stack.History) > 0 { // a new digest deploys the failed release again
		if failed, isStored := v.Rendered(stack.History[0].Release); isStored {
			spec = failed
		}
	}
	if resolved, err = n.resolveImages(ctx, spec, refs); err == nil {
		return resolved, "", nil
	}
	inUse := slices.DeleteFunc(slices.Clone(refs), func(ref images.Ref) bool {
		svc, _ := v.Services.Get(state.ServiceKey(stack.Name, ref.Service))
		c := v.ServiceSpec(svc.Value.Target).Container(ref.Container)
		return c == nil || c.Image != ref.Image
	})
	if len(inUse) == 0 || len(inUse) == len(refs) {
		return nil, "", err
	}
	note = "; left out " + err.Error()
	resolved, err = n.resolveImages(ctx, spec, inUse)
	return resolved, note, err
}

// refreshImages resolves the image tags of a stack or service again and rolls out those that moved.
func (n *Node) refreshImages(ctx context.Context, op api.Operation) (api.Result, error) {
	v := n.View()
	st, ok := v.Stacks.Get(op.Stack)
	if !ok {
		return api.Result{}, api.NotFoundf("stack", op.Stack, control.Keys(v.Stacks))
	}
	refs, note, err := n.resolveTags(ctx, v, st.Value, images.Refs(v, op.Stack, op.Service))
	if err != nil {
		return api.Result{}, err
	}
	req := images.Request{Stack: op.Stack, Images: refs, IsCanary: op.Canary}
	bases := images.BaseRefs(v, op.Stack, op.Service)
	if req.Bases, err = n.reviewer.ResolveImages(ctx, admission.AppliedSpec(v, st.Value), bases); err != nil {
		return api.Result{}, err
	}
	return n.operateInLoop(ctx, op, func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
		v := l.View()
		r, err := operate.Refresh(v, req, l.Now().Log)
		if err != nil {
			return api.Result{}, api.Conflictf("%v", err)
		}
		if len(r.Changes) == 0 {
			return api.Result{Index: v.Index, Message: r.Message + note}, nil
		}
		res, err := l.commitRevision(ctx, op, st.Value.Outcome.Revision, r.Message+note, r.Changes)
		if err == nil && st.Value.Wanted.Verdict.Deny { // the denied image may be gone
			err = l.admission.Reaccept(ctx, st.Value.Source)
		}
		return res, err
	})
}

// restart resolves the images with pull_policy: always and restarts the services. If that lookup
// fails, the tasks restart with their current images.
func (n *Node) restart(ctx context.Context, op api.Operation) (api.Result, error) {
	v := n.View()
	if converge.FindHost(v, op.Stack, op.Service) != nil {
		return n.operateInLoop(ctx, op, (*leader).restartJoined)
	}
	st, _ := v.Stacks.Get(op.Stack)
	refs := slices.DeleteFunc(images.Refs(v, op.Stack, op.Service), func(ref images.Ref) bool {
		return ref.PullPolicy != manifest.PullAlways
	})
	refs, lookupErr := n.resolveImages(ctx, admission.AppliedSpec(v, st.Value), refs)
	res, err := n.operateInLoop(ctx, op, func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
		return l.restartServices(ctx, op, refs)
	})
	if err == nil && lookupErr != nil {
		res.Message += "; keeping the current images: " + lookupErr.Error()
	}
	return res, err
}

// restartJoined recreates the containers of a joined service, without replacing the tasks that they run in.
func (l *leader) restartJoined(ctx context.Context, op api.Operation) (api.Result, error) {
	v, key := l.View(), state.ServiceKey(op.Stack, op.Service)
	host := converge.FindHost(v, op.Stack, op.Service)
	if host == nil { // a commit came in between
		return l.restartServices(ctx, op, nil)
	}
	if err := converge.CheckJoined(op.Stack, host, op.Service); err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	if op.Fresh {
		return api.Result{}, api.Conflictf("%s runs in the tasks of %s; run `gitopsctl restart %s --fresh`",
			key, host.Name, state.ServiceKey(op.Stack, host.Name))
	}
	e, _ := converge.JoinedRequests.Get(v, key)
	if e.Value.Stopped {
		return api.Result{}, api.Conflictf("%s is stopped; run `gitopsctl start %s`", key, key)
	}
	st, _ := v.Stacks.Get(op.Stack)
	if err := l.permit(ctx, op.Stack, requested(policy.ActionReplace, op.Stack, host.Name)); err != nil {
		return api.Result{}, err
	}
	e.Value.Restart++
	message := "restarting " + key + " in the running tasks of " + host.Name
	change := converge.JoinedRequests.Put(key, e.Version, e.Value)
	return l.commitRevision(ctx, op, st.Value.Outcome.Revision, message, state.Item{change})
}
