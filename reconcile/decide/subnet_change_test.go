package decide_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	newSubnet    = "shop subnet=default,172.28.5.0/24"
	withSubnet   = "\n migrate done:1 job\n other other:1 replicas=2\n web web:1 after=migrate:completed"
	networkIsOld = "OutOfSync, Healthy; Deployed\n  network-kept"
)

func TestChangedSubnetRestartsItsOnlyStack(t *testing.T) {
	r := world.NewShop(t, "shop"+withSubnet+"\n dropped dropped:1")
	plan := r.Deploy(newSubnet+withSubnet+" address=172.28.5.10", "")
	r.ExpectText(plan, "replace  shop/other: restarts with network shop_default")
	if strings.Contains(plan, "refuse") {
		t.Error(plan)
	}
	r.ExpectText(r.TasksOf("web")[0].Addrs["shop_default"], "172.28.5.10")
	r.ExpectText(r.TasksOf("other")[1].Addrs["shop_default"], "172.28.5.")
	r.ExpectDigests("migrate", "old")

	failing := strings.Replace(withSubnet, "web:1", "crash:2", 1)
	r.Deploy("shop subnet=default,172.28.6.0/24"+failing+" address=172.28.6.10", "shop RolledBack")
	r.ExpectText(r.TasksOf("web")[0].Addrs["shop_default"], "172.28.5.10")
}

func TestSharedSubnetChangesWithTheAdvisedCommands(t *testing.T) {
	const services = "\n web web:1 net=site@site\nblog\n web web:1 net=site@site\n migrate done:1 job net=site@site"
	r := world.NewShop(t, "shop"+services)
	plan := r.Deploy("shop subnet=site@site,172.28.5.0/24"+services, "")
	r.ExpectText(plan, "`gitopsctl stop shop`, `gitopsctl stop blog`, and then `gitopsctl start shop`, `gitopsctl start blog`")
	r.ExpectText(r.Do("status shop", ""), networkIsOld)
	r.ExpectText(r.TasksOf("web")[0].ID, "web.1.1")
	for _, stack := range []string{"shop", "blog"} {
		r.Put(state.Holds.Set(state.HoldName(stack, "user"), state.Hold{Reason: state.Reason{ID: "service.stopped"}}))
	}
	r.Expect("")
	for _, stack := range []string{"shop", "blog"} {
		e, _ := state.Holds.Get(r.View(), state.HoldName(stack, "user"))
		r.Put(state.Holds.Delete(state.HoldName(stack, "user"), e.Version))
		r.Expect("")
		r.ExpectText(r.Do("status "+stack, ""), "Synced, Healthy, Ready")
	}
	r.ExpectText(r.TasksOf("web")[0].Addrs["site"], "172.28.5.")
}

func TestOverlappingSubnetStopsNothing(t *testing.T) {
	const blog = "\nblog subnet=default,172.28.5.0/24\n web web:1 global"
	r := world.NewShop(t, "shop"+withSubnet+blog)
	r.ExpectText(r.Deploy(newSubnet+withSubnet+blog, ""), "overlaps network blog_default")
	r.ExpectText(r.TasksOf("web")[0].ID, "web.1.1")
}

func TestSubnetThatWasLeftUnappliedRestartsNothing(t *testing.T) {
	r := world.NewShop(t, newSubnet+withSubnet)
	e, _ := r.View().Networks.Get("shop_default")
	e.Value.Gateway = "172.28.5.254"
	r.Put(state.Set("shop_default", e.Value))
	r.Deploy(newSubnet+withSubnet+" env.A=1", "")
	r.ExpectText(r.Do("status", ""), networkIsOld)
	r.ExpectText(r.TasksOf("other")[0].ID, "other.1.1")
}

func TestSubnetWithTheAddressOfANodeStopsNothing(t *testing.T) {
	r := world.NewShop(t, "shop"+withSubnet)
	id := r.TasksOf("web")[0].Node
	e, _ := r.View().Nodes.Get(id)
	e.Value.Addr = "172.28.5.9"
	r.Put(state.Set(id, e.Value))
	r.ExpectText(r.Deploy(newSubnet+withSubnet, ""), "overlaps the address of")
	r.ExpectText(r.TasksOf("web")[0].ID, "web.1.1")
}
