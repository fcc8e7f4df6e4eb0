package notify

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file is the pure step that the dispatcher repeats for each destination.

// commitWait is how long a successful deployment waits for the others of its commit, to share their message.
const commitWait = 30 * time.Second

// Progress is what a destination has been sent, and what is pending for it. The zero value is that of a new one.
type Progress struct{ topics map[string]topic }

// Step returns what a destination gets now, as the JSON list of a webhook, and the time until more may be due although
// the state stays the same. It changes nothing, and assumes that each delivery succeeds.
func Step(before Progress, to api.NotifySettings, v *state.View, e api.Evidence, logTime time.Time) (
	after Progress, sent []byte, wait time.Duration,
) {
	p := advance(before.topics, destination{NotifySettings: to}, observe(v, e, logTime))
	due := p.due()
	for subject, t := range p.topics {
		t.acknowledge(p.to, due, delivered, p.now)
		p.topics[subject] = t
	}
	return Progress{p.topics}, manifest.Canonical(due), p.wait
}

// pass applies one observation to the topics of one destination.
type pass struct {
	*observation
	to     destination
	topics map[string]topic // by subject
	wait   time.Duration    // until the first deadline
}

// advance queues what has changed. It does not modify the stored topics.
func advance(stored map[string]topic, to destination, o *observation) *pass {
	p := &pass{observation: o, to: to, topics: map[string]topic{}, wait: idleInterval}
	for subject, t := range stored {
		p.topics[subject] = t.current(o.now)
	}
	for subject, all := range o.occurrences {
		t := p.topics[subject]
		t.trackOccurrences(to, subject, all, o.now)
		p.topics[subject] = t
	}
	for _, subject := range state.Keys(stored) {
		p.adoptOpenProblem(subject)
		p.clearIncidents(subject)
	}
	for _, a := range o.alerts {
		if in := p.incident(a.key); p.receives(a) || in.is(announced) {
			p.store(a.key, p.advancePresent(in, a))
		}
	}
	for _, a := range o.crashes {
		p.noteCrash(a)
	}
	for _, subject := range state.Keys(p.topics) {
		p.finishTopic(subject)
	}
	maps.DeleteFunc(p.topics, func(_ string, t topic) bool { return t.isEmpty() })
	return p
}

func (p *pass) clearIncidents(subject string) {
	all := p.topics[subject].Incidents
	for _, part := range state.Keys(all) {
		key := incidentKey{subject, part}
		if a := p.byKey[key]; a != nil && (p.receives(a) || all[part].is(announced)) {
			continue
		}
		in, hasEnded := p.advanceAbsent(key, all[part])
		if all[part] = in; hasEnded {
			delete(all, part)
		}
	}
}

func (p *pass) finishTopic(subject string) {
	if strings.HasPrefix(subject, blipPrefix) {
		p.advanceBlips(subject)
		return
	}
	t := p.topics[subject]
	t.Open, t.Outages = nil, nil // adoptOpenProblem has converted them
	if _, exists := p.occurrences[subject]; !exists {
		t.Sequence = 0
		t.Last = ""
	}
	p.topics[subject] = t
}

func (p *pass) incident(key incidentKey) incident { return p.topics[key.subject].Incidents[key.part] }

func (p *pass) store(key incidentKey, in incident) {
	t := p.topics[key.subject]
	if t.Incidents == nil {
		t.Incidents = map[string]incident{}
	}
	t.Incidents[key.part] = in
	p.topics[key.subject] = t
}

func (p *pass) enqueue(subject string, n notification) {
	t := p.topics[subject]
	t.enqueue(subject, n, p.now)
	p.topics[subject] = t
}

// hasReached reports whether a log time has come. If not, the next pass is due by then.
func (p *pass) hasReached(at time.Time) bool {
	wait := at.Sub(p.now.Log)
	if wait > 0 {
		p.wait = min(p.wait, wait)
	}
	return wait <= 0
}

func (p *pass) wallTime(log time.Time) time.Time { return p.now.Wall.Add(log.Sub(p.now.Log)).UTC() }

// due returns the notifications that may be sent, oldest first. Any that cannot wait takes the others along.
func (p *pass) due() (due []notification) {
	for _, subject := range state.Keys(p.topics) {
		if t := p.topics[subject]; p.hasReached(t.QuietUntil) {
			due = append(due, t.Pending...)
		}
	}
	if !slices.ContainsFunc(due, func(n notification) bool { return !p.awaitsCommit(n) }) {
		return nil
	}
	slices.SortStableFunc(due, func(a, b notification) int { return a.Time.Compare(b.Time) })
	return due
}

func (p *pass) awaitsCommit(n notification) bool {
	isSuccess := n.Kind == kindDeployed && n.Severity == api.NotifySeverityInfo
	age := p.now.Wall.Sub(n.Time).Abs() // the clock of an earlier leader may have been ahead
	switch {
	case !isSuccess || p.to.Type == api.NotifyWebhook:
		return false
	case p.hasSentOutage(n.Stack, clearing): // it is about to say that this is over
		return !p.hasReached(p.now.Log.Add(alerting.MaxGap - age))
	}
	return p.isDeploying[n.Commit] && !p.hasReached(p.now.Log.Add(commitWait-age))
}

// current returns a copy of a stored topic, without what has expired.
func (t topic) current(now plan.Now) topic {
	isExpired := func(n notification) bool { return now.Wall.Sub(n.Time) > retention }
	for i := range t.Pending {
		if isExpired(t.Pending[i]) {
			t.addReceipt(&t.Pending[i], dropped, now)
		}
	}
	t.Pending = slices.DeleteFunc(slices.Clone(t.Pending), isExpired)
	if t.Receipts = maps.Clone(t.Receipts); len(t.Incidents) == 0 && t.Open == nil {
		maps.DeleteFunc(t.Receipts, func(_ string, r receipt) bool { return now.Log.Sub(r.At) > reopenWindow })
	}
	t.Incidents = maps.Clone(t.Incidents)
	t.formerFields = formerFields{}
	if isOfProblem := t.Sequence == 0; isOfProblem || !now.Log.Before(t.QuietUntil) {
		t.QuietUntil = time.Time{}
	}
	return t
}
