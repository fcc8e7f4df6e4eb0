package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestSiteMayStartSlowlyAfterAReboot(t *testing.T) {
	booted := time.Now()
	store := state.New()
	if _, err := store.Try(booted, []state.Item{{state.Put("n", 0, state.Node{Name: "n", Booted: booted})}}); err != nil {
		t.Fatal(err)
	}
	shop := reconcile.StackStatus{Name: "shop", Down: state.Reason{ID: reconcile.ReasonRouteErrors, Message: "shop.test answers 502"}}
	for after, wantsAlarm := range map[time.Duration]bool{returnGrace / 2: false, returnGrace * 2: true} {
		o := observe(store.View(), api.Evidence{Now: booted.Add(after), Stacks: []reconcile.StackStatus{shop}})
		if hasAlarm := o["health/shop"].problem != nil; hasAlarm != wantsAlarm {
			t.Errorf("%s after the reboot: alarm %v, want %v", after, hasAlarm, wantsAlarm)
		}
	}
}
