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
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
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
	maxTitle   = 200  // bytes
	maxText    = 1000 // bytes
	maxPending = 20   // per subject; later ones are grouped
	retention  = 7 * 24 * time.Hour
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
	IsDown   bool               `json:"down,omitempty" since:"14"` // it is about a complete outage
	Count    int                `json:"count"`                     // of grouped changes; this is the latest
	// Entry is the [entryKey] of its incident. No receiver gets it.
	Entry string `json:"entry,omitempty" since:"15"`

	// These are added for each delivery; see Details.
	Subject   string   `json:"commitSubject,omitempty"`
	Author    string   `json:"commitAuthor,omitempty"`
	CommitURL string   `json:"commitURL,omitempty"`
	URL       string   `json:"url,omitempty"` // of the stack in the web UI
	LogLines  []string `json:"logLines,omitempty" since:"11"`
}

// isRoutine reports whether a notification needs no attention, even if it passes a filter for warnings.
func (n notification) isRoutine() bool {
	isRequested := n.Kind == kindRolledBack && n.Reason == catalog.RolloutAborted
	return isRequested || n.Severity == api.NotifySeverityInfo || n.Reason == catalog.ImageAvailable
}

func (n notification) sanitized() notification {
	n.Title = clip.Fitted(n.Title, maxTitle)
	n.Message = clip.Fitted(manifest.MaskText(strings.TrimSpace(n.Message)), maxText)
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
	Incidents map[string]incident `json:"incidents,omitempty" since:"13"` // by part
	Blips     []time.Time         `json:"blips,omitempty" since:"13"`     // log times
	Open      *problem            `json:"open,omitempty"`                 // the notice of blips, or see adoptOpenProblem
	Sequence  uint64              `json:"sequence,omitempty"`             // of the last queued occurrence
	Last      string              `json:"last,omitempty"`                 // its identity, or the reason of the last blip
	Pending   []notification      `json:"pending,omitempty"`              // not delivered yet
	Outages   []string            `json:"outages,omitempty"`              // hashes of the services that Open covers
	Receipts  map[string]receipt  `json:"receipts,omitempty" since:"15"`  // by [entryKey]
	// QuietUntil is the log time until which further drift is grouped.
	QuietUntil time.Time `json:"quietUntil,omitzero"`
	formerFields
}

func (t topic) isEmpty() bool {
	return t.Open == nil && t.Sequence == 0 && len(t.Pending)+len(t.Incidents)+len(t.Blips)+len(t.Receipts) == 0 && t.QuietUntil.IsZero()
}

func (t *topic) trackOccurrences(d destination, subject string, all []occurrence, now plan.Now) {
	reported := t.Sequence
	for _, e := range all {
		if e.sequence > reported && e.at.After(d.Since) && d.accepts(e.notification) {
			t.Sequence = max(t.Sequence, e.sequence)
			if e.identity == "" || e.identity != t.Last {
				e.Entry = entryKey(e.Severity, "", e.sequence)
				t.enqueue(subject, e.complete(), now)
			}
			t.Last = e.identity
		}
	}
}

func (d destination) window() time.Duration {
	return time.Duration(cmp.Or(d.GroupWindow, defaultGroupWindow))
}

func (d destination) delay() time.Duration {
	if d.Delay == nil {
		return defaultDelay
	}
	return time.Duration(*d.Delay)
}

// enqueue appends a notification, or groups it with the last one if the topic is quiet or full.
func (t *topic) enqueue(subject string, n notification, now plan.Now) {
	limit := maxPending
	if now.Log.Before(t.QuietUntil) {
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

// acknowledge removes the notifications that have left the queue with a result, and reports whether the topic had any of them.
func (t *topic) acknowledge(d destination, batch []notification, result string, now plan.Now) (changed bool) {
	for _, sent := range batch {
		if i := slices.IndexFunc(t.Pending, func(n notification) bool { return n.ID == sent.ID }); i >= 0 {
			t.addReceipt(&t.Pending[i], result, now)
			t.Pending, changed = slices.Delete(slices.Clone(t.Pending), i, i+1), true
			if sent.Kind == kindDrift {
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
