package notify

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// This file keeps an effect from being sent to a destination that gets its cause.

type inhibition int

const (
	notInhibited inhibition = iota
	awaitsCause             // its cause is pending
	explained               // by a sent alert, or by a command
)

// maxEffectLag is how much later than a needed service another may be seen to fail, and still count as its effect. It
// covers two periodic requests of a site.
const maxEffectLag = 10 * time.Minute

func (p *pass) inhibitionOf(in *incident, a *alert, hasReturned bool) (by inhibition) {
	if !p.hasReached(a.IntendedUntil) {
		return explained
	}
	for _, cause := range p.causesOf(in, a) {
		if p.incident(cause.key).is(announced) || p.now.Log.Before(cause.IntendedUntil) {
			return explained
		}
		if !p.hasReached(in.Began.Add(alerting.MaxGrace)) { // a cause that comes and goes may never fire
			by = awaitsCause
			if !hasReturned { // its earlier failure had another cause
				p.backdate(cause, in.Pending)
			}
		}
	}
	return by
}

// backdate starts the delay of a cause when its effect was seen, if that was earlier.
func (p *pass) backdate(cause *alert, seen time.Time) {
	in := p.incident(cause.key)
	if seen.IsZero() || !seen.Before(in.Pending) {
		return
	}
	in.Pending = seen
	p.store(cause.key, in)
	p.hasReached(seen.Add(p.to.delay()))
}

// causesOf returns the other alerts of the destination that account for one.
func (p *pass) causesOf(in *incident, a *alert) (causes []*alert) {
	// The failed backup of one stack does not stand for that of another.
	if cause := p.representativeOf(a.CausedBy); cause != nil && cause != a && (a.Repository == "" || cause.Stack == "") {
		causes = append(causes, cause)
	}
	var related []*alert
	for _, subject := range a.Suspects {
		related = append(related, p.representativeOf(subject))
	}
	for _, other := range p.alerts { // sites are requested in turn, so one that needs this one may have been sent first
		if a.Site != "" && slices.Contains(other.Suspects, a.Subject) && p.incident(other.key).is(announced) {
			related = append(related, other)
		}
		isMissing := other.CausedBy == a.Subject && other.Reason == catalog.BackupSnapshotMissing
		if isMissing && p.incident(other.key).is(announced) { // as by an earlier release
			causes = append(causes, other)
		}
	}
	for _, cause := range related {
		if cause == nil || cause == a {
			continue
		}
		began := p.incident(cause.key).Began
		if in.IsEffect || began.IsZero() || in.Began.Sub(began) < maxEffectLag {
			causes = append(causes, cause)
		}
	}
	return causes
}

// representativeOf returns the alert through which the destination learns of a cause: the cause itself, or else one of
// its effects. It returns nil if there is none.
func (p *pass) representativeOf(subject string) (found *alert) {
	for _, a := range p.byCause[subject] {
		switch {
		case !p.receives(a):
		case a.CausedBy == "", p.incident(a.key).is(announced):
			return a
		case found == nil:
			found = a
		}
	}
	return found
}

// receives reports whether an alert passes the destination's filters. A stack's copy of its source's concern is only
// for those that do not get the source's.
func (p *pass) receives(a *alert) bool {
	return p.to.accepts(a.problem.notification) && (!a.Inherited || len(p.to.Stacks) > 0)
}
