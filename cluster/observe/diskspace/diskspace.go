// Package diskspace reports what takes disk space on each node, and removes the images that are no longer needed.
package diskspace

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

const (
	readTimeout  = 25 * time.Second
	pruneTimeout = 4 * time.Minute
)

// Config describes the storage of this node.
type Config struct {
	Store runtime.ImageStore
	// History is the number of earlier revisions of each stack whose images stay while the disk has room.
	History                   int
	DataDir, DataRoot, LogDir string
	BuildDir                  string // the builder's directory
}

type node struct {
	feature.Host
	Config
	removing sync.Mutex
	sizes    *sizeCache
}

// New returns the feature.
func New(host feature.Host, cfg Config) feature.Feature {
	n := &node{Host: host, Config: cfg, sizes: newSizeCache()}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("image-cleanup", n.run)},
		Routes: []api.Route{
			api.ListImages.Handle(n.serveImages), api.PruneImages.Handle(n.servePrune), api.GetDiskUsage.Handle(n.serveDisk),
			api.ListVolumeSizes.Handle(n.serveVolumeSizes),
		},
	}
}

func imagesResult(name string, images api.NodeImages, err error) api.NodeImages {
	images.Node, images.Images = name, append([]api.ImageInfo{}, images.Images...)
	if err != nil {
		images.Error = err.Error()
	}
	return images
}

func (n *node) serveImages(ctx context.Context, r api.Reader, q api.DiskQuery) ([]api.NodeImages, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return gather(ctx, n, r, q.Node, api.ListImages, api.DiskQuery{}, n.list, imagesResult)
}

func (n *node) servePrune(ctx context.Context, r api.Reader, req api.PruneRequest) ([]api.NodeImages, error) {
	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()
	prune := func(ctx context.Context) (api.NodeImages, error) {
		pruned, err := n.prune(ctx, req)
		if err == nil {
			pruned.BuildCaches = n.pruneBuildCaches(ctx, req.DryRun)
		}
		if err != nil || !req.History {
			return pruned, err
		}
		if pruned.Files, err = n.Blobs.Reclaimable(); err != nil || req.DryRun {
			return pruned, err
		}
		return pruned, n.Blobs.Reclaim(false)
	}
	return gather(ctx, n, r, req.Node, api.PruneImages, req, prune, imagesResult)
}

func (n *node) serveDisk(ctx context.Context, r api.Reader, q api.DiskQuery) ([]api.NodeDisk, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return gather(ctx, n, r, q.Node, api.GetDiskUsage, api.DiskQuery{}, n.measure,
		func(name string, disk api.NodeDisk, err error) api.NodeDisk {
			disk.Node, disk.Uses = name, append([]api.DiskUse{}, disk.Uses...)
			if err != nil {
				disk.Error = err.Error()
			}
			return disk
		})
}

// gather returns one result for each selected node. A request that another node forwarded is for this node only.
func gather[In, Out any](ctx context.Context, n *node, r api.Reader, ref string,
	endpoint api.Endpoint[In, []Out], in In, local func(context.Context) (Out, error),
	finish func(name string, out Out, err error) Out,
) ([]Out, error) {
	if !n.Peers.CanForward(ctx) && (ref == "" || !n.Peers.IsStandalone()) {
		ref = n.ID
	}
	nodes, err := r.Nodes()
	if err == nil && ref != "" {
		nodes = make([]api.NodeInfo, 1)
		nodes[0], err = r.Node(ref)
	}
	if err != nil {
		return nil, err
	}
	ids := make([]string, len(nodes))
	for i, target := range nodes {
		ids[i] = target.ID
	}
	here := func() ([]Out, error) {
		out, err := local(ctx)
		return []Out{out}, err
	}
	results := []Out{}
	for _, a := range peer.Ask(ctx, n.Peers, n.View(), ids, endpoint, in, here) {
		results = append(results, finish(a.Name, append(a.Value, *new(Out))[0], a.Err))
	}
	return results, nil
}
