package standby

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/standby/replica"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file keeps the copy up to date.

const (
	// stallTimeout ends a pass that delivers nothing. It exceeds the longest pause.
	stallTimeout = 5 * time.Minute
	// rescanInterval is how often the copy is read again, so that damage to unchanged pages is repaired.
	rescanInterval = 24 * time.Hour
	// Images are pulled again at this interval, because unused ones may be pruned.
	prefetchInterval = 10 * time.Minute
	prefetchTimeout  = 10 * time.Minute
	prefetchRetry    = 30 * time.Second
	// The first retry comes after minRetry, and later ones back off to the standby's interval.
	minRetry = 2 * time.Second
)

// scan is the index of a copy, while the node with the original may ask for it.
type scan struct {
	name    string
	indexes []*filetree.Index
}

// puller is the state between passes. It outlives a phase, so that a switchover needs no scan.
type puller struct {
	*job
	base       string // the pass that the copy is at, or "" if only a scan can tell
	scanned    time.Time
	failures   int                  // of passes, in a row
	restored   time.Time            // the last restore of the original when the last pass began
	began      time.Time            // the log time then
	prefetched map[string]time.Time // by task
}

// puller returns the puller of the job's standby. The jobs of one standby never overlap.
func (j *job) puller() *puller {
	stored, _ := j.pullers.LoadOrStore(j.sb.ID, new(puller))
	p := stored.(*puller)
	p.job = j
	return p
}

// keepCopy pulls a pass at each interval, and after each restore, job and rollout, until ctx ends.
func (j *job) keepCopy(ctx context.Context) {
	p := j.puller()
	var prefetchFailed time.Time
	for retry := minRetry; ctx.Err() == nil; {
		began := time.Now()
		stamp, err := p.update(ctx)
		p.failures++
		if err == nil || p.isOriginalBusy() {
			p.failures = 0
		}
		r := volumes.StandbyReport{Copy: stamp, Error: j.describe(err), Failures: p.failures}
		r.NoSpace = errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) // errors of the sender are only text
		if ctx.Err() != nil || !j.report(ctx, r) {
			return
		}
		if time.Since(prefetchFailed) > prefetchRetry {
			if err := p.prefetch(ctx); err != nil && ctx.Err() == nil {
				prefetchFailed = time.Now()
				p.Logger.Warn("failed to pull an image ahead of a failover", "service", p.sb.Name(), "err", err)
			}
		}
		delay := 24 * time.Hour
		if err != nil {
			delay, retry = retry, min(2*retry, delay)
		} else {
			retry = minRetry
		}
		// The service runs for at least as long as it was paused, even if passes take longer than the interval.
		ctxtime.Sleep(ctx, max(stamp.Pause, time.Second/2))
		for ctx.Err() == nil { // a commit may shorten the interval
			v := j.View()
			e, _ := volumes.Standbys.Get(v, j.sb.ID)
			left := min(delay, e.Value.Policy.Interval.Std()) - time.Since(began)
			if left <= 0 || e.Value.Restored.After(p.restored) || failover.LastChange(v, &e.Value).After(p.began) {
				break
			}
			select {
			case <-ctx.Done():
			case <-j.Changed(v.Index):
			case <-time.After(left):
			}
		}
	}
}

// isOriginalBusy reports whether passes are expected to fail, for a cause that is reported elsewhere.
func (p *puller) isOriginalBusy() bool {
	v := p.View()
	return nodes.IsLost(v, p.sb.From()) || p.sb.Volumes.ReplacedBy(v) != ""
}

// update runs one pass, and returns what the copy holds afterward.
func (p *puller) update(ctx context.Context) (volumes.StandbyCopy, error) {
	v := p.View()
	e, exists := volumes.Standbys.Get(v, p.sb.ID)
	if !exists {
		e.Value = p.sb
	}
	p.restored, p.began = e.Value.LastRestore(v), v.At
	if last := failover.LastChange(v, &e.Value); last.After(p.began) {
		p.began = last
	}
	c, err := p.openCopy()
	if err != nil {
		return volumes.StandbyCopy{}, err
	}
	c.Restored, c.Began = p.restored, p.began
	before, err := c.Recover()
	isScanDue := p.sb.Phase == volumes.StandbyCopying && time.Since(p.scanned) > rescanInterval
	if err != nil || before.Taken.IsZero() || isScanDue {
		p.base = ""
	}
	if err != nil {
		return before, err
	}
	if nodes.IsLost(p.View(), p.sb.From()) {
		return before, fmt.Errorf("%s is unreachable", p.View().NodeName(p.sb.From()))
	}
	failed := p.pull(ctx, c)
	after, err := c.Recover()
	if err != nil || failed != nil && !after.Taken.Equal(before.Taken) {
		p.base = ""
	}
	return after, cmp.Or(failed, err)
}

func (p *puller) pull(ctx context.Context, c replica.Copy) error {
	req := api.StandbyPassRequest{ID: p.sb.ID, Index: p.View().Index, Base: p.base, Pass: api.NewRequestID()}
	if req.Base != "" {
		if err := p.receive(ctx, c, req); api.KindOf(err) != api.NotFound { // the other agent has restarted
			return err
		}
	}
	indexes, err := c.Scan(ctx)
	if err != nil {
		return err
	}
	p.base, p.scanned = api.NewRequestID(), time.Now()
	p.scans.Store(p.sb.ID, scan{p.base, indexes})
	defer p.scans.Delete(p.sb.ID)
	req.Base, req.Scanned = p.base, true
	return p.receive(ctx, c, req)
}

func (p *puller) receive(ctx context.Context, c replica.Copy, req api.StandbyPassRequest) error {
	client, err := p.Peers.Client(p.sb.From())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stall, asked := time.AfterFunc(stallTimeout, cancel), time.Now()
	defer stall.Stop()
	stream, err := api.NodeStandbyPass.Open(ctx, client, req)
	if err != nil {
		return err
	}
	defer stream.Close()
	if err := c.Receive(watchedReader{stream, stall}, req.Pass, asked); err != nil {
		return err
	}
	p.base = req.Pass
	return nil
}

// watchedReader postpones a timer with each read.
type watchedReader struct {
	io.Reader
	stall *time.Timer
}

func (r watchedReader) Read(p []byte) (int, error) {
	r.stall.Reset(stallTimeout)
	return r.Reader.Read(p)
}

// prefetch keeps image downloads out of a failover. One that fails or is interrupted is repeated at the next call.
func (p *puller) prefetch(ctx context.Context) (failed error) {
	ctx, cancel := context.WithTimeout(ctx, prefetchTimeout)
	defer cancel()
	v, last := p.View(), p.prefetched
	p.prefetched = map[string]time.Time{}
	for _, id := range p.sb.Volumes.Tasks(v) {
		if r, _ := v.Reports.Get(id); !r.Value.Running() {
			continue
		}
		p.prefetched[id] = last[id]
		if time.Since(last[id]) < prefetchInterval {
			continue
		}
		err := p.Worker.Prefetch(ctx, v, id)
		failed = cmp.Or(failed, err)
		if err == nil {
			p.prefetched[id] = time.Now()
		}
	}
	return failed
}

// sendIndex serves the index of a copy to the node with the original, and to nobody else.
func (s *service) sendIndex(ctx context.Context, _ api.Reader, req api.StandbyPassRequest, w io.Writer) error {
	e, ok := volumes.Standbys.Get(s.View(), req.ID)
	if !ok || e.Value.From() != api.CallerOf(ctx).Node {
		return api.Deniedf("", "this node has no standby copy of the calling node's data")
	}
	stored, _ := s.scans.Load(req.ID)
	found, ok := stored.(scan)
	if !ok || found.name != req.Base {
		return api.Conflictf("the pass has ended")
	}
	out := bufio.NewWriterSize(w, 64<<10)
	enc := gob.NewEncoder(out)
	for _, index := range found.indexes {
		if err := index.Encode(enc); err != nil {
			return err
		}
	}
	return out.Flush()
}
