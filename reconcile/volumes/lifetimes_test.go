package volumes_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deployPods deploys a scenario's first stack as Kubernetes workloads, after an edit. It reports whether the plan
// announced the deletion of a volume, and whether one began.
func deployPods(w *world.World, commit, text string, edit func(*manifest.Stack)) (isPlanned, isDeleted bool) {
	in, err := scenario.Intake("fleet", commit, text)
	if err != nil {
		w.T.Fatal(err)
	}
	stack := &in.Bundle.Stacks[0]
	for i := range stack.Services {
		stack.Services[i].Kind = "Deployment"
		stack.Services[i].DNS.Domain = "cluster.local"
	}
	edit(stack)
	source := w.View().Sources.Ref("fleet").Value
	source.Approved = in.Bundle.Revision.Commit
	w.Put(state.Set("fleet", source))
	planned, err := decide.Preview(w.View(), in, plan.Now{Log: w.Now})
	if err != nil {
		w.T.Fatal(err)
	}
	w.Propose(accept.Revision(w.View(), in))
	w.Rest(func(v *state.View) {
		for _, e := range v.Volumes.All() {
			isDeleted = isDeleted || e.Value.Removing != nil
		}
	})
	return slices.ContainsFunc(planned.Steps, func(s plan.Step) bool { return s.Volume != "" }), isDeleted
}

func TestPruningSparesClaims(t *testing.T) {
	const rest = "shop prune-volumes=on\n  web web:1"
	claim := func(keep bool) func(*manifest.Stack) {
		return func(s *manifest.Stack) { s.Claims = map[string]manifest.Claim{"shop_data": {Keep: keep}} }
	}
	none := func(*manifest.Stack) {}
	for name, c := range map[string]struct {
		first, second, last func(*manifest.Stack)
		isDeleted           bool
	}{
		"removed":               {claim(false), claim(false), none, true},
		"still in Git":          {claim(false), claim(false), claim(false), false},
		"marked":                {claim(false), claim(true), none, false},
		"no longer marked":      {claim(true), claim(false), none, true},
		"removed before":        {claim(true), none, none, false},
		"of an earlier release": {(*manifest.Stack).DropLifetimes, (*manifest.Stack).DropLifetimes, none, false},
	} {
		for _, next := range []string{rest, "blog\n  blog blog:1"} {
			w := world.OneNode(t)
			deployPods(w, "c1", rest+"\n  db db:1 volume=data", c.first)
			deployPods(w, "c2", rest+"\n  db db:1 volume=data", c.second)
			isPlanned, isDeleted := deployPods(w, "c3", next, c.last)
			if isPlanned != c.isDeleted || isDeleted != c.isDeleted || w.View().Services.Ref("shop/db") != nil {
				t.Errorf("%s, then %q: planned %t, deleted %t", name, next, isPlanned, isDeleted)
			}
		}
	}
}

func TestServiceKeepsItsAddress(t *testing.T) {
	withService := func(s *manifest.Stack) {
		s.ClusterIPs = []string{"api"}
		s.Services[0].Frontends = []manifest.Frontend{{Name: "api"}}
	}
	w := world.OneNode(t)
	addresses := func() []state.ClusterIP { return w.View().Stacks.Ref("shop").Value.ClusterIPs }
	deployPods(w, "c1", "shop\n  old web:1", func(s *manifest.Stack) { // as an earlier release rendered it
		withService(s)
		s.DropLifetimes()
	})
	want := []state.ClusterIP{{Name: "api", Network: "shop_default", Addr: w.ShopVIP("old")}}
	tasks := w.ShopTasks()

	if deployPods(w, "c1", "shop\n  old web:1", withService); addresses() != nil {
		t.Errorf("the upgrade alone gave %v", addresses())
	}
	deployPods(w, "c2", "shop\n  old web:1", withService)
	if !slices.Equal(addresses(), want) || w.ShopVIP("old") == want[0].Addr || !maps.Equal(tasks, w.ShopTasks()) {
		t.Errorf("the next commit gave %v, want %v; tasks %v, before %v", addresses(), want, w.ShopTasks(), tasks)
	}
	if deployPods(w, "c3", "shop\n  new web:1", withService); !slices.Equal(addresses(), want) {
		t.Errorf("a rename gave %v, want %v", addresses(), want)
	}
	if deployPods(w, "c4", "shop\n  new web:1", func(*manifest.Stack) {}); addresses() != nil {
		t.Errorf("a removed Service has %v", addresses())
	}
}

func TestCollectKeepsTheSecretOfARoute(t *testing.T) {
	const name = manifest.SealedPrefix + "shop/shop/Secret/tls/tls.crt"
	w := world.OneNode(t)
	w.Put(state.Set(name, state.Secret{Name: name, Stack: "shop", Ref: "one"}))
	deployPods(w, "c1", "shop\n  web web:1", func(s *manifest.Stack) { s.Secrets = []manifest.Secret{{Name: name, Ref: "one"}} })
	if w.Propose(gc.Collect(w.View())); w.View().Secrets.Ref(name) == nil {
		t.Error("a secret of the applied release was deleted")
	}
}

// A claim without a namespace is named after its stack, so it has another name once it has moved.
func TestPruningSparesAMovedClaim(t *testing.T) {
	const other = "\nblog\n  blog blog:1"
	claim := func(s *manifest.Stack) { s.Claims = map[string]manifest.Claim{s.Name + "_data": {}} }
	for first, isUnrelated := range map[string]bool{other: false, other + " volume=data": true} {
		w := world.OneNode(t)
		deployPods(w, "c1", "shop prune-volumes=on\n  web web:1\n  db db:1 volume=data"+first, claim)
		isPlanned, isDeleted := deployPods(w, "c2", first[1:]+"\nshop prune-volumes=on\n  web web:1", claim)
		if isPlanned != isUnrelated || isDeleted != isUnrelated {
			t.Errorf("beside %q: planned %t, deleted %t", first, isPlanned, isDeleted)
		}
	}
}

func TestAdviceForAClaimInAnotherStack(t *testing.T) {
	w := world.OneNode(t)
	deployPods(w, "c1", "shop\n  web web:1\n  db db:1 volume=data", func(*manifest.Stack) {})
	in, err := scenario.Intake("fleet", "c2", "blog\n  db db:1 volume=data\nshop\n  web web:1")
	if err != nil {
		t.Fatal(err)
	}
	in.Bundle.Stacks[0].Services[0].Kind = "Deployment"
	w.Propose(accept.Revision(w.View(), in))
	waiting := fmt.Sprint(w.AwaitedApprovals())
	if !strings.Contains(waiting, "set `namespace: shop` in the metadata of the claim and its workload") {
		t.Errorf("the revision waits with %s", waiting)
	}
}

// A Service whose selector changes takes its node port from one workload to another, and no task restarts.
func TestPortMovesInPlaceWithoutAGap(t *testing.T) {
	const blue, green = "shop\n  blue web:1 port=8080:80\n  green web:1", "shop\n  blue web:1\n  green web:1 port=8080:80"
	w := world.OneNode(t)
	deployPods(w, "c0", blue, func(*manifest.Stack) {})
	tasks := w.ShopTasks()
	for i, text := range []string{green, blue} {
		in, err := scenario.Intake("fleet", fmt.Sprint("c", i+1), text)
		if err != nil {
			t.Fatal(err)
		}
		for k := range in.Bundle.Stacks[0].Services {
			in.Bundle.Stacks[0].Services[k].Kind = "Deployment"
			in.Bundle.Stacks[0].Services[k].DNS.Domain = "cluster.local"
		}
		w.Propose(accept.Revision(w.View(), in))
		w.Rest(func(v *state.View) {
			published := endpoints.Publish(v, endpoints.Services(v, endpoints.Observer{}), "n1")
			if len(published) != 1 || len(published[0].Backends) == 0 {
				t.Errorf("commit %d: the port leads to %+v", i+1, published)
			}
		})
		if !maps.Equal(tasks, w.ShopTasks()) {
			t.Errorf("commit %d: the tasks are %v, want %v", i+1, w.ShopTasks(), tasks)
		}
	}
}

func TestServiceOutlivesAFailedUpdate(t *testing.T) {
	for name, change := range map[string]func(*manifest.Stack){"switched": world.Selecting(1, "api"), "renamed": world.Selecting(0, "api2")} {
		w := world.OneNode(t)
		deployPods(w, "c1", "shop\n  blue web:1\n  green web:1", world.Selecting(0, "api"))
		before := endpoints.ClusterIPs(w.View())
		deployPods(w, "c2", "shop\n  blue web:1\n  green crash:1 order=start-first", change)
		after := endpoints.ClusterIPs(w.View())
		if len(after) != 1 || after[0] != before[0] {
			t.Fatalf("%s: the Services are %v, want %v", name, after, before)
		}
		if behind := endpoints.Behind(after[0], w.Endpoints()); len(behind) != 1 || behind[0].Key != "shop/blue" {
			t.Errorf("%s: %d workloads are behind it, with the outcome %+v", name, len(behind), w.OutcomeOf("shop"))
		}
	}
}
