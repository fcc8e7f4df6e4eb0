package volumeops

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/volumeid"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/cluster/volume/filetree"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/reconcile"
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
	e, _ := workflow.Operations.Get(s.View(), req.Operation)
	op, phase := e.Value, workflow.Preparing
	if req.Final {
		phase = workflow.Syncing
	}
	isDue := op.Kind == workflow.Move && op.To == api.CallerOf(ctx).Node && op.Phase == phase
	for _, part := range op.Parts {
		for _, vol := range part.Volumes {
			if !isDue || part.Node != s.ID || workflow.Key(vol) != req.Volume {
				continue
			}
			p, err := locate(s.cfg.DataRoot, part.DataRoot, op.ID, vol)
			if err == nil {
				err = volumeid.Check(s.View(), s.cfg.DataRoot, part.DataRoot, vol)
			}
			if err == nil {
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
	return p.withLive(func(live string) error { return from.Send(ctx, w, live, pass) })
}

// receive does the destination's work before the stop or during it.
func (j *job) receive(ctx context.Context, part workflow.Part) error {
	pull := func(p *place) error { return j.pull(ctx, p) }
	if j.op.Phase == workflow.Syncing {
		if err := j.eachPlace(part, pull); err != nil {
			return err
		}
		return j.eachPlace(part, j.install)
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
func (j *job) pullImages(ctx context.Context, part workflow.Part) error {
	v := j.View()
	if self, _ := v.Nodes.Get(j.ID); self.Value.Restricted {
		return nil
	}
	for _, vol := range part.Volumes {
		_, tasks := reconcile.VolumeUsers(v, workflow.Key(vol))
		for _, id := range tasks {
			if r, _ := v.Reports.Get(id); r.Value.Running() {
				if err := j.Worker.Prefetch(ctx, v, id); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// pull receives one pass and makes it durable.
func (j *job) pull(ctx context.Context, p *place) error {
	if err := p.prepare(); err != nil {
		return err
	}
	client, err := j.Peers.Client(p.vol.Node)
	if err != nil {
		return err
	}
	stream, err := api.NodeVolumeCopy.Open(ctx, client, api.VolumeCopyRequest{
		Operation: j.op.ID,
		Volume:    workflow.Key(p.vol),
		Index:     j.View().Index,
		Final:     j.op.Phase == workflow.Syncing,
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
func (j *job) install(p *place) error {
	if workflow.IsTracked(j.View(), j.ID, p.vol) {
		return api.Conflictf("the destination already has this volume")
	}
	return p.swap()
}

// finishMove leaves the volume's path only on the node that has its record.
func (j *job) finishMove(p *place) (err error) {
	j.senders.Delete(senderKey{j.op.ID, workflow.Key(p.vol)})
	moved, arrived := j.op.Error == "", j.ID == j.op.To
	switch tracked := workflow.IsTracked(j.View(), j.ID, p.vol); {
	case moved && arrived:
		if p.vol.Kind == manifest.MountVolume && p.vol.Own {
			err = volume.MarkMade(j.cfg.DataRoot, p.vol.Name)
		}
	case tracked: // a task may be using the data
	case moved:
		err = p.retire()
	default:
		err = p.revert()
	}
	if err != nil {
		return err
	}
	return p.finish()
}
