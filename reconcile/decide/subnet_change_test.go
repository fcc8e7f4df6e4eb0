package decide_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	newSubnet    = "shop subnet=default,172.28.5.0/24"
	withSubnet   = "\n migrate done:1 job\n other other:1 replicas=2\n web web:1 after=migrate:completed"
	networkIsOld = "OutOfSync, Healthy; Deployed\n  network-kept"
)

func TestChangedSubnetRestartsItsOnlyStack(t *testing.T) {
	r := newReleaseWorld(t, "shop"+withSubnet+"\n dropped dropped:1")
	plan := r.deploy(newSubnet+withSubnet+" address=172.28.5.10", "")
	r.expectText(plan, "replace  shop/other: restarts with network shop_default")
	if strings.Contains(plan, "refuse") {
		t.Error(plan)
	}
	r.expectText(r.tasksOf("web")[0].Addrs["shop_default"], "172.28.5.10")
	r.expectText(r.tasksOf("other")[1].Addrs["shop_default"], "172.28.5.")
	r.expectDigests("migrate", "old")

	failing := strings.Replace(withSubnet, "web:1", "crash:2", 1)
	r.deploy("shop subnet=default,172.28.6.0/24"+failing+" address=172.28.6.10", "shop RolledBack")
	r.expectText(r.tasksOf("web")[0].Addrs["shop_default"], "172.28.5.10")
}

func TestSharedSubnetChangesWithTheAdvisedCommands(t *testing.T) {
	const services = "\n web web:1 net=site@site\nblog\n web web:1 net=site@site\n migrate done:1 job net=site@site"
	r := newReleaseWorld(t, "shop"+services)
	plan := r.deploy("shop subnet=site@site,172.28.5.0/24"+services, "")
	r.expectText(plan, "`gitopsctl stop shop`, `gitopsctl stop blog`, and then `gitopsctl start shop`, `gitopsctl start blog`")
	r.expectText(r.do("status shop", ""), networkIsOld)
	r.expectText(r.tasksOf("web")[0].ID, "web.1.1")
	for _, stack := range []string{"shop", "blog"} {
		r.put(state.Holds.Set(state.HoldName(stack, "user"), state.Hold{Reason: state.Reason{ID: "service.stopped"}}))
	}
	r.expect("")
	for _, stack := range []string{"shop", "blog"} {
		e, _ := state.Holds.Get(r.view(), state.HoldName(stack, "user"))
		r.put(state.Holds.Delete(state.HoldName(stack, "user"), e.Version))
		r.expect("")
		r.expectText(r.do("status "+stack, ""), "Synced, Healthy, Ready")
	}
	r.expectText(r.tasksOf("web")[0].Addrs["site"], "172.28.5.")
}

func TestOverlappingSubnetStopsNothing(t *testing.T) {
	const blog = "\nblog subnet=default,172.28.5.0/24\n web web:1 global"
	r := newReleaseWorld(t, "shop"+withSubnet+blog)
	r.expectText(r.deploy(newSubnet+withSubnet+blog, ""), "overlaps network blog_default")
	r.expectText(r.tasksOf("web")[0].ID, "web.1.1")
}

func TestSubnetThatWasLeftUnappliedRestartsNothing(t *testing.T) {
	r := newReleaseWorld(t, newSubnet+withSubnet)
	e, _ := r.view().Networks.Get("shop_default")
	e.Value.Gateway = "172.28.5.254"
	r.put(state.Set("shop_default", e.Value))
	r.deploy(newSubnet+withSubnet+" env.A=1", "")
	r.expectText(r.do("status", ""), networkIsOld)
	r.expectText(r.tasksOf("other")[0].ID, "other.1.1")
}

func TestSubnetWithTheAddressOfANodeStopsNothing(t *testing.T) {
	r := newReleaseWorld(t, "shop"+withSubnet)
	id := r.tasksOf("web")[0].Node
	e, _ := r.view().Nodes.Get(id)
	e.Value.Addr = "172.28.5.9"
	r.put(state.Set(id, e.Value))
	r.expectText(r.deploy(newSubnet+withSubnet, ""), "overlaps the address of")
	r.expectText(r.tasksOf("web")[0].ID, "web.1.1")
}
