// Package writtenfiles tells the cluster what programs have written to mounts from the repository: periodically, and on
// request before a decision that could lose those writes.
package writtenfiles

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// askTimeout is how long a decision waits for a node. After that, the node's last report counts.
const askTimeout = 5 * time.Second

// New returns the feature.
func New(host feature.Host) feature.Feature {
	r := recorder{host}
	serveNode := func(ctx context.Context, _ api.Reader, req api.WorkCopyRequest) (api.Result, error) {
		return r.serve(ctx, req)
	}
	scan := func(ctx context.Context, reader api.Reader, q api.StackQuery) (api.Result, error) {
		stacks, err := reader.Stacks(q.Stack)
		if err != nil {
			return api.Result{}, err
		}
		if err := Refresh(ctx, host, func(t *state.Task) bool { return slices.Contains(stacks, t.Stack) }); err != nil {
			return api.Result{}, api.Conflictf("%v", err)
		}
		return api.Result{Index: host.View().Index}, nil
	}
	return feature.Feature{
		Routes:      []api.Route{api.NodeWorkCopies.Handle(serveNode), api.ScanWorkCopies.Handle(scan)},
		Operations:  []feature.Operation{feature.On(api.ResetVolume, r.reset)},
		Controllers: []control.Controller{control.OnNode("written-files", r.run)},
		Notices:     writtenNotices,
	}
}

// Refresh has the reachable nodes of the matching tasks record their writes, and waits until this node has the records.
func Refresh(ctx context.Context, host feature.Host, matches func(*state.Task) bool) error {
	v, asked := host.View(), map[string]bool{}
	mayWrite := func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Checkout && !m.ReadOnly })
	}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		if matches(t) && slices.ContainsFunc(v.ServiceSpec(t.Spec).Containers, mayWrite) && !nodes.IsLost(v, t.Node) {
			asked[t.Node] = true
		}
	}
	var errs []error
	ask := func(node string) (api.Result, error) { return recorder{host}.ask(ctx, node, api.WorkCopyRequest{}) }
	for _, a := range peer.Each(v, state.Keys(asked), ask) {
		if a.Err != nil {
			errs = append(errs, fmt.Errorf("ask %s for its written repository mounts: %w", v.NodeName(a.ID), a.Err))
		}
	}
	return errors.Join(errs...)
}

func (r recorder) ask(ctx context.Context, node string, req api.WorkCopyRequest) (api.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if r.Peers.IsStandalone() {
		node = r.ID
	}
	res, err := peer.Call(ctx, r.Peers.Node(node), api.NodeWorkCopies.Call, req, r.serve)
	control.Await(ctx, r, res.Index)
	return res, err
}

func (r recorder) serve(request context.Context, req api.WorkCopyRequest) (res api.Result, err error) {
	// The records are this node's own proposals. In the context of another node's request, they would not be forwarded.
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	defer context.AfterFunc(request, cancel)()
	if req.Reset != "" {
		count, err := r.Worker.ResetWorkCopy(ctx, req.Reset)
		if err != nil {
			return res, api.Conflictf("%v", err)
		}
		res.Message = state.Count(count, "committed file")
	}
	_, err = r.record(ctx)
	res.Index = r.View().Index
	return res, err
}

func (r recorder) reset(ctx context.Context, req feature.Request, _ struct{}) (api.Result, error) {
	v := r.View()
	e, _ := v.Volumes.Get(req.Volume)
	if !e.Value.Kind.IsWorkCopy() {
		return api.Result{}, api.Invalidf("only a volume of the kind checkout has committed files; see `gitopsctl volume ls`")
	}
	if c := volumes.FindConflict(v, volumes.VolumeChoose, "", e.Value); c != nil {
		return api.Result{}, api.Conflictf("volume %s is busy: %s", e.Value.Name, c)
	}
	res, err := r.ask(ctx, e.Value.Node, api.WorkCopyRequest{Reset: req.Volume})
	if err != nil {
		return api.Result{}, err
	}
	return req.Commit(ctx, "reset "+res.Message+" in "+e.Value.Name)
}
