package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file copies a moving volume. The new node pulls it from the old one.

const (
	// A live pass that takes longer than shortPass is repeated, to shrink the final difference.
	shortPass     = 10 * time.Second
	maxLivePasses = 3
)

type senderKey struct{ operation, volume string }

// sender lasts from the first pass to the end of the move. If it is lost, the next pass sends everything.
type sender struct {
	sync.Mutex
	filetree.Sender
}

// sendVolume serves a pass to the destination of a move, and to nobody else.
func (s *service) sendVolume(ctx context.Context, _ api.Reader, req api.VolumeCopyRequest, w io.Writer) error {
	control.Await(ctx, s, req.Index)
	e, _ := volumes.Operations.Get(s.View(), req.Operation)
	op, phase := e.Value, volumes.Preparing
	if req.Final {
		phase = volumes.Syncing
	}
	isDue := op.Kind == volumes.Move && op.To == api.CallerOf(ctx).Node && op.Phase == phase
	for _, part := range op.Parts {
		for _, vol := range part.Volumes {
			if !isDue || part.Node != s.ID || volumes.Key(vol) != req.Volume {
				continue
			}
			p, err := s.locateIn(&op, part, vol)
			if err == nil {
				err = volumeid.Check(s.View(), s.cfg.DataRoot, part.DataRoot, vol)
			}
			if err == nil && p.view != "" {
				err = withPlaces([]*place{p}, func() error { return s.sendPass(ctx, p, req, w) })
			} else if err == nil {
				err = s.sendPass(ctx, p, req, w)
			}
			if err != nil {
				return api.Conflictf("%v", err)
			}
			return nil
		}
	}
	return api.Deniedf("", "the volume is not being moved to the calling node")
}

func (s *service) sendPass(ctx context.Context, p *place, req api.VolumeCopyRequest, w io.Writer) (err error) {
	if err := volume.CheckUnmounted(p.path); err != nil {
		return err
	}
	if len(p.mounts) > 0 {
		return fmt.Errorf("another file system is mounted at %s; unmount it first", p.outside(filepath.Join(p.path, p.mounts[0])))
	}
	pass := filetree.Pass{Live: !req.Final}
	if pass.Live {
		if pass.Settled, err = filetree.Flush(p.base); err != nil {
			return err
		}
	}
	stored, _ := s.senders.LoadOrStore(senderKey{req.Operation, req.Volume}, new(sender))
	from := stored.(*sender)
	from.Lock()
	defer from.Unlock()
	from.Skip = p.skips
	return p.withLive(func(live string) error { return from.Send(ctx, w, live, pass) })
}

// receive does the destination's work before the stop or during it.
func (j *job) receive(ctx context.Context, part volumes.Part) error {
	pull := func(p *place) error { return j.pull(ctx, p) }
	if j.op.Phase == volumes.Syncing {
		if err := j.eachPlace(part, pull); err != nil {
			return err
		}
		return j.eachPlace(part, func(p *place) error { return j.install(ctx, p) })
	}
	if err := j.eachPlace(part, func(p *place) error { return j.checkVacant(ctx, p) }); err != nil {
		return err
	}
	if err := j.pullImages(ctx, part); err != nil || j.op.Cold {
		return err
	}
	for range maxLivePasses {
		began := time.Now()
		if err := j.eachPlace(part, pull); err != nil || time.Since(began) < shortPass {
			return err
		}
	}
	return nil
}

// pullImages keeps image downloads out of the downtime. A restricted worker gets access to an image only
// with its task.
func (j *job) pullImages(ctx context.Context, part volumes.Part) error {
	v := j.View()
	if self, _ := v.Nodes.Get(j.ID); self.Value.Restricted {
		return nil
	}
	tasks := volumes.Group(part.Volumes).Tasks(v)
	for id, e := range v.Tasks.Below(j.op.Stack + "/") {
		if j.op.Release != "" && e.Value.Node == part.Node { // the whole stack may follow
			tasks = append(tasks, id)
		}
	}
	for _, id := range tasks {
		t, _ := v.Tasks.Get(id)
		isOnlyReader := part.Destinations != nil && t.Value.Stack != j.op.Stack
		if r, _ := v.Reports.Get(id); r.Value.Running() && !isOnlyReader {
			if err := j.Worker.Prefetch(ctx, v, id); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkNeeds returns an error if the destination of a move lacks files that the services read on the old node.
func (j *job) checkNeeds(ctx context.Context) error {
	if j.op.Kind != volumes.Move || j.op.Phase != volumes.Preparing {
		return nil
	}
	from := j.op.Parts[0].Node
	look := state.HostLook{}
	for next, old := range j.op.Needs {
		look.Set(j.ID, next, state.NotAsked)
		look.Set(from, old, state.NotAsked)
	}
	look = disklook.AskHosts(ctx, j.Host)(look)
	for _, next := range state.Keys(j.op.Needs) {
		if look[from][j.op.Needs[next]] != state.FoundNothing && look[j.ID][next] != state.FoundFiles {
			return fmt.Errorf("%s has no files, and the move does not copy it; copy or mount them there, and try again", next)
		}
	}
	for _, part := range j.op.Parts {
		var c manifest.Container
		for _, host := range part.Destinations {
			c.Mounts = append(c.Mounts, manifest.Mount{Kind: manifest.MountBind, Source: host})
		}
		if err := j.Worker.CheckHostPaths(&manifest.Service{Containers: []manifest.Container{c}}); err != nil {
			return err
		}
	}
	return nil
}

// checkVacant returns an error if the destination of a host path has files other than an outdated original.
func (j *job) checkVacant(ctx context.Context, p *place) error {
	name := j.destinationOf(p)
	if name == "" || workflow.IsSuperseded(j.View(), j.ID, name) {
		return nil
	}
	err := filepath.WalkDir(p.path, func(at string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && p.skips(at):
			return fs.SkipDir
		case !entry.IsDir():
			return fmt.Errorf("%s already has files, which a move never replaces; move them away, and try again", name)
		}
		return ctx.Err()
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// destinationOf returns the host path to which a move brings a place, or "" for any other place.
func (j *job) destinationOf(p *place) string {
	for _, part := range j.op.Parts {
		if name := part.Destinations[p.vol.Name]; name != "" && p.view != "" {
			return name
		}
	}
	return ""
}

// pull receives one pass and makes it durable.
func (j *job) pull(ctx context.Context, p *place) error {
	if err := p.prepareIn(0, p.nearby); err != nil { // the stop must not include another copy
		return err
	}
	client, err := j.Peers.Client(p.vol.Node)
	if err != nil {
		return err
	}
	stream, err := api.NodeVolumeCopy.Open(ctx, client, api.VolumeCopyRequest{
		Operation: j.op.ID,
		Volume:    volumes.Key(p.vol),
		Index:     j.View().Index,
		Final:     j.op.Phase == volumes.Syncing,
	})
	if err != nil {
		return err
	}
	defer stream.Close()
	receiver := filetree.Receiver{Progress: func(bytes int64) { j.bytes.Add(bytes) }}
	if err := receiver.Receive(reservingReader{stream, p.work}, p.file(stagedName)); err != nil {
		return err
	}
	_, err = filetree.Flush(p.work)
	return err
}

// install puts the copy in place. No task uses it until the leader changes the volume's record.
func (j *job) install(ctx context.Context, p *place) error {
	if workflow.IsTracked(j.View(), j.ID, j.op.Arrived(p.vol)) {
		return api.Conflictf("the destination already has this volume")
	}
	if p.view != "" { // it may be a mount point
		if err := j.checkVacant(ctx, p); err != nil {
			return err
		}
		if err := p.store(gapsName, []string{}); err != nil {
			return err
		}
	}
	if err := j.saveChanges(ctx, p); err != nil {
		return err
	}
	return j.swap(ctx, p)
}

// isEmptyTree reports whether a path is certainly a directory with nothing but directories in it.
func isEmptyTree(top string) bool {
	return filepath.WalkDir(top, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			return fs.ErrExist
		}
		return err
	}) == nil
}

// finishMove leaves a managed volume's path only on the node that has its record.
func (j *job) finishMove(ctx context.Context, p *place) (err error) {
	j.senders.Delete(senderKey{j.op.ID, volumes.Key(p.vol)})
	moved, arrived := j.op.Error == "", j.ID == j.op.To
	vol := p.vol
	if arrived {
		vol = j.op.Arrived(vol)
	}
	switch tracked := workflow.IsTracked(j.View(), j.ID, vol); {
	case moved && arrived && p.view != "":
		if name := p.file(savedName); isEmptyTree(name) {
			err = os.RemoveAll(name)
		}
	case moved && arrived:
		if p.vol.Kind == manifest.MountVolume && p.vol.Own {
			err = volume.MarkMade(j.cfg.DataRoot, p.vol.Name)
		}
	case tracked: // a task may be using the data
	case moved && p.view != "": // the original of a host path stays
	case moved:
		err = p.retire()
	default:
		err = j.revert(ctx, p)
	}
	if err != nil {
		return err
	}
	return p.finish()
}
