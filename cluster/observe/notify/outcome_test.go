package notify

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOutcomeNamesWhoAsked(t *testing.T) {
	started := time.Unix(1e9, 0)
	secret := state.Trigger{Kind: state.TriggerSecret, Names: "db-password"}
	for name, c := range map[string]struct {
		outcome state.Outcome
		event   state.Event
		at      time.Duration
		isNamed bool
	}{
		"rollback":       {state.Outcome{}, state.Event{Kind: "rollback", Stack: "shop"}, time.Millisecond, true},
		"another stack":  {state.Outcome{}, state.Event{Kind: "rollback", Stack: "blog"}, 0, false},
		"a later commit": {state.Outcome{}, state.Event{Kind: "unpin", Stack: "shop"}, -20 * time.Second, false},
		"abort":          {state.Outcome{Reason: state.Reason{ID: catalog.RolloutAborted}}, state.Event{Kind: "abort", Stack: "shop"}, time.Minute, true},
		"secret":         {state.Outcome{Trigger: secret}, state.Event{Kind: "secret.set"}, -time.Second, true},
		"an old secret":  {state.Outcome{Trigger: secret}, state.Event{Kind: "secret.set"}, -time.Hour, false},
	} {
		c.outcome.Kind, c.outcome.Started, c.outcome.Ended = state.Deployed, started, started.Add(2*time.Minute)
		c.event.Actor = "ana"
		stack := state.Stack{Name: "shop", Outcome: c.outcome, Applied: &state.Applied{}}
		n := outcomes(statetest.New().View(), stack, api.Verdict{}, state.Entry[state.Event]{Value: c.event, At: started.Add(c.at)})[0]
		if strings.HasSuffix(n.Message, "Requested by ana.") != c.isNamed {
			t.Errorf("%s: got %q", name, n.Message)
		}
	}
}

func TestAvailableImageIsSentOnceAndIsNoIncident(t *testing.T) {
	withCluster(t, api.NotifySettings{Severity: api.NotifySeverityWarning}, func(c *testCluster) {
		defer c.startRecorder()()
		why := state.Reason{ID: catalog.ImageAvailable, Message: "shop/web can be updated to web:2"}
		c.locked(func() { c.notices = []api.Notice{{Stack: "shop", Severity: api.SeverityInfo, Reason: why}} })
		c.apply(state.Set(state.EventKey(time.Now(), 0), state.Event{Time: time.Now(), Stack: "shop", Reason: why}))
		c.expect(time.Hour, "notice shop x1")
		c.expectRecord(time.Hour)
		if n := observe(c.View(), api.Evidence{}, time.Now()).occurrences["notice/shop"][0]; !n.isRoutine() {
			t.Errorf("%+v would ring", n)
		}
	})
}

func TestDroppedAlertStaysDropped(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		defer c.startRecorder()()
		c.locked(func() { c.failure = errSomeServices })
		c.apply(nodeLost)
		c.expectRecord(time.Minute, "node n1 x1 dropped (open)")
		c.locked(func() { c.failure = nil })
		c.apply(finished("shop", state.Deployed))
		c.expect(time.Minute, "deployed shop x1")
		c.expectRecord(time.Hour, "node n1 x1 dropped (open)")
	})
}

func TestRecoveryDoesNotCutTheAdviceOfAnOutcome(t *testing.T) {
	now := time.Unix(1e9, 0)
	for length, isJoined := range map[int]bool{100: true, maxText - 20: false} {
		n := notification{Kind: kindRolledBack, Stack: "shop", Message: strings.Repeat("x", length) + " push a fix"}
		p := pass{
			observation: &observation{outcomes: []occurrence{{notification: n, at: now}}},
			topics:      map[string]topic{deployPrefix + "shop": {Pending: []notification{n}}},
		}
		in := incident{Absent: now, Cleared: now, Sent: &problem{Recovery: "shop/web is running again"}}
		in.Stack = "shop"
		got := p.endsWithOutcome(&in)
		if message := p.topics[deployPrefix+"shop"].Pending[0].Message; got != isJoined || !strings.HasSuffix(message, "push a fix") {
			t.Errorf("%d bytes: joined is %t, and the message ends with %q", length, got, message[len(message)-20:])
		}
	}
}

func TestRollbackIsNamedAfterItsPinHasEnded(t *testing.T) {
	started := time.Unix(1e9, 0)
	outcome := state.Outcome{Kind: state.Deployed, Started: started, Ended: started.Add(time.Minute)}
	stack := state.Stack{Name: "shop", Outcome: outcome, Applied: &state.Applied{}}
	for kind, want := range map[string]string{"rollback": "shop: rolled back to", "unpin": "shop: deployed"} {
		request := state.Entry[state.Event]{Value: state.Event{Kind: kind, Stack: "shop", Actor: "ana"}, At: started}
		if n := outcomes(statetest.New().View(), stack, api.Verdict{}, request)[0]; !strings.HasPrefix(n.Title, want) {
			t.Errorf("after %s: got %q, want %q", kind, n.Title, want)
		}
	}
}
