package accept_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/network/proxylists"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	newBlock, formerBlock = "172.16.128.0/19", "10.210.0.0/19"
	heldForProxies        = "shop:network.trusted-proxies"
)

// poolWorld is a cluster with the default pool, and one node with that block.
func poolWorld(t *testing.T, block string) *world.World {
	w := world.OneNode(t)
	w.Put(state.Set("cluster", state.Cluster{Pool: []string{"172.16.128.0/17", "172.16.0.0/17", "10.210.0.0/15", "100.64.0.0/10"}}))
	setBlock(w, "n1", block)
	return w
}

func setBlock(w *world.World, node, block string) {
	w.Put(state.Set(node, state.Node{Name: node, Block: block, Platform: "linux/amd64", Format: state.Format}))
}

// pushAndRest is like pushFiles, but the guards can read the mounted files, and the stacks are deployed.
func pushAndRest(w *world.World, commit string, files map[string]string, stored ...manifest.VariableSet) {
	w.T.Helper()
	in := accept.Intake{Source: "fleet", Bundle: renderFiles(w, commit, files, stored...), Compared: true}
	in.MountedFiles = func(m manifest.Mount) map[string]string { return map[string]string{m.Target: files["shop/"+m.Source]} }
	w.Propose(accept.Revision(w.View(), in))
	if again := accept.Revision(w.View(), in); !again.Empty() {
		w.T.Errorf("a second acceptance of %s changes something", commit)
	}
	w.Rest(func(*state.View) {})
}

// missingRanges returns what the error of a deployed stack would ask for.
func missingRanges(w *world.World, stack string) (missing string) {
	for _, list := range w.View().Stacks.Ref(stack).Value.ProxyLists {
		if !list.IsApproved {
			missing += strings.Join(proxylists.Missing(w.View(), list), " ")
		}
	}
	return missing
}

func trusting(ranges string) string { return `environment: {TRUSTED_PROXIES: "` + ranges + `"}` }

func TestTrustedProxies(t *testing.T) {
	const (
		add    = "172.16.128.0/17"
		sentry = "172.17.0.0/16 172.18.0.0/16 172.19.0.0/16 172.20.0.0/14 172.24.0.0/13 192.168.0.0/16 10.0.0.0/8"
		subnet = "{ipam: {config: [{subnet: 172.20.0.0/24}]}"
	)
	for name, c := range map[string]struct{ block, keys, file, add string }{
		"Docker's range":            {newBlock, trusting("172.16.0.0/12"), "", ""},
		"in an earlier cluster":     {formerBlock, trusting("172.16.0.0/12"), "", "10.210.0.0/15"},
		"the LAN is 172.16.0.0/16":  {formerBlock, trusting("172.16.0.0/16"), "", "10.210.0.0/15"},
		"only the former pool":      {newBlock, trusting("10.210.0.0/15"), "", add},
		"Swarm's range":             {newBlock, trusting("10.0.0.0/8"), "", add},
		"Swarm's, earlier cluster":  {formerBlock, trusting("10.0.0.0/8"), "", ""},
		"a container of Docker":     {newBlock, trusting("172.18.0.0/16"), "", add},
		"with the advised range":    {newBlock, trusting("172.18.0.0/16," + add), "", ""},
		"with the node's block":     {newBlock, trusting("172.18.0.0/16," + newBlock), "", ""},
		"with a part of the block":  {newBlock, trusting("172.18.0.0/16,172.16.128.0/26"), "", add},
		"a wide range of the pool":  {"100.64.0.0/19", trusting("172.16.0.0/12"), "", "100.64.0.0/19"},
		"everyone":                  {newBlock, trusting("0.0.0.0/0"), "", ""},
		"a LAN and one proxy":       {newBlock, trusting("10.1.2.0/24,192.168.0.0/16,172.18.0.5"), "", ""},
		"no list of proxies":        {newBlock, `environment: {no_proxy: 10.0.0.0/8}`, "", ""},
		"the host's network":        {newBlock, "network_mode: host, " + trusting("172.18.0.0/16"), "", add},
		"no network":                {newBlock, "network_mode: none, " + trusting("172.18.0.0/16"), "", ""},
		"only declared subnets":     {newBlock, trusting("10.0.0.0/8") + "}\nnetworks:\n  default: " + subnet, "", ""},
		"it names a subnet":         {newBlock, "networks: [default, front], " + trusting("172.20.0.0/16") + "}\nnetworks:\n  front: " + subnet, "", ""},
		"it names another's subnet": {newBlock, trusting("172.20.0.0/16") + "}\n  db: {image: \"db:1\", networks: [back]}\nnetworks:\n  back: " + subnet, "", add},
		"Sentry": {
			newBlock, `volumes: ["./site.conf:/site.conf:ro"]`,
			"set_real_ip_from " + strings.ReplaceAll(sentry, " ", ";\nset_real_ip_from ") + ";\n", add,
		},
	} {
		for _, isNew := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/new=", isNew), func(t *testing.T) {
				w := poolWorld(t, c.block)
				push := func(commit, keys string) {
					files := shopWith(keys)
					files["shop/site.conf"] = c.file
					pushAndRest(w, commit, files)
				}
				if !isNew {
					push("c1", "init: true")
				}
				push("c2", c.keys)
				if held := heldStacks(w); (held == heldForProxies) != (c.add != "") {
					t.Fatalf("held are %q", held)
				}
				if c.add != "" {
					if got := w.View().Stacks.Ref("shop").Value.Wanted.Reasons[0].Message; !strings.Contains(got, "add "+c.add+" to the ") {
						t.Errorf("the message is %q", got)
					}
					approveHold(w, "shop")
					push("c2", c.keys)
				}
				// The approval outlasts other changes, and the removal of the list.
				for i, keys := range []string{"hostname: later, " + c.keys, "init: true", c.keys} {
					push(fmt.Sprint("c", i+3), keys)
					if got := heldStacks(w) + missingRanges(w, "shop"); got != "" {
						t.Errorf("commit %d: %s", i+3, got)
					}
				}
			})
		}
	}
}

func TestDeployedTrustedProxiesAreReportedAndNotHeld(t *testing.T) {
	keys := trusting("172.16.0.0/12")
	for name, afterUpgrade := range map[string]string{"same commit": keys, "with a change": "init: true, " + keys} {
		t.Run(name, func(t *testing.T) {
			w := poolWorld(t, formerBlock)
			pushAndRest(w, "c1", shopWith(keys))
			approveHold(w, "shop")
			pushAndRest(w, "c1", shopWith(keys))
			e, _ := w.View().Stacks.Get("shop")
			e.Value.ProxyLists = nil // as an earlier release has left it
			w.Put(state.Put("shop", e.Version, e.Value))
			tasks := w.ShopTasks()

			for i, step := range []struct{ keys, want string }{
				{afterUpgrade, "10.210.0.0/15"},
				{"hostname: later, " + keys, "10.210.0.0/15"},
				{trusting("172.16.0.0/12,10.210.0.0/15"), ""},
				{keys, heldForProxies},
			} {
				pushAndRest(w, fmt.Sprint("c", i+2), shopWith(step.keys))
				if got := heldStacks(w) + missingRanges(w, "shop"); got != step.want {
					t.Errorf("step %d: got %q, want %q", i, got, step.want)
				}
				if i == 0 && step.keys == keys && !maps.Equal(tasks, w.ShopTasks()) {
					t.Error("the upgrade has replaced a task")
				}
			}
		})
	}
}

func TestTrustedProxiesAndLaterNodes(t *testing.T) {
	w := poolWorld(t, newBlock)
	pushAndRest(w, "c1", shopWith(trusting("172.16.0.0/12")))
	for i, step := range []struct{ block, want string }{{"172.16.0.0/19", ""}, {formerBlock, "10.210.0.0/15"}} {
		if setBlock(w, fmt.Sprint("n", i+2), step.block); missingRanges(w, "shop") != step.want {
			t.Errorf("with %s, missing are %q", step.block, missingRanges(w, "shop"))
		}
	}
	if pushAndRest(w, "c2", shopWith("init: true, "+trusting("172.16.0.0/12"))); heldStacks(w) != "" {
		t.Error("the next commit is held")
	}
}

func TestApprovedProxiesFollowARename(t *testing.T) {
	w := poolWorld(t, newBlock)
	files := shopWith(trusting("172.18.0.0/16"))
	pushAndRest(w, "c1", files)
	approveHold(w, "shop")
	pushAndRest(w, "c1", files)
	pushAndRest(w, "c2", map[string]string{"mall/compose.yaml": files["shop/compose.yaml"]})
	if got := heldStacks(w) + missingRanges(w, "mall"); got != "" {
		t.Error(got)
	}
}

func TestSealedTrustedProxies(t *testing.T) {
	for value, want := range map[string]string{"172.18.0.0/16": heldForProxies, "172.16.0.0/12": ""} {
		w := poolWorld(t, newBlock)
		pushAndRest(w, "c1", shopWith(trusting("${PROXIES}")), manifest.VariableSet{
			VariableScope: manifest.VariableScope{Stack: "shop"}, Variables: []manifest.Variable{{Name: "PROXIES", Value: value}},
		})
		stored := manifest.Canonical(w.View().Stacks.Ref("shop").Value)
		if heldStacks(w) != want || strings.Contains(string(stored), value) {
			t.Errorf("%s: held are %q: %s", value, heldStacks(w), stored)
		}
	}
}
