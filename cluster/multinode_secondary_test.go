package cluster

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A worker is secondary unless its token says otherwise, or the cluster relies on every node.
func TestSecondaryWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		create := func(op api.Operation, share string) trust.Token {
			t.Helper()
			op.Kind = api.OpTokenCreate
			res := a.do(op)
			token, err := trust.ParseToken(string(res.Secret))
			if err != nil || !strings.Contains(res.Share, share) {
				t.Fatalf("token for %+v: %v, %q; want %q", op, err, res.Share, share)
			}
			return token
		}
		nas := a.joinWith("nas", create(api.Operation{}, "only when needed"))
		pooled := a.joinWith("pooled", create(api.Operation{Pool: true}, "any task and opens all published ports."))
		create(api.Operation{Restricted: true}, "only what Git names")
		nas.stop()
		nas.start()
		nas.until("it has registered again", func(*state.View) bool { return nas.member.IsCaughtUp() })
		agree(a, nas, pooled)
		if v := a.View(); !v.IsSecondary(nas.id()) || v.IsSecondary(pooled.id()) || v.IsSecondary(a.id()) {
			t.Fatal("only the worker without --pool must be secondary")
		}

		settings := state.Records[api.AddressSettings](state.AddressSettingsKind)
		zones := []string{"example.org"}
		for _, c := range []struct {
			reliance string
			record   state.Change
		}{
			{"", settings.Set("current", api.AddressSettings{DNSZones: zones, DNSTarget: api.DNSTargetNone})},
			{"managed DNS records", settings.Set("current", api.AddressSettings{DNSZones: zones, DNSTarget: api.DNSTargetNodes})},
			{"a health port", settings.Set("current", api.AddressSettings{HealthPort: 7000})},
			{"a hook", state.Records[struct{}](state.HookKind).Set("current", struct{}{})},
			{"a floating address", state.Records[struct{}](state.FloatingAddressKind).Set("192.0.2.9", struct{}{})},
		} {
			a.put(c.record)
			if got := a.View().RelianceOnEveryNode(); got != c.reliance || a.View().IsSecondary(nas.id()) != (got == "") {
				t.Errorf("the cluster relies on every node for %q, want %q", got, c.reliance)
			}
			create(api.Operation{}, c.reliance)
		}
		a.join("b", state.RoleServer)
		a.join("c", state.RoleServer)
		create(api.Operation{}, "because the cluster has 3 servers")
	})
}
