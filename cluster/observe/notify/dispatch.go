package notify

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// passInterval bounds the cost of observing, and matches the rate limit of Slack's webhooks.
	passInterval = time.Second
	// idleInterval finds notices that appear without a log entry, such as an overdue backup.
	idleInterval = time.Minute
	maxBackoff   = 5 * time.Minute
	actor        = "leader"
	// maxRefusals is how often a message is sent that only some services of an Apprise server may get.
	maxRefusals = 3
)

// dispatcher queues and delivers notifications during one term. Only its loop writes topics.
// Deliveries run concurrently, one per destination, so a slow receiver delays no other.
type dispatcher struct {
	control.State
	observe func(*state.View) *observation
	send    func(context.Context, destination, []notification) error
	details Details
	live    api.Live

	passes  map[string]*pass // the latest, by destination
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

	refusals int // with errSomeServices
	refused  int // the size of that batch, which must not grow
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
			control.Until(ctx, d, func(v *state.View) bool { return len(destinationNames(v)) > 0 })
			continue
		}
		wait := periodic.Until(idleInterval)
		for _, name := range names {
			wait = min(wait, d.startDelivery(ctx, name))
		}
		if err := d.awaitWork(ctx, v.Index, wait); err != nil {
			return err
		}
	}
	return nil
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
		d.passes = nil
		return items
	}
	o := d.observe(v)
	passes := map[string]*pass{}
	for name, to := range destinations.All(v) {
		passes[name] = advance(loadTopics(v, name), to.Value, o)
		items = append(items, storeTopics(v, name, passes[name].topics)...)
	}
	d.passes = passes
	return items
}

// loadTopics returns those of a destination.
func loadTopics(v *state.View, name string) map[string]topic {
	all := map[string]topic{}
	for key, e := range topics.Below(v, name+"/") {
		all[key[len(name)+1:]] = e.Value
	}
	return all
}

// storeTopics returns the changes that replace the topics of a destination.
func storeTopics(v *state.View, name string, next map[string]topic) (items []state.Item) {
	isKept := map[string]bool{}
	for subject, t := range next {
		key := name + "/" + subject
		isKept[key] = !t.isEmpty()
		if isKept[key] && !topics.Has(v, key, t) {
			items = append(items, state.Item{topics.Set(key, t)})
		}
	}
	for key, e := range topics.Below(v, name+"/") {
		if !isKept[key] {
			items = append(items, state.Item{topics.Delete(key, e.Version)})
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
	due := d.passes[name].due()
	wait := d.passes[name].wait
	if !exists || s.busy || len(due) == 0 {
		return wait
	}
	if backoff := time.Until(s.retryAt); backoff > 0 {
		return min(wait, backoff)
	}
	s.busy = true
	if s.refusals > 0 {
		due = due[:min(len(due), s.refused)]
	}
	d.running.Go(func() {
		batch := d.details.add(ctx, d.View(), firstBatch(to.Value.Type, due))
		if to.Value.Logs {
			addLogLines(ctx, d.live, batch)
		}
		if to.Value.Type != api.NotifyWebhook {
			omitRepeatedCommits(batch)
			batch = leadWithWorst(firstBatch(to.Value.Type, batch))
		}
		r := result{to.Value, batch, d.send(ctx, to.Value, batch)}
		select {
		case d.results <- r:
		case <-ctx.Done():
		}
	})
	return wait
}

func (d *dispatcher) finishDelivery(ctx context.Context, r result) error {
	v, now, name := d.View(), d.Now(), r.to.Name
	last, _ := deliveries.Get(v, name)
	next := delivery{LastSent: last.Value.LastSent}
	if r.err != nil {
		next.Error = clip.Fitted(r.err.Error(), maxText)
	}
	if _, isPartial := errors.AsType[*rejectedError](r.err); isPartial || r.err == nil {
		next.LastSent = now.Wall.UTC()
		r.err = nil // the other recipients must not get it again
	}
	isDone := d.senders[name].finish(r)
	if !isDone && next.Error == last.Value.Error {
		return nil
	}
	result := delivered
	if r.err != nil {
		result = dropped
	}
	items := []state.Item{{deliveries.Set(name, next)}}
	for key, e := range topics.Below(v, name+"/") {
		if isDone && e.Value.acknowledge(r.to, r.batch, result, now) {
			items = append(items, state.Item{topics.Put(key, e.Version, e.Value)})
		}
	}
	return control.ProposeAll(ctx, d, actor, items)
}

// finish reports whether a batch leaves the queue, and otherwise schedules its retry.
func (s *sender) finish(r result) (isDone bool) {
	s.busy = false
	if errors.Is(r.err, errSomeServices) {
		s.refusals++
		s.refused = len(r.batch)
	}
	if r.err == nil || s.refusals == maxRefusals {
		*s = sender{version: s.version}
		return true
	}
	s.backoff = min(max(2*s.backoff, passInterval), maxBackoff)
	delay := s.backoff
	if refused, ok := errors.AsType[*statusError](r.err); ok {
		delay = max(delay, refused.retryAfter)
	}
	s.retryAt = time.Now().Add(delay)
	return false
}
