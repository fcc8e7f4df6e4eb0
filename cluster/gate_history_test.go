package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Histories mix commits, moved tags, lost tasks and changes of policy with every operation that a stack and a service
// suffice for. The check sees only the tasks, so it needs no update for a new command. GATE_SEEDS sets their number.
func TestEachNewTaskWasAllowedOrDeployed(t *testing.T) {
	t.Parallel()
	seeds, err := strconv.Atoi(cmp.Or(os.Getenv("GATE_SEEDS"), "16"))
	if err != nil {
		t.Fatal(err)
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := newGateHistory(t, seed)
			steps := []func(){h.commit, h.commit, h.changePolicy, h.moveTag, h.loseTask, h.unblock, h.operate, h.operate, h.operate}
			for i := 0; i < 120 && !t.Failed(); i++ {
				steps[h.rand.IntN(len(steps))]()
				for range 1 + h.rand.IntN(8) { // few rounds leave a rollout unfinished
					h.runNode()
				}
			}
			if len(h.seen) < 2 {
				t.Errorf("only %d tasks were created", len(h.seen))
			}
		})
	}
}

var historyTags = []string{"app:1", "app:2", "app:3", "bad:1"}

// gateRules is the model of a policy.
type gateRules struct {
	banned     string // a tag
	deniesRoot bool
}

func (p gateRules) allows(tag, digest string) bool {
	isDeniedRoot := p.deniesRoot && strings.HasSuffix(digest, "root")
	return tag != p.banned && !isDeniedRoot
}

// taskVersion is what a task runs.
type taskVersion struct{ spec, digest string }

type gateHistory struct {
	*rig
	rand     *rand.Rand
	registry *registries
	tags     map[string]string // the digest of each
	services map[string]string // the line of each in Git
	rules    []gateRules       // the one in force; two while it changes
	count    int               // numbers the commits and digests
	unset    map[string]string // by service, the variable that has no value
	approved map[string]bool   // the variables that were unset at an approval

	seen     map[string]taskVersion // by task
	deployed map[taskVersion]bool   // what has been the stable version of its service
	rollouts map[string]string      // by service, the allowed rollout that is under way, whose tasks may heal
}

func newGateHistory(t *testing.T, seed int) *gateHistory {
	t.Helper()
	h := &gateHistory{
		rig: newRig(t), rand: rand.New(rand.NewPCG(uint64(seed), 0)), registry: &registries{images: map[string]string{}},
		tags: map[string]string{}, services: map[string]string{"web": "app:1"}, rules: []gateRules{{}},
		seen: map[string]taskVersion{}, deployed: map[taskVersion]bool{}, rollouts: map[string]string{},
		unset: map[string]string{}, approved: map[string]bool{},
	}
	for _, tag := range historyTags {
		h.publish(tag, "1000")
	}
	h.install = func(n *Node) { n.Add(taskops.New(n.Host())) }
	h.push("rules", revision{id: "p0", policy: bans()})
	h.push("fleet", revision{id: "c0", stacks: "shop\n  web app:1 monitor=1ms"})
	h.start(setup{sources: withPolicySource, far: h.registry})
	h.until("shop is accepted", func(v *state.View) bool { return v.Stacks.Has("shop") })
	return h
}

func (h *gateHistory) pick(choices ...string) string { return choices[h.rand.IntN(len(choices))] }

func (h *gateHistory) nextID() string {
	h.count++
	return fmt.Sprintf("%03d", h.count)
}

func (h *gateHistory) publish(tag, user string) {
	digest := "sha256:" + h.nextID() + cmp.Or(user, "root")
	h.tags[tag] = digest
	h.registry.set(tag, digest+" "+user)
	h.registry.set(tag+"@"+digest, digest+" "+user)
	h.t.Logf("%s is %s", tag, digest)
}

func (h *gateHistory) moveTag() { h.publish(h.pick(historyTags...), h.pick("1000", "")) }

func (h *gateHistory) commit() {
	name := h.pick("web", "web", "worker", "seed")
	settings := h.pick("", "pull=always", "replicas=2", "replicas=2 canary=1,promote")
	if name == "seed" {
		settings = "job"
	}
	h.services[name] = h.pick(historyTags...) + " " + settings
	delete(h.unset, name)
	if name != "web" && h.rand.IntN(4) == 0 {
		delete(h.services, name)
	} else if h.rand.IntN(5) == 0 { // its value is only in an ignored file
		h.unset[name] = "V" + h.nextID()
		h.services[name] += " env.UNSET=" + h.unset[name]
	}
	text := "shop"
	for _, variable := range slices.Sorted(maps.Values(h.unset)) {
		text += " lacks=" + variable
	}
	for _, name := range slices.Sorted(maps.Keys(h.services)) {
		text += "\n  " + name + " " + h.services[name] + " monitor=1ms"
	}
	h.t.Logf("commit %q", text)
	h.merge("fleet", revision{id: "c" + h.nextID(), stacks: text})
}

func (h *gateHistory) changePolicy() {
	next := gateRules{banned: h.pick(append([]string{"", ""}, historyTags...)...), deniesRoot: h.rand.IntN(2) == 0}
	files := bans(next.banned)
	if next.deniesRoot {
		maps.Copy(files, onlyUsers)
	}
	h.t.Logf("policy %+v", next)
	h.rules = append(h.rules, next)
	h.merge("rules", revision{id: "p" + h.nextID(), policy: files})
	h.checkTasks(h.View())
	h.rules = h.rules[1:]
}

func (h *gateHistory) loseTask() {
	v := h.View()
	if ids := slices.Sorted(maps.Keys(maps.Collect(v.Tasks.All()))); len(ids) > 0 {
		id := h.pick(ids...)
		h.t.Logf("lose %s", id)
		lost := state.Delete[state.Task](id, 0)
		lost.Force = true
		h.put(lost)
	}
}

// unblock ends what would keep a stack from changing for most of a history.
func (h *gateHistory) unblock() {
	for _, kind := range []api.OperationKind{api.Start.Kind, api.OpResume, api.OpUnpin} {
		h.t.Logf("%s: %v", kind, h.command(api.Operation{Kind: kind}))
	}
	_, err := h.Operate(h.t.Context(), api.Operation{Kind: api.OpApprove, ID: api.NewRequestID(), Source: "fleet"})
	if h.t.Logf("approve: %v", err); err == nil {
		h.noteApproval()
	}
}

func (h *gateHistory) noteApproval() {
	for _, variable := range h.unset {
		h.approved[variable] = true
	}
}

func (h *gateHistory) operate() {
	kinds := api.OperationKinds()
	for _, f := range h.features {
		for _, o := range f.Operations {
			kinds = append(kinds, o.Kind)
		}
	}
	slices.Sort(kinds)
	service := h.pick("", "", "web", "worker", "seed")
	var valid []api.Operation
	for _, kind := range slices.Compact(kinds) {
		if op := (api.Operation{Kind: kind, ID: api.NewRequestID(), Stack: "shop", Service: service}); op.Check() == nil {
			valid = append(valid, op)
		}
	}
	// Most operations do not apply to the current state, so a step ends with the first that does.
	for _, i := range h.rand.Perm(len(valid)) {
		if res, err := h.Operate(h.t.Context(), valid[i]); err == nil {
			h.t.Logf("%s %s: %s", valid[i].Kind, service, res.Message)
			if valid[i].Kind == api.OpApprove {
				h.noteApproval()
			}
			return
		}
	}
}

// runNode checks the tasks, and reports that they do as they are told. Those of the image bad crash.
func (h *gateHistory) runNode() {
	h.leads()
	v := h.View()
	h.checkTasks(v)
	var reports []state.Change
	for id, e := range v.Tasks.All() {
		spec := v.ServiceSpec(e.Value.Spec)
		report := state.Report{Node: "n1", Attempt: 1, Images: map[string]string{spec.Name: h.seen[id].digest}}
		switch {
		case e.Value.Desired == state.DesiredStop:
			report.Phase = state.PhaseGone
		case e.Value.Desired == state.DesiredReady:
			report.Phase = state.PhaseCreated
		case spec.Job():
			report.Phase = state.PhaseComplete
		case strings.HasPrefix(spec.Main().Image, "bad"):
			report.Phase = state.PhaseWaiting
			report.Failures = 1
		default:
			report.Phase = state.PhaseRunning
			report.Health = state.HealthHealthy
		}
		if old, _ := v.Reports.Get(id); manifest.Hash(old.Value) != manifest.Hash(report) {
			reports = append(reports, state.Set(id, report))
		}
	}
	if len(reports) > 0 {
		h.put(reports...)
	}
}

func (h *gateHistory) checkTasks(v *state.View) {
	rolloutOf := func(key string) string {
		svc, _ := v.Services.Get(key)
		return fmt.Sprint(svc.Value.Target, svc.Value.Restart)
	}
	maps.DeleteFunc(h.rollouts, func(key, rollout string) bool { return rollout != rolloutOf(key) })
	for _, e := range v.Services.All() { // a refresh deploys the digest of a job without a run
		spec := v.FindSpec(e.Value.Stable)
		if spec == nil || !spec.Job() {
			continue
		}
		if c := spec.Main(); c.NextDigest != "" && h.isAllowed(c.Image, c.NextDigest) {
			h.deployed[taskVersion{e.Value.Stable, c.NextDigest}] = true
		}
	}
	for id, e := range v.Tasks.All() {
		task := &e.Value
		spec := v.ServiceSpec(task.Spec)
		svc, _ := v.Services.Get(task.Key())
		if variable := spec.Main().Env["UNSET"]; variable != "" && !h.approved[variable] {
			h.t.Errorf("%s starts without %s, which nobody has approved: %s", id, variable, task.Why.Message)
		}
		version, isKnown := h.seen[id]
		version.spec = task.Spec // it can change in place
		if !isKnown {
			tag := spec.Main().Image
			version.digest = cmp.Or(task.Images[spec.Name], h.tags[tag]) // a node resolves a tag that has no pin
			isAllowed := h.isAllowed(tag, version.digest)
			heals := h.rollouts[task.Key()] != "" && h.hasHad(version)
			if !isAllowed && !h.deployed[version] && !heals {
				h.t.Errorf("%s starts %s@%s under the policy %+v: %s", id, tag, version.digest, h.rules, task.Why.Message)
			}
			if isAllowed && task.Spec == svc.Value.Target {
				h.rollouts[task.Key()] = rolloutOf(task.Key())
			}
		}
		h.seen[id] = version
		if task.Spec == svc.Value.Stable {
			h.deployed[version] = true
		}
	}
}

func (h *gateHistory) isAllowed(tag, digest string) bool {
	return slices.ContainsFunc(h.rules, func(p gateRules) bool { return p.allows(tag, digest) })
}

func (h *gateHistory) hasHad(version taskVersion) bool {
	return slices.Contains(slices.Collect(maps.Values(h.seen)), version)
}
