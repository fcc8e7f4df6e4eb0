package standby

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/standby/replica"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file is the part of the node with the original.

const indexTimeout = 10 * time.Minute

// sender knows what the copy holds. It keeps the base of the last pass too, because that pass may not have arrived.
type sender struct {
	sync.Mutex
	indexes map[string][]*filetree.Index // by pass
}

// sendPass serves a pass to the node with the copy, and to nobody else.
func (s *service) sendPass(ctx context.Context, _ api.Reader, req api.StandbyPassRequest, w io.Writer) error {
	source := replica.Source{Asked: time.Now(), SpoolDir: s.workDir()}
	control.Await(ctx, s, req.Index)
	v := s.View()
	e, ok := volumes.Standbys.Get(v, req.ID)
	sb, caller := &e.Value, api.CallerOf(ctx).Node
	if !ok || caller == "" || sb.To != caller || sb.From() != s.ID {
		return api.Deniedf("", "the calling node has no standby copy of this node's data")
	}
	if v.Index < req.Index { // a reverted machine's old log agrees with its old data
		return api.Conflictf("the node with the original has not caught up with the cluster state")
	}
	if err := s.checkOriginal(sb); err != nil {
		return api.Conflictf("%v", err)
	}
	dirs, err := s.directories(sb)
	if err != nil {
		return api.Conflictf("%v", err)
	}
	for _, d := range dirs {
		source.Trees = append(source.Trees, d.Read)
	}
	isLast := sb.CanTakeLastPass(v)
	source.Pause = func(ctx context.Context, f func(context.Context) error) (time.Duration, error) {
		if isLast { // nothing runs, so maxPause does not apply
			return 0, cmp.Or(f(ctx), s.checkOriginal(sb))
		}
		return s.whilePaused(ctx, sb, f)
	}
	stored, _ := s.senders.LoadOrStore(sb.ID, new(sender))
	from := stored.(*sender)
	from.Lock()
	defer from.Unlock()
	base := from.indexes[req.Base]
	if base == nil && !req.Scanned {
		return api.NotFoundf("pass", req.Base, nil)
	}
	if base == nil {
		if base, err = s.fetchIndexes(ctx, sb, req, len(dirs)); err != nil {
			return api.Conflictf("%v", err)
		}
	}
	from.indexes = map[string][]*filetree.Index{req.Base: base}
	if from.indexes[req.Pass], err = source.Send(ctx, w, req.Pass, base); err != nil {
		s.Logger.Debug("failed to send a standby pass", "service", sb.Name(), "err", err) // the receiver reports it
	} else if isLast {
		s.lastPasses.Store(sb.ID, source.Asked)
	}
	return nil
}

// checkOriginal returns an error unless this node's data is authoritative, present and not being replaced.
func (s *service) checkOriginal(sb *volumes.Standby) error {
	v := s.View()
	if e, _ := volumes.Standbys.Get(v, sb.ID); !e.Value.IsActive() || e.Value.Phase != sb.Phase ||
		sb.Phase != volumes.StandbyCopying && !sb.Failover.Switch {
		return errors.New("the standby is no longer updated")
	}
	if id := sb.Volumes.ReplacedBy(v); id != "" {
		return fmt.Errorf("volume operation %s is in progress", id)
	}
	for _, vol := range sb.Volumes {
		if err := volumeid.Check(v, s.dataRoot, sb.Roots[vol.Stack], vol); err != nil {
			return err
		}
	}
	return nil
}

// whilePaused calls f while all tasks that mount the volumes are paused.
func (s *service) whilePaused(
	ctx context.Context, sb *volumes.Standby, f func(context.Context) error,
) (time.Duration, error) {
	// While a copy moves, two standbys have the same volumes, and the end of one pause would end the other.
	lock, _ := s.pausing.LoadOrStore(volumes.Key(sb.Volumes[0]), new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()
	tasks := sb.Volumes.Tasks(s.View())
	isUser := func(task string) bool { return slices.Contains(tasks, task) }
	took, err := s.Worker.WhilePaused(ctx, isUser, sb.Policy.MaxPause.Std(), f)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return took, fmt.Errorf("the changed files could not be read within maxPause (%s); raise it", sb.Policy.MaxPause)
	case err != nil:
		return took, err
	case slices.ContainsFunc(sb.Volumes.Tasks(s.View()), func(task string) bool { return !isUser(task) }):
		return took, errors.New("a task was added during the pause")
	}
	return took, s.checkOriginal(sb)
}

func (s *service) fetchIndexes(
	ctx context.Context, sb *volumes.Standby, req api.StandbyPassRequest, trees int,
) ([]*filetree.Index, error) {
	ctx, cancel := context.WithTimeout(ctx, indexTimeout)
	defer cancel()
	client, err := s.Peers.Client(sb.To)
	if err != nil {
		return nil, err
	}
	stream, err := api.NodeStandbyIndex.Open(ctx, client, req)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	all, dec := make([]*filetree.Index, trees), gob.NewDecoder(stream)
	for i := range all {
		if all[i], err = filetree.DecodeIndex(dec); err != nil {
			return nil, err
		}
	}
	return all, nil
}
