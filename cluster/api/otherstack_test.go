package api

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestErrorsPointToAnotherStacksDeployment(t *testing.T) {
	began := time.Unix(1e9, 0)
	shop := reconcile.StackStatus{Name: "shop", Source: "apps", Down: state.Reason{ID: reconcile.ReasonRouteErrors}, DownSince: began}
	shop.Networks = []string{"shop_default", "data"}
	for name, c := range map[string]struct {
		source string
		before time.Duration
		want   string
	}{
		"just before":  {"apps", 20 * time.Second, "the errors began when stack db got the new value of secret pw"},
		"long before":  {"apps", time.Hour, ""},
		"afterwards":   {"apps", -time.Minute, ""},
		"unconnected":  {"apps", 20 * time.Second, ""},
		"another team": {"other", 20 * time.Second, ""},
	} {
		at := began.Add(-c.before)
		db := reconcile.StackStatus{Name: "db", Source: c.source, Ready: true, Outcome: state.Outcome{
			Kind: state.Deployed, Started: at, Ended: at, Trigger: state.Trigger{Kind: state.TriggerSecret, Names: "pw"},
		}}
		db.Networks = []string{"data"}
		if name == "unconnected" {
			db.Networks = []string{"db_default"}
		}
		if got := Concerns(Evidence{Stacks: []reconcile.StackStatus{db, shop}})[0].Hint; got != c.want {
			t.Errorf("%s: the hint is %q, want %q", name, got, c.want)
		}
	}
}
