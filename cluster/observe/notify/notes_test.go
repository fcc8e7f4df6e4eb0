package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// keepNotices shows a receiver a healthy stack with some notices for five minutes, and returns what it gets.
func (r *receiver) keepNotices(start time.Time, notices ...api.Notice) (sent []notification) {
	v := statetest.New().View()
	for after := time.Duration(0); after < 5*time.Minute; after += 10 * time.Second {
		e := shopWith("well", start.Add(after))
		e.Notices = notices
		sent = append(sent, r.step(v, e)...)
	}
	return sent
}

func noticeOfShop(id string, severity api.Severity) api.Notice {
	return api.Notice{Stack: "shop", Severity: severity, Reason: state.Reason{ID: id, Message: "something is so"}}
}

func TestNotesAreNotSent(t *testing.T) {
	for _, c := range []struct {
		id       string
		severity api.Severity
		isSent   bool
	}{
		{"files.edited", api.SeverityInfo, false},
		{"files.replaced", api.SeverityInfo, false},
		{"files.left-behind", api.SeverityInfo, false},
		{"files.left-behind", api.SeverityWarning, true},
		{"job.image-missing", api.SeverityInfo, false},
		{"job.image-missing", api.SeverityWarning, true},
		{"process.no-service", api.SeverityInfo, false},
		{"source.local", api.SeverityInfo, false},
		{"image.available", api.SeverityInfo, false}, // its event is sent
		{"volume.data-missing", api.SeverityInfo, true},
		{"from-a.newer-node", api.SeverityInfo, true},
	} {
		r := receiver{to: api.NotifySettings{Type: api.NotifyWebhook, Severity: api.NotifySeverityWarning}}
		sent := r.keepNotices(time.Unix(1e9, 0), noticeOfShop(c.id, c.severity))
		if isWarning := len(sent) == 1 && sent[0].Severity == api.NotifySeverityWarning; isWarning != c.isSent || len(sent) > 1 {
			t.Errorf("%s as %s: sent %+v", c.id, c.severity, sent)
		}
	}
}

// The releases up to 0.10.0 have sent notes, so an upgrade leaves the same state as a warning that has become a note.
func TestSentProblemEndsOnlyWithItsNote(t *testing.T) {
	const id = "files.left-behind"
	r := receiver{to: atOnce}
	start := time.Unix(1e9, 0)
	if sent := r.keepNotices(start, noticeOfShop(id, api.SeverityWarning)); len(sent) != 1 {
		t.Fatalf("the warning sent %+v", sent)
	}
	if sent := r.keepNotices(start.Add(5*time.Minute), noticeOfShop(id, api.SeverityInfo)); len(sent) != 0 {
		t.Errorf("the note sent %+v", sent)
	}
	if sent := r.keepNotices(start.Add(10 * time.Minute)); len(sent) != 1 || sent[0].Kind != kindRecovered {
		t.Errorf("the end of the note sent %+v", sent)
	}
}
