package notify

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// passInterval bounds the cost of observing, and matches the rate limit of Slack's webhooks.
	passInterval = time.Second
	// idleInterval finds notices that appear without a log entry, such as an overdue backup.
	idleInterval  = time.Minute
	maxBackoff    = 5 * time.Minute
	maxRetryAfter = time.Hour
	actor         = "leader"
)

// dispatcher queues and delivers notifications during one term. Only its loop writes topics.
// Deliveries run concurrently, one per destination, so a slow receiver delays no other.
type dispatcher struct {
	control.State
	observe func(*state.View) observation
	send    func(context.Context, destination, []notification) error
	details Details
	live    api.Live

	senders map[string]*sender
	results chan result
	running sync.WaitGroup
}

// sender is the retry state of one version of a destination.
type sender struct {
	version uint64
	busy    bool
	backoff time.Duration
	retryAt time.Time
}

type result struct {
	to    destination
	batch []notification
	err   error
}

func (d *dispatcher) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer d.running.Wait()
	defer cancel()
	d.senders, d.results = map[string]*sender{}, make(chan result)
	for ctx.Err() == nil {
		v := d.View()
		names := destinationNames(v)
		if err := control.ProposeAll(ctx, d, actor, d.plan(v, names)); err != nil {
			return err
		}
		if len(names) == 0 {
			d.awaitDestination(ctx, v)
			continue
		}
		wait := idleInterval
		for _, name := range names {
			wait = min(wait, d.startDelivery(ctx, name))
		}
		if err := d.awaitWork(ctx, v.Index, wait); err != nil {
			return err
		}
	}
	return nil
}

func (d *dispatcher) awaitDestination(ctx context.Context, v *state.View) {
	for ; len(destinationNames(v)) == 0; v = d.View() {
		select {
		case <-ctx.Done():
			return
		case <-d.Changed(v.Index):
		}
	}
}

// awaitWork records finished deliveries until the next pass is due.
func (d *dispatcher) awaitWork(ctx context.Context, index uint64, wait time.Duration) error {
	earliest := time.Now().Add(passInterval)
	timer := time.NewTimer(max(wait, passInterval))
	defer timer.Stop()
	changed := d.Changed(index)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			return nil
		case <-changed:
			changed = nil
		case r := <-d.results:
			if err := d.finishDelivery(ctx, r); err != nil {
				return err
			}
		}
		timer.Reset(time.Until(earliest))
	}
}

// plan returns the changes that update all topics and delete the records of removed destinations.
func (d *dispatcher) plan(v *state.View, names []string) (items []state.Item) {
	for _, prefix := range []string{topics.Key(""), deliveries.Key("")} {
		for key, e := range v.Records.Below(prefix) {
			if owner, _, _ := strings.Cut(key[len(prefix):], "/"); !slices.Contains(names, owner) {
				items = append(items, state.Item{state.Delete[state.Record](key, e.Version)})
			}
		}
	}
	if len(names) == 0 {
		return items
	}
	o := d.observe(v)
	for _, to := range destinations.All(v) {
		items = append(items, d.planTopics(v, to.Value, o)...)
	}
	return items
}

func (d *dispatcher) planTopics(v *state.View, to destination, o observation) (items []state.Item) {
	now, prefix := d.Now(), to.Name+"/"
	stored := make(map[string]state.Entry[topic], len(o))
	for subject := range o {
		stored[subject] = state.Entry[topic]{}
	}
	for key, e := range topics.Below(v, prefix) {
		stored[key[len(prefix):]] = e
	}
	for subject, e := range stored {
		switch next := e.Value.advance(to, subject, o, now); {
		case next.isEmpty() && e.Version != 0:
			items = append(items, state.Item{topics.Delete(prefix+subject, e.Version)})
		case !next.isEmpty() && !reflect.DeepEqual(next, e.Value):
			items = append(items, state.Item{topics.Put(prefix+subject, e.Version, next)})
		}
	}
	return items
}

// startDelivery sends the notifications that are due, and returns when to check again.
func (d *dispatcher) startDelivery(ctx context.Context, name string) time.Duration {
	to, exists := destinations.Get(d.View(), name)
	s := d.senders[name]
	if s == nil || (!s.busy && s.version != to.Version) { // corrected settings are tried at once
		s = &sender{version: to.Version}
		d.senders[name] = s
	}
	if !exists || s.busy {
		return idleInterval
	}
	if wait := time.Until(s.retryAt); wait > 0 {
		return wait
	}
	due, wait := d.due(name)
	if len(due) == 0 {
		return wait
	}
	s.busy = true
	d.running.Go(func() {
		batch := d.details.add(ctx, d.View(), firstBatch(to.Value.Type, due))
		if to.Value.Logs {
			addLogLines(ctx, d.live, batch)
		}
		batch = firstBatch(to.Value.Type, batch)
		r := result{to.Value, batch, d.send(ctx, to.Value, batch)}
		select {
		case d.results <- r:
		case <-ctx.Done():
		}
	})
	return wait
}

// due returns the notifications that may be sent, oldest first, and the time until more may be.
func (d *dispatcher) due(name string) (due []notification, wait time.Duration) {
	now, wait := d.Now(), idleInterval
	for _, e := range topics.Below(d.View(), name+"/") {
		if quiet := e.Value.QuietUntil.Sub(now.Log); quiet > 0 {
			wait = min(wait, quiet)
		} else {
			due = append(due, e.Value.Pending...)
		}
	}
	slices.SortStableFunc(due, func(a, b notification) int { return a.Time.Compare(b.Time) })
	return due, wait
}

func (d *dispatcher) finishDelivery(ctx context.Context, r result) error {
	v, now, name := d.View(), d.Now(), r.to.Name
	partial := ""
	if rejected, ok := errors.AsType[*rejectedError](r.err); ok { // the other recipients must not get it again
		partial, r.err = truncate(rejected.Error(), maxText), nil
	}
	d.senders[name].finish(r.err)
	if r.err != nil {
		last, _ := deliveries.Get(v, name)
		failed := delivery{LastSent: last.Value.LastSent, Error: truncate(r.err.Error(), maxText)}
		if failed.Error == last.Value.Error {
			return nil
		}
		return control.ProposeAll(ctx, d, actor, []state.Item{{deliveries.Set(name, failed)}})
	}
	items := []state.Item{{deliveries.Set(name, delivery{LastSent: now.Wall.UTC(), Error: partial})}}
	for key, e := range topics.Below(v, name+"/") {
		if e.Value.acknowledge(r.to, r.batch, now) {
			items = append(items, state.Item{topics.Put(key, e.Version, e.Value)})
		}
	}
	return control.ProposeAll(ctx, d, actor, items)
}

func (s *sender) finish(err error) {
	s.busy = false
	if err == nil {
		s.backoff = 0
		return
	}
	s.backoff = min(max(2*s.backoff, passInterval), maxBackoff)
	delay := s.backoff
	if refused, ok := errors.AsType[*statusError](err); ok {
		delay = max(delay, min(refused.retryAfter, maxRetryAfter))
	}
	s.retryAt = time.Now().Add(delay)
}
