package processwatch

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/tasks/processwatch/execs"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	readTimeout = 250 * time.Millisecond
	// batchDelay lets events accumulate, so that a busy task does not wake the agent for each program.
	batchDelay    = 50 * time.Millisecond
	storeInterval = 2 * time.Second
	storeTimeout  = 5 * time.Second
	reopenDelay   = time.Minute
)

// agent watches one node. Its fields belong to the goroutine of run.
type agent struct {
	feature.Host
	cfg   Config
	kills *kills
	rules map[string]policy.ProgramRule
	index uint64 // up to which changes of the rules were read

	containers map[string]*container // by ID
	waiting    []pendingEvent
	reported   map[string]time.Time // by container, origin and program
	learned    map[string][]string  // by service key
	status     status

	storedAt time.Time
	storing  chan struct{} // held while a proposal is under way
}

func newAgent(host feature.Host, cfg Config, killed *kills) *agent {
	return &agent{
		Host: host, cfg: cfg, kills: killed, containers: map[string]*container{}, reported: map[string]time.Time{},
		learned: map[string][]string{}, storing: make(chan struct{}, 1),
	}
}

func (a *agent) run(ctx context.Context) error {
	defer func() { a.storing <- struct{}{} }()
	stored, _ := statuses.OnNode(a.ID).Get(a.View(), "")
	a.status = stored.Value
	for ctx.Err() == nil {
		if a.readRules(); len(a.rules) > 0 {
			err := a.watch(ctx)
			if err == nil {
				a.Logger.Info("stopped watching programs")
				continue
			}
			a.status.Error = err.Error()
			for until := time.Now().Add(reopenDelay); time.Now().Before(until) && len(a.rules) > 0; a.readRules() {
				if a.store(ctx); !ctxtime.Sleep(ctx, storeInterval) {
					return nil
				}
			}
			continue
		}
		a.status = status{}
		if len(a.changes()) > 0 {
			a.store(ctx)
			ctxtime.Sleep(ctx, storeInterval)
			continue
		}
		control.Until(ctx, a, func(*state.View) bool {
			a.readRules()
			return len(a.rules) > 0 || len(a.changes()) > 0
		})
	}
	return nil
}

func (a *agent) readRules() {
	v := a.View()
	if admission.NodeRules.Changed(v, a.index) {
		a.rules = rulesOf(v)
		for key := range a.learned {
			if a.rules[key].Action != policy.ProgramsLearn {
				delete(a.learned, key)
			}
		}
	}
	a.index = v.Index
}

// watch judges programs until there are no more rules.
func (a *agent) watch(ctx context.Context) error {
	w, err := execs.Open(execs.Dir(a.cfg.CgroupParent))
	if err != nil {
		return err
	}
	defer w.Close()
	a.Logger.Info("watching the programs of tasks")
	a.status.Error = ""
	for counted := uint64(0); len(a.rules) > 0 && ctxtime.Sleep(ctx, batchDelay); {
		events, err := w.Read(readTimeout)
		if err != nil {
			return err
		}
		a.readRules()
		a.judgeAll(ctx, events, time.Now())
		if time.Since(a.storedAt) < storeInterval {
			continue
		}
		lost, err := w.Lost()
		if err != nil {
			return err
		}
		a.countLost(lost - counted)
		counted = lost
		a.forgetOld(time.Now())
		a.store(ctx)
	}
	return nil
}

func (a *agent) countLost(count uint64) {
	if count > 0 {
		a.status.Lost, a.status.LostAt = a.status.Lost+count, time.Now().UTC()
	}
}

// changes returns what the node's records lack.
func (a *agent) changes() (items []state.Item) {
	v, ownStatus, ownLearned := a.View(), statuses.OnNode(a.ID), learned.OnNode(a.ID)
	stored, exists := ownStatus.Get(v, "")
	switch {
	case len(a.rules) == 0 && exists:
		items = append(items, state.Item{ownStatus.Delete("", stored.Version)})
	case stored.Value.Error != a.status.Error, stored.Value.Lost != a.status.Lost:
		items = append(items, state.Item{ownStatus.Set("", a.status)})
	}
	for key, e := range ownLearned.All(v) {
		if a.rules[key].Action != policy.ProgramsLearn {
			items = append(items, state.Item{ownLearned.Delete(key, e.Version)})
		}
	}
	for key, programs := range a.learned {
		e, _ := ownLearned.Get(v, key)
		all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(e.Value, programs))))
		if len(all) > len(e.Value) && len(e.Value) < maxLearned {
			items = append(items, state.Item{ownLearned.Put(key, e.Version, all[:min(len(all), maxLearned)])})
		}
	}
	return items
}

// store proposes the changes in the background, so that a missing leader delays no judgment.
func (a *agent) store(ctx context.Context) {
	a.storedAt = time.Now()
	items := a.changes()
	if len(items) == 0 {
		return
	}
	select {
	case a.storing <- struct{}{}:
		go func() {
			defer func() { <-a.storing }()
			ctx, cancel := context.WithTimeout(ctx, storeTimeout)
			defer cancel()
			_ = control.ProposeAll(ctx, a.Host, "node/"+a.ID, items) // the next round finds what is missing
		}()
	default:
	}
}
