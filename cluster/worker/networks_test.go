package worker

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCreationWaitsWhileATaskLeavesTheOldNetwork(t *testing.T) {
	create := converge.Action{Task: "shop/web.1.2", Verb: converge.Create}
	const job = "shop/migrate.1.1"
	inTheWay := map[string][]string{"front": {"old"}}
	for name, test := range map[string]struct {
		obstacles map[string][]string
		network   string        // of the job; empty if it is no longer assigned
		verb      converge.Verb // of the job, in this pass
		isBusy    bool
		isStarted bool
	}{
		"the removal starts":         {obstacles: inTheWay, network: "old", verb: converge.Remove},
		"the job is reaped":          {obstacles: inTheWay, verb: converge.Reap},
		"the removal is in progress": {obstacles: inTheWay, network: "old", isBusy: true},
		"nothing will free it":       {obstacles: inTheWay, network: "old", isStarted: true},
		"a task elsewhere stops":     {obstacles: inTheWay, network: "back", isBusy: true, isStarted: true},
		"the cause is lasting":       {network: "old", verb: converge.Remove, isBusy: true, isStarted: true},
		"another network waits": {
			obstacles: map[string][]string{"back": {"old"}}, network: "old", isBusy: true, isStarted: true,
		},
	} {
		w := New(Config{Node: "n1"})
		w.networkErrors = map[string]error{"front": errors.New("its subnet is in use")}
		w.networkObstacles = test.obstacles
		w.memoryOf(job).Network = true
		w.memoryOf(job).Busy = test.isBusy
		assigned := map[string]*converge.Assignment{create.Task: attachedTo("front")}
		if test.network != "" {
			assigned[job] = attachedTo(test.network)
		}
		got := w.withoutEarlyCreations([]converge.Action{create, {Task: job, Verb: test.verb}}, assigned)
		isStarted := slices.ContainsFunc(got, func(a converge.Action) bool { return a.Task == create.Task })
		if isStarted != test.isStarted || got[len(got)-1].Task != job {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func attachedTo(id string) *converge.Assignment {
	var a converge.Assignment
	a.Spec.Networks = []manifest.Attachment{{Network: id}}
	return &a
}

func TestObstaclesShareTheNameOrTheSubnet(t *testing.T) {
	bridge := func(id, subnet string) network.Network {
		return network.Network{ID: id, Subnet: netip.MustParsePrefix(subnet)}
	}
	outdated := []network.Network{
		bridge("front", "172.28.5.0/24"), bridge("renamed", "172.28.6.0/25"), bridge("back", "172.28.7.0/24"),
	}
	if got := obstaclesOf(bridge("front", "172.28.6.0/24"), outdated); !slices.Equal(got, []string{"front", "renamed"}) {
		t.Errorf("got %v", got)
	}
}
