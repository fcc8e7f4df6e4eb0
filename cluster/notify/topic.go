package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The kinds of notifications.
const (
	kindDeployed   = "deployed"
	kindRolledBack = "rolled-back"
	kindBlocked    = "blocked"
	kindDegraded   = "degraded"
	kindRecovered  = "recovered"
	kindDrift      = "drift"
	kindNodeLost   = "node-lost"
	kindBackup     = "backup"
	kindRemoved    = "removed"
	kindSecurity   = "security"
	kindNotice     = "notice"
	kindTest       = "test"
)

const (
	maxTitle           = 200  // bytes
	maxText            = 1000 // bytes
	maxPendingOutcomes = 20   // per stack; later ones are grouped
	maxPendingChanges  = 2    // per subject: the first change and the latest
	maxOutages         = 40   // remembered per subject
	recoveryDelay      = 10 * time.Second
	retention          = 7 * 24 * time.Hour
)

// notification is one reported change. Its JSON is the public webhook format.
type notification struct {
	ID       string             `json:"id"` // the same in every redelivery
	Time     time.Time          `json:"time"`
	Kind     string             `json:"kind"`
	Severity api.NotifySeverity `json:"severity"`
	Title    string             `json:"title"`
	Message  string             `json:"message,omitempty"`
	Reason   string             `json:"reason,omitempty"`
	Stack    string             `json:"stack,omitempty"`
	Node     string             `json:"node,omitempty"`
	Commit   string             `json:"commit,omitempty"`
	Task     string             `json:"task,omitempty" since:"11"` // that has failed
	Count    int                `json:"count"`                     // of grouped changes; this is the latest

	// These are added for each delivery; see Details.
	Subject   string   `json:"commitSubject,omitempty"`
	Author    string   `json:"commitAuthor,omitempty"`
	CommitURL string   `json:"commitURL,omitempty"`
	URL       string   `json:"url,omitempty"` // of the stack in the web UI
	LogLines  []string `json:"logLines,omitempty" since:"11"`
}

// isOutcome reports whether a notification is sent even if a later one follows at once.
func (n notification) isOutcome() bool {
	return n.Kind == kindDeployed || n.Kind == kindRolledBack || n.Kind == kindRemoved || n.Kind == kindSecurity
}

func (n notification) sanitized() notification {
	n.Title = truncate(n.Title, maxTitle)
	n.Message = truncate(manifest.MaskText(strings.TrimSpace(n.Message)), maxText)
	return n
}

func (d destination) accepts(n notification) bool {
	if d.Type == api.NotifyHeartbeat {
		return false
	}
	matches := func(pattern string) bool {
		ok, _ := path.Match(pattern, n.Stack) // validated by the API
		return ok && n.Stack != ""
	}
	if n.Kind == kindDeployed { // a later outage makes it a warning, but has its own message
		n.Severity = api.NotifySeverityInfo
	}
	return n.Severity.Rank() >= d.Severity.Rank() && (len(d.Stacks) == 0 || slices.ContainsFunc(d.Stacks, matches))
}

// topic is the state of one subject for one destination.
type topic struct {
	Open       *problem       `json:"open,omitempty"`
	Sequence   uint64         `json:"sequence,omitempty"` // of the last queued occurrence
	Last       string         `json:"last,omitempty"`     // its identity
	Pending    []notification `json:"pending,omitempty"`
	QuietUntil time.Time      `json:"quietUntil,omitzero"` // log time; changes are grouped until then
	// Outages has hashes of the critical causes that were sent since the subject was last calm. Only those are grouped.
	Outages []string `json:"outages,omitempty"`
	// Began is the wall time at which the problem of a queued recovery began.
	Began time.Time `json:"began,omitzero" since:"11"`
	// FlapsUntil is the log time until which another recovery is grouped, because one has just been sent.
	FlapsUntil time.Time `json:"flapsUntil,omitzero" since:"11"`
}

func (t topic) isEmpty() bool {
	return t.Open == nil && t.Sequence == 0 && len(t.Pending) == 0 && t.QuietUntil.IsZero() && t.FlapsUntil.IsZero()
}

// advance returns the topic with the subject's changes queued.
func (t topic) advance(d destination, subject string, o observation, now reconcile.Now) topic {
	isExpired := func(n notification) bool { return now.Wall.Sub(n.Time) > retention }
	t.Pending = slices.DeleteFunc(slices.Clone(t.Pending), isExpired)
	if len(t.Pending) == 0 && !now.Log.Before(t.QuietUntil) {
		t.QuietUntil = time.Time{}
		if t.Open == nil {
			t.Outages = nil
		}
	}
	if !now.Log.Before(t.FlapsUntil) {
		t.FlapsUntil = time.Time{}
	}
	s, exists := o[subject]
	if !exists && !strings.HasPrefix(subject, noticePrefix) { // a removed stack or node has not recovered
		if t.Open != nil && now.Log.Before(t.QuietUntil) { // the grouped message would be out of date
			t.Pending = nil
		}
		t.Open, t.Sequence, t.Last = nil, 0, ""
		return t
	}
	t.trackOccurrences(d, subject, s, now)
	isHeld := s.problem == nil && t.Open != nil && t.Open.Recovery != "" && o.holdsRecovery(subject, &t.Open.notification)
	if !isHeld && !s.unsettled && !(s.isAftermath && t.Open != nil) {
		if o.endsWithoutRecovery(s, t.Open) {
			t.Open = nil
		}
		t.trackProblem(d, subject, s, now)
	}
	if t.hasQueuedRecovery() && o.holdsRecovery(subject, &t.Pending[len(t.Pending)-1]) {
		t.delayRecovery(now)
	}
	return t
}

func (t *topic) trackOccurrences(d destination, subject string, s signal, now reconcile.Now) {
	reported := t.Sequence
	for _, e := range s.occurrences {
		if e.sequence > reported && e.at.After(d.Since) && d.accepts(e.notification) {
			t.Sequence = max(t.Sequence, e.sequence)
			if e.identity == "" || e.identity != t.Last {
				t.enqueue(subject, e.notification, now)
			}
			t.Last = e.identity
		}
	}
}

// delayRecovery keeps a queued recovery from being sent, until requests succeed or a new problem replaces it.
func (t *topic) delayRecovery(now reconcile.Now) {
	if t.QuietUntil.Before(now.Log.Add(recoveryDelay)) {
		t.QuietUntil = now.Log.Add(2 * recoveryDelay)
	}
}

func (t *topic) hasQueuedRecovery() bool {
	return len(t.Pending) > 0 && t.Pending[len(t.Pending)-1].Kind == kindRecovered
}

// ongoingPrefix marks the entries of [topic.Outages] that end with the open problem.
const ongoingPrefix = "open:"

// noteOutages records the critical causes of a problem, and reports whether one is new: something else is down, or the
// same is down again after another change.
func (t *topic) noteOutages(s signal) (isNew bool) {
	for _, outage := range s.outages {
		what := ongoingPrefix + shortHash(outage)
		cause := shortHash(outage + s.change)
		continues := t.Open != nil && slices.Contains(t.Outages, what)
		isNew = isNew || !continues && !slices.Contains(t.Outages, cause)
		for _, key := range []string{what, cause} {
			if !slices.Contains(t.Outages, key) {
				t.Outages = append(slices.Clip(t.Outages), key)
			}
		}
	}
	t.Outages = t.Outages[max(0, len(t.Outages)-max(maxOutages, 2*len(s.outages)+len(s.parts))):]
	return isNew
}

// noteParts records the failing services of a problem, and reports whether each was sent since the problem began.
func (t *topic) noteParts(s signal) (areKnown bool) {
	areKnown = len(s.parts) > 0
	for _, part := range s.parts {
		if key := ongoingPrefix + shortHash("part "+part); !slices.Contains(t.Outages, key) {
			t.Outages = append(slices.Clip(t.Outages), key)
			areKnown = false
		}
	}
	return areKnown
}

func (t *topic) trackProblem(d destination, subject string, s signal, now reconcile.Now) {
	switch {
	case s.problem == nil:
		t.closeProblem(subject, s, now)
	case !d.accepts(s.problem.notification), s.inherited && len(d.Stacks) == 0:
		// An open problem that became less serious stays open until it recovers.
	default:
		t.openProblem(d, subject, s, now)
	}
}

func (t *topic) openProblem(d destination, subject string, s signal, now reconcile.Now) {
	isRepeated := t.noteParts(s)
	isNewOutage := t.noteOutages(s)
	if !isNewOutage && t.Open != nil && (isRepeated || t.Open.Fingerprint == s.problem.Fingerprint) {
		return
	}
	open := *s.problem
	open.notification = open.sanitized()
	switch {
	case t.Open != nil: // the same outage has changed
		open.Time = t.Open.Time
	case t.hasQueuedRecovery() && now.Log.Before(t.QuietUntil): // it has not ended after all
		open.Time = cmp.Or(t.Began, now.Wall.UTC())
		t.QuietUntil = now.Log.Add(d.window())
	case open.Time.IsZero() || open.Time.After(now.Wall):
		open.Time = now.Wall.UTC()
	}
	t.Open = &open
	t.Began = time.Time{}
	t.enqueue(subject, open.notification, now)
	if isNewOutage {
		t.QuietUntil = time.Time{}
	}
}

// closeProblem queues the recovery of the open problem. It bypasses the severity filter, which the problem has passed.
func (t *topic) closeProblem(subject string, s signal, now reconcile.Now) {
	if t.Open != nil && t.Open.Kind == kindBlocked && t.Open.Recovery == "" { // stored by an older version
		t.Open = &problem{notification: t.Open.notification, Recovery: t.Open.Title + " is resolved"}
	}
	if t.Open != nil && t.Open.Recovery != "" && !t.Open.mayBeOutsideNote() {
		n := t.Open.notification
		n.Kind, n.Severity = kindRecovered, api.NotifySeverityInfo
		n.Title, n.Message, n.Task = t.Open.Recovery, s.remark, ""
		if n.Time.After(s.remarkAt.Add(errorMemory)) {
			n.Message = ""
		}
		if !n.Time.IsZero() { // older versions did not store it
			n.Title += " after " + formatSpan(now.Wall.Sub(n.Time))
		}
		t.Began = n.Time
		t.enqueue(subject, n, now)
		if due := now.Log.Add(recoveryDelay); t.FlapsUntil.IsZero() && due.Before(t.QuietUntil) {
			t.QuietUntil = due
		}
	}
	t.Open = nil
	hasEnded := func(key string) bool { return strings.HasPrefix(key, ongoingPrefix) }
	t.Outages = slices.DeleteFunc(slices.Clone(t.Outages), hasEnded)
}

func (d destination) window() time.Duration {
	return time.Duration(cmp.Or(d.GroupWindow, defaultGroupWindow))
}

// enqueue appends a notification, or groups it with the last one if the topic is quiet or full.
func (t *topic) enqueue(subject string, n notification, now reconcile.Now) {
	limit := maxPendingChanges
	if n.isOutcome() {
		limit = maxPendingOutcomes
	} else if now.Log.Before(t.QuietUntil) {
		limit = 1
	}
	n.Time, n.Count = now.Wall.UTC(), 1
	if last := len(t.Pending) - 1; last+1 >= limit {
		n.Count += t.Pending[last].Count
		t.Pending = slices.Clone(t.Pending[:last])
	}
	n.ID = shortHash(fmt.Sprintln(subject, now.Log.UnixNano(), len(t.Pending), n.Count))
	t.Pending = append(t.Pending, n.sanitized())
}

// acknowledge removes the delivered notifications, and reports whether the topic had any of them.
func (t *topic) acknowledge(d destination, batch []notification, now reconcile.Now) (changed bool) {
	for _, sent := range batch {
		if i := slices.IndexFunc(t.Pending, func(n notification) bool { return n.ID == sent.ID }); i >= 0 {
			t.Pending, changed = slices.Delete(slices.Clone(t.Pending), i, i+1), true
			if sent.Kind == kindRecovered { // a new outage is not held back: "is back" must not be the last word
				t.FlapsUntil = now.Log.Add(d.window())
			} else if !sent.isOutcome() {
				t.QuietUntil = now.Log.Add(d.window())
			}
		}
	}
	return changed
}

// formatSpan rounds a duration for a title: 40s, 3m or 2h5m.
func formatSpan(d time.Duration) string {
	if d = max(d, 0).Round(time.Second); d < time.Minute {
		return d.String()
	}
	return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
}

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:12])
}

// truncate returns valid UTF-8 of at most limit bytes.
func truncate(text string, limit int) string {
	const ellipsis = "…"
	if len(text) > limit {
		text = text[:limit-len(ellipsis)] + ellipsis
	}
	return strings.ToValidUTF8(text, "")
}
