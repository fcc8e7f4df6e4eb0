package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOnlyALoosenedPolicyIsSent(t *testing.T) {
	now := time.Unix(100, 0)
	var item state.Item
	for i, id := range []string{"policy.changed", api.ReasonPolicyLoosened} {
		event := state.Event{Kind: state.EventPolicy, Source: "rules", Reason: state.Reason{ID: id, Message: "Exempts shop"}}
		item = append(item, state.Set(state.EventKey(now, i), event))
	}
	s := statetest.New()
	data, err := state.Encode(state.Command{At: now, Items: []state.Item{item}})
	if err == nil {
		_, err = s.Apply(1, 1, data)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := receiver{}
	got := r.receive(s.View(), api.Evidence{Now: now})
	if len(got) != 1 || got[0].Reason != api.ReasonPolicyLoosened || got[0].Severity != api.NotifySeverityInfo {
		t.Errorf("got %+v", got)
	}
	if again := r.receive(s.View(), api.Evidence{Now: now}); len(again) > 0 {
		t.Errorf("sent again: %+v", again)
	}
}
