package netpolicy

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOneErrorForTheTrustedProxiesOfAStack(t *testing.T) {
	deployed := func(name string, lists ...state.ProxyList) state.Change {
		return state.Set(name, state.Stack{Name: name, Applied: &state.Applied{}, ProxyLists: lists})
	}
	s := state.New()
	if _, err := s.Try(time.Now(), []state.Item{{
		state.Set("cluster", state.Cluster{Pool: []string{"10.210.0.0/15"}}),
		state.Set("n1", state.Node{Block: "10.210.0.0/19"}),
		deployed("shop", state.ProxyList{Service: "web", Setting: "command"}, state.ProxyList{Service: "api", Setting: "file /a"}),
		deployed("approved", state.ProxyList{IsApproved: true}),
		deployed("right", state.ProxyList{Covered: []string{"10.210.0.0/16"}}),
	}}); err != nil {
		t.Fatal(err)
	}
	all := proxyNotices(s.View())
	if len(all) != 1 || all[0].Stack != "shop" || all[0].Severity != api.SeverityError {
		t.Fatalf("%+v", all)
	}
	for _, want := range []string{"add 10.210.0.0/15 to", "command of shop/web", "file /a of shop/api"} {
		if !strings.Contains(all[0].Message, want) {
			t.Errorf("%q lacks %q", all[0].Message, want)
		}
	}
}
