package recovery

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// surveyInterval is the delay between attempts to resume.
	surveyInterval = 5 * time.Second
	gitTimeout     = 10 * time.Second
)

// Resumer ends the pause after a restore. It lives for one term.
type Resumer struct {
	*Service
	control.Leader
	backupAt time.Time
	reload   func()
	resumed  chan struct{}
}

// NewResumer returns the resumer for a term. It calls reload in the decision loop after it has
// replaced the state of sources and stacks.
func (s *Service) NewResumer(leader control.Leader, reload func()) *Resumer {
	p, paused := findPause(s.View())
	r := &Resumer{Service: s, Leader: leader, backupAt: p.backupAt, reload: reload, resumed: make(chan struct{})}
	if !paused {
		close(r.resumed)
	}
	return r
}

// IsPaused reports whether the leader must not schedule or replicate yet.
func (r *Resumer) IsPaused() bool {
	select {
	case <-r.resumed:
		return false
	default:
		return true
	}
}

// After delays a controller until the cluster has resumed.
func (r *Resumer) After(run func(context.Context, control.Leader) error) func(context.Context, control.Leader) error {
	return func(ctx context.Context, leader control.Leader) error {
		select {
		case <-r.resumed:
			return run(ctx, leader)
		case <-ctx.Done():
			return nil
		}
	}
}

// Run is the controller that resumes the cluster as soon as that is safe, and records why not.
func (r *Resumer) Run(ctx context.Context, _ control.Leader) error {
	for sv := newSurvivors(r.backupAt); r.IsPaused(); {
		r.survey(ctx, sv, "")
		obstacle := r.findObstacle(ctx, sv)
		err := r.Do(ctx, func() error {
			if obstacle.Message != "" {
				return r.recordObstacle(ctx, obstacle)
			}
			_, err := r.resume(ctx, sv, api.Operation{Actor: "leader"})
			return err
		})
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-r.resumed:
		case <-time.After(surveyInterval):
		}
	}
	return nil
}

// findObstacle explains why resuming could downgrade a service or repeat a job, or returns the zero Reason.
func (r *Resumer) findObstacle(ctx context.Context, sv *survivors) state.Reason {
	const approve = "run `gitopsctl approve --restore` to continue anyway, " +
		"which may replace running tasks and repeat jobs"
	if name := sv.restrictedAhead(r.View()); name != "" {
		return state.Reason{Message: "restricted worker " + name + " has a newer state"}.Advise("if you trust that machine, "+
			"adopt it with `gitopsctl approve --restore --trust %s`, or %s", name, approve)
	}
	missing := sv.missingWorkers(r.View())
	if sv.confirmed && len(missing) == 0 {
		return state.Reason{}
	}
	// Without a complete survey, only Git can show that nothing newer was deployed.
	problem := r.compareWithGit(ctx, sv, len(missing) > 0)
	switch {
	case problem == "":
		return state.Reason{}
	case len(missing) > 0:
		problem += ", and the state of " + strings.Join(missing, ", ") + " could not be read"
		return state.Reason{Message: problem}.Advise("bring those nodes back with this version of gitopsd, or %s", approve)
	}
	return state.Reason{Message: problem + ", and no surviving node confirms what was deployed"}.Advise(approve)
}

// compareWithGit describes a risky difference between Git and the latest known state, or returns "".
func (r *Resumer) compareWithGit(ctx context.Context, sv *survivors, workersMissing bool) string {
	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()
	v := sv.latest(r.View())
	for name, e := range v.Sources.All() {
		tip, err := r.cfg.ResolveTip(ctx, e.Value)
		switch {
		case err != nil:
			return "source " + name + " cannot be fetched"
		case tip.Commit != e.Value.Seen.Commit, e.Value.Seen != e.Value.Accepted:
			return "source " + name + " has newer commits"
		}
	}
	if sv.newest != nil {
		return ""
	}
	for key, spec := range undeployedServices(v) {
		if e, _ := v.Specs.Get(spec); e.Value.Service.Job() {
			return "job " + key + " changed after the backup and may already have run"
		} else if workersMissing {
			return "service " + key + " changed after the backup"
		}
	}
	// A stack that waits for approval here may have been approved after the backup.
	for name, e := range v.Stacks.All() {
		if st := e.Value; st.Applied != nil && st.Wanted.Release != st.Applied.Release && e.At.After(r.backupAt) {
			return "stack " + name + " changed after the backup"
		}
	}
	return ""
}

func (r *Resumer) recordObstacle(ctx context.Context, obstacle state.Reason) error {
	why := state.Reason{ID: catalog.RestorePending, Message: "scheduling is paused after a restore: "}.Quote(obstacle)
	if recorded, paused := Pending(r.View()); !paused || recorded.SameAs(why) {
		return nil
	}
	r.cfg.Logger.Warn("cannot resume after the restore", "problem", obstacle.Message)
	return control.ProposeAll(ctx, r, "leader", []state.Item{restoreEvent(r.Now(), "leader", r.cfg.ID, why)})
}

// Approve resumes with the best state available. op.Node optionally names a restricted worker
// whose replica may be adopted. It must not run in the decision loop.
func (r *Resumer) Approve(ctx context.Context, op api.Operation) (api.Result, error) {
	if !r.IsPaused() {
		return api.Result{}, api.Conflictf("no restore is waiting for approval")
	}
	sv := newSurvivors(r.backupAt)
	r.survey(ctx, sv, "")
	if op.Node != "" {
		id, err := api.FindNode(sv.latest(r.View()), op.Node)
		if err != nil {
			return api.Result{}, err
		}
		delete(sv.responded, id)
		if r.survey(ctx, sv, id); !sv.responded[id] {
			return api.Result{}, api.Conflictf("cannot read the state of node %s; check that it is running", op.Node)
		}
	}
	var message string
	if err := r.Do(ctx, func() (err error) { message, err = r.resume(ctx, sv, op); return err }); err != nil {
		return api.Result{}, err
	}
	return api.Result{Index: r.View().Index, Message: message}, nil
}

// resume commits the best known state and ends the pause. It can be repeated after an error,
// because nothing is replicated before its last step. It must run in the decision loop.
func (r *Resumer) resume(ctx context.Context, sv *survivors, op api.Operation) (string, error) {
	if !r.IsPaused() {
		return "scheduling has already resumed", nil
	}
	message := "scheduling resumed from the backup"
	var items []state.Item
	switch {
	case sv.newest != nil:
		// Times in the replica must not lie in the future of the log.
		if at := sv.newest.view.At; at.After(r.Now().Log) {
			if _, err := r.Propose(ctx, state.Command{Actor: op.Actor, At: at}); err != nil {
				return "", err
			}
		}
		a := adopt(r.View(), sv, r.cfg.ID)
		items, message = a.items, a.describe()
	case !sv.confirmed:
		items = dropOutdatedServices(r.View())
	}
	if err := control.ProposeAll(ctx, r, op.Actor, items); err != nil {
		return "", err
	}
	v := r.View()
	items, err := r.cfg.Secrets.Reseal(v, false)
	if err != nil {
		r.cfg.Logger.Warn("failed to reseal secrets", "err", err)
	}
	items = slices.AppendSeq(items, slices.Chunk(append(cancelVolumeRemovals(v), markAlive(v, sv.responded)...), 1))
	if err := control.ProposeAll(ctx, r, op.Actor, items); err != nil {
		return "", err
	}
	// Without a new snapshot, survivors would receive the backup first and briefly act on it.
	if err := r.cfg.Checkpoint(); err != nil {
		return "", err
	}
	event := restoreEvent(r.Now(), op.Actor, cmp.Or(op.From, r.cfg.ID),
		state.Reason{ID: ReasonResumed, Message: message})
	cmd := state.Command{Actor: op.Actor, Items: []state.Item{event}}
	if op.ID != "" {
		cmd.Request = "op/" + op.ID
	}
	if _, err := r.Propose(ctx, cmd); err != nil {
		return "", err
	}
	r.reload()
	close(r.resumed)
	return message, nil
}
