package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestSecurityEventsAreSentOnce(t *testing.T) {
	now := plan.Now{Log: time.Unix(100, 0), Wall: time.Unix(100, 0)}
	event := state.Event{Kind: api.EventSecurity, Stack: "shop", Service: "web", Reason: state.Reason{ID: "image.vulnerable"}}
	s := statetest.New()
	data, err := state.Encode(state.Command{At: now.Log, Items: []state.Item{{state.Set(state.EventKey(now.Log, 0), event)}}})
	if err == nil {
		_, err = s.Apply(1, 1, data)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := receiver{}
	got := r.receive(s.View(), api.Evidence{Now: now.Wall})
	if len(got) != 1 || got[0].Title != "shop/web: an image has known vulnerabilities" || got[0].Count != 1 {
		t.Errorf("got %+v", got)
	}
}
