package standby

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/standby/replica"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file runs a node's share of each phase.

const (
	reportRetry = 250 * time.Millisecond
	phaseRetry  = 10 * time.Second
)

// job is this node's work in one phase of a standby.
type job struct {
	*service
	sb      volumes.Standby
	lastErr string // so that it is logged once
}

// runAgent keeps one job per standby.
func (s *service) runAgent(ctx context.Context, _ control.State) error {
	control.RunJobs(ctx, s.State, volumes.Standbys, func(v *state.View) map[string]control.Job {
		s.forgetEnded(v)
		due := map[string]control.Job{}
		for id, e := range volumes.Standbys.All(v) {
			if e.Value.Worker() == s.ID && !e.Value.Progress(v).Done && !e.Value.AwaitsOldData(v) {
				due[id] = &job{service: s, sb: e.Value}
			}
		}
		return due
	})
	return nil
}

// forgetEnded frees the state of the copies that are no longer updated.
func (s *service) forgetEnded(v *state.View) {
	for _, byID := range []*sync.Map{&s.senders, &s.pullers} {
		for id := range byID.Range {
			if e, _ := volumes.Standbys.Get(v, id.(string)); !e.Value.IsActive() {
				byID.Delete(id)
			}
		}
	}
	for id := range s.lastPasses.Range {
		if _, exists := volumes.Standbys.Get(v, id.(string)); !exists {
			s.lastPasses.Delete(id)
		}
	}
}

// IsCurrent implements [control.Job].
func (j *job) IsCurrent(v *state.View) bool {
	e, _ := volumes.Standbys.Get(v, j.sb.ID)
	return e.Value.Phase == j.sb.Phase && e.Value.Since.Equal(j.sb.Since)
}

// Run implements [control.Job].
func (j *job) Run(ctx context.Context) {
	// The first report proves that the replica is current, so that a node that replays its log repeats nothing.
	last, _ := volumes.StandbyReports.OnNode(j.ID).Get(j.View(), j.sb.ID)
	r := volumes.StandbyReport{Copy: last.Value.Copy, OldData: last.Value.OldData}
	if !j.report(ctx, r) {
		return
	}
	if j.sb.Phase == volumes.StandbyCopying {
		if j.sb.Reverses != "" && r.Copy.Taken.IsZero() {
			j.reportAdopted(ctx)
		}
		j.keepCopy(ctx)
		return
	}
	for ; ctx.Err() == nil; ctxtime.Sleep(ctx, phaseRetry) {
		err := j.perform(ctx, &r)
		r.Done, r.Error = err == nil, j.describe(err)
		if !j.report(ctx, r) || r.Done {
			return
		}
	}
}

// describe returns an error as it is reported, and logs it if it is new.
func (j *job) describe(err error) string {
	text := ""
	if err != nil {
		text = strings.ReplaceAll(fmt.Sprintf("%.1000s", err), "\n", "; ")
	}
	if text != "" && text != j.lastErr {
		j.Logger.Warn("standby work failed", "service", j.sb.Name(), "phase", string(j.sb.Phase), "err", text)
	}
	j.lastErr = text
	return text
}

// report commits a report and waits until the replica has it. It returns false if the phase is over.
func (j *job) report(ctx context.Context, r volumes.StandbyReport) bool {
	r.Phase, r.Since = j.sb.Phase, j.sb.Since
	reports := volumes.StandbyReports.OnNode(j.ID)
	for ; ctx.Err() == nil; ctxtime.Sleep(ctx, reportRetry) {
		v := j.View()
		if !j.IsCurrent(v) || j.sb.Progress(v).Done {
			return false
		}
		if !r.Copy.Taken.IsZero() {
			r.Age = time.Since(r.Copy.Taken)
		}
		old, _ := reports.Get(v, j.sb.ID)
		item := state.Item{reports.Put(j.sb.ID, old.Version, r)}
		if res, err := j.Propose(ctx, state.Command{Actor: "node/" + j.ID, Items: []state.Item{item}}); err == nil {
			return control.Until(ctx, j.State, func(v *state.View) bool { return v.Index >= res.Index }) && j.IsCurrent(j.View())
		}
	}
	return false
}

func (j *job) copyDir() string { return filepath.Join(j.workDir(), "standby-"+j.sb.ID) }

func (j *job) openCopy() (replica.Copy, error) {
	c := replica.Copy{Dir: j.copyDir()}
	dirs, err := j.directories(&j.sb)
	for _, d := range dirs {
		c.Trees = append(c.Trees, d.Staged())
		prepareErr := d.Prepare()
		err = errors.Join(err, prepareErr)
	}
	return c, err
}

// perform does the work of a phase other than copying, and adds its results to the report.
func (j *job) perform(ctx context.Context, r *volumes.StandbyReport) error {
	if j.sb.IsActive() && j.sb.Failover.Switch {
		return j.takeSwitchPass(ctx, r)
	}
	if j.sb.Phase == volumes.StandbyPreparing {
		c, err := j.openCopy()
		if err == nil {
			r.Copy, err = c.Recover()
		}
		return err
	}
	dirs, err := j.directories(&j.sb)
	if err != nil {
		return err
	}
	if j.sb.Phase == volumes.StandbyRetiring {
		r.OldData = nil
		if !control.Until(ctx, j.State, j.sb.CanRetire) {
			return ctx.Err()
		}
	}
	if j.sb.Phase == volumes.StandbyInstalling {
		if err := (replica.Copy{Dir: j.copyDir()}).CheckTaken(j.sb.Failover.Taken); err != nil {
			return err
		}
	}
	if err := j.setAsideCopy(ctx, dirs); err != nil {
		return err
	}
	vols := j.sb.Volumes.Outermost()
	for i, d := range dirs {
		switch {
		case j.sb.Phase == volumes.StandbyInstalling:
			err = d.Install()
		case j.sb.Phase != volumes.StandbyRetiring:
			err = d.Discard()
		case !workflow.IsTracked(j.View(), j.ID, vols[i]): // otherwise an operator has brought the volume back
			err = d.Retire()
		}
		if err != nil {
			return fmt.Errorf("volume %s: %w", vols[i].Name, err)
		}
		if old := d.Replaced(); old != "" && j.sb.Phase == volumes.StandbyRetiring {
			r.OldData = append(r.OldData, old)
		} else if old != "" {
			j.Logger.Warn("set aside a directory that was in the way of a failover", "path", old)
		}
	}
	if j.sb.Phase == volumes.StandbyRetiring {
		if err := j.reuseOldData(dirs, r); err != nil {
			return err
		}
	}
	return os.RemoveAll(j.copyDir())
}
