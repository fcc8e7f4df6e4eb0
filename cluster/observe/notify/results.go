package notify

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/plan"
)

// This file says what has become of the notification of an incident.

const (
	unaddressed, filtered, tooShort, inhibited = "no destination", "filtered", "too short", "explained by another"
	dropped, queued, delivered                 = "dropped", "queued", "sent"
)

// deliveryOrder ranks the deliveries of an incident. Among several destinations, the last one counts.
var deliveryOrder = []string{unaddressed, filtered, tooShort, inhibited, dropped, queued, delivered}

// receipt is written when a notification leaves the queue. It is kept until the record has had time to copy it.
type receipt struct {
	Result string    `json:"result"` // dropped or delivered
	At     time.Time `json:"at"`     // log time
	Queued time.Time `json:"queued"` // wall time
}

// entryKey tells the entries of one topic apart. An occurrence has a sequence, and a problem may have a part.
func entryKey(severity api.NotifySeverity, part string, sequence uint64) string {
	return fmt.Sprint(severity, "/", part, "/", sequence)
}

// addReceipt notes the result of a notification that the record may list.
func (t *topic) addReceipt(n *notification, result string, now plan.Now) {
	if n.Entry == "" || n.Severity == api.NotifySeverityInfo {
		return
	}
	all := map[string]receipt{}
	maps.Copy(all, t.Receipts)
	all[n.Entry] = receipt{result, now.Log, n.Time}
	t.Receipts = all
}

// deliveryOf returns the best result among the destinations that existed at a log time.
func (r *recording) deliveryOf(e *journal.Entry, at time.Time) string {
	n := notification{Stack: e.Stack, Severity: api.NotifySeverityWarning}
	if isError(e) {
		n.Severity = api.NotifySeverityError
	}
	key := entryKey(n.Severity, e.Part, e.Sequence)
	best := unaddressed
	if e.Delivery != queued {
		best = cmp.Or(e.Delivery, best)
	}
	for name, to := range destinations.All(r.view) {
		t, _ := topics.Get(r.view, name+"/"+e.Topic)
		in := t.Value.Incidents[e.Part]
		last, hasLeft := t.Value.Receipts[key]
		isFiring := in.is(announced) || t.Value.Open != nil
		result := tooShort
		switch {
		case to.Value.Type == api.NotifyHeartbeat, to.Value.Since.After(at):
			continue
		case !to.Value.accepts(n):
			result = filtered
		case e.Sequence > t.Value.Sequence, slices.ContainsFunc(t.Value.Pending, func(n notification) bool { return n.Entry == key }):
			result = queued
		case hasLeft && (isFiring || e.Sequence > 0 || last.Queued.After(cmp.Or(e.Began, r.now.Wall).Add(-time.Second))):
			result = last.Result
		case in.IsEffect:
			result = inhibited
		}
		best = deliveryOrder[max(slices.Index(deliveryOrder, best), slices.Index(deliveryOrder, result))]
	}
	return best
}

func hasFired(delivery string) bool {
	return slices.Contains([]string{dropped, queued, delivered}, delivery)
}
