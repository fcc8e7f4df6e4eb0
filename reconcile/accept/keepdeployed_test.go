package accept_test

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestKeepDeployed(t *testing.T) {
	// A step is a leader's rendering of a commit. An empty value fails to render.
	type step struct {
		commit, value string
		isFirst       bool
		want          string
	}
	for name, steps := range map[string][]step{
		"until the next commit":  {{"c1", "new", true, "old"}, {"c1", "new", false, "old"}, {"c2", "new", false, "new"}},
		"also for a new leader":  {{"c1", "new", true, "old"}, {"c1", "new", true, "old"}},
		"until a value changes":  {{"c1", "new", true, "old"}, {"c1", "set", false, "set"}},
		"after a failure":        {{"c1", "", true, "old"}, {"c1", "new", false, "old"}, {"c1", "set", false, "set"}},
		"not without a change":   {{"c1", "old", true, "old"}, {"c1", "set", false, "set"}},
		"not for a newer commit": {{"c2", "new", true, "new"}},
		"only once":              {{"c1", "old", true, "old"}, {"c1", "set", true, "set"}},
	} {
		w := newSourceWorld(t)
		deploysAsRendered(w, "c1", "env.A=old", nil)
		for i, s := range steps {
			in, err := scenario.Intake("fleet", s.commit, "shop\n  web web:1 env.A="+s.value)
			if err != nil {
				t.Fatal(err)
			}
			if s.value == "" {
				in.Bundle.Stacks = nil
			}
			in.Bundle, in.Compared = compat.KeepDeployed(w.View(), in.Bundle, s.isFirst), true
			w.Propose(accept.Revision(w.View(), in))
			stack := w.View().Stacks.Ref("shop").Value
			applied, _ := w.View().Rendered(stack.Applied.Release)
			hasNotice := slices.ContainsFunc(stack.Wanted.Problems, func(p manifest.Problem) bool { return p.Rule == manifest.RuleKept })
			if got := applied.Services[0].Main().Env["A"]; got != s.want || hasNotice != (s.want != s.value) {
				t.Errorf("%s, step %d: A is %s, want %s; the notice: %t", name, i, got, s.want, hasNotice)
			}
			if again := accept.Revision(w.View(), in); !again.Empty() {
				t.Errorf("%s, step %d does not settle", name, i)
			}
		}
	}
}

// Release 0.12.0 has reading 6, in which a mount lacked the names that differ only by case.
func TestStacksOfReading6AreKept(t *testing.T) {
	for format, want := range map[string]string{"": "old", "kubernetes": "old"} {
		w := newSourceWorld(t)
		deploysAsRendered(w, "c1", "env.A=old", nil)
		source := w.View().Sources.Ref("fleet").Value
		source.Reading = 6
		w.Put(state.Set("fleet", source))
		in, err := scenario.Intake("fleet", "c1", "shop\n  web web:1 env.A=new")
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Stacks[0].Format = format
		if got := compat.KeepDeployed(w.View(), in.Bundle, true).Stacks[0].Services[0].Main().Env["A"]; got != want {
			t.Errorf("format %q: A is %s, want %s", format, got, want)
		}
	}
}

// Release 0.10.0 has reading 4, in which an HTTPRoute's `add` replaced a header.
func TestKubernetesStackOfTheLastReleaseIsKept(t *testing.T) {
	w := newSourceWorld(t)
	deploysAsRendered(w, "c1", "env.A=old", nil)
	source := w.View().Sources.Ref("fleet").Value
	source.Reading = 4
	w.Put(state.Set("fleet", source))
	in, err := scenario.Intake("fleet", "c1", "shop\n  web web:1 env.A=new")
	if err != nil {
		t.Fatal(err)
	}
	in.Bundle.Stacks[0].Format = "kubernetes"
	if got := compat.KeepDeployed(w.View(), in.Bundle, true).Stacks[0].Services[0].Main().Env["A"]; got != "old" {
		t.Errorf("A is %s without a commit", got)
	}
}

// ${GITOPS_COMMIT:-dev} was dev up to reading 4.
func TestUpgradeKeepsAStackThatUsesTheCommit(t *testing.T) {
	for commit, want := range map[string]string{"c1": "dev", "c2": "c2"} {
		w := newSourceWorld(t)
		deploysAsRendered(w, "c1", "env.A=dev", nil)
		source := w.View().Sources.Ref("fleet").Value
		source.Reading = 4
		w.Put(state.Set("fleet", source))
		in, err := scenario.Intake("fleet", commit, "shop\n  web web:1 env.A="+commit)
		if err != nil {
			t.Fatal(err)
		}
		in.Bundle.Found[0].UsesCommit = true
		if got := compat.KeepDeployed(w.View(), in.Bundle, true).Stacks[0].Services[0].Main().Env["A"]; got != want {
			t.Errorf("commit %s: A is %s, want %s", commit, got, want)
		}
	}
}

// Up to reading 5, a scheduled run of a Compose file was retried without a restart policy.
func TestUpgradeKeepsTheRetriesOfASchedule(t *testing.T) {
	for commit, want := range map[string]manifest.RestartCondition{"c1": manifest.RestartOnFailure, "c2": manifest.RestartNever} {
		w := newSourceWorld(t)
		pushFiles(w, "c1", shopWith(`restart: on-failure, x-gitops: {schedule: "@daily"}`))
		source := w.View().Sources.Ref("fleet").Value
		source.Reading = 5
		w.Put(state.Set("fleet", source))
		b := renderFiles(w, commit, shopWith(`x-gitops: {schedule: "@daily"}`))
		if got := compat.KeepDeployed(w.View(), b, true).Stacks[0].Services[0].Restart.Condition; got != want {
			t.Errorf("commit %s: it restarts %s, want %s", commit, got, want)
		}
	}
}

// Up to reading 6, these keys were ignored with a notice.
func TestUpgradeKeepsAStackWithoutItsIgnoredKeys(t *testing.T) {
	const bound = "\nnetworks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}"
	for notice, keys := range map[string]string{
		"networks.default.driver_opts: com.docker.network.bridge.host_binding_ipv4 is ignored: put the address": "}}" + bound,
		"use_service_name_alias: false is ignored: the service name always resolves":                            "networks: {default: {use_service_name_alias: false}}}}",
		"pull_policy: daily is treated as missing; to update the image":                                         "pull_policy: daily}}",
	} {
		files := func(end string) map[string]string {
			return map[string]string{"shop/compose.yaml": "services: {web: {image: web:1, ports: ['80:80'], " + end}
		}
		w := newSourceWorld(t)
		pushFiles(w, "c1", files("}}"))
		source, stack := w.View().Sources.Ref("fleet").Value, w.View().Stacks.Ref("shop").Value
		source.Reading = 6
		stack.Wanted.Problems = []manifest.Problem{{Severity: manifest.Notice, Rule: "key-no-effect", Message: notice}}
		w.Put(state.Set("fleet", source), state.Set("shop", stack))
		deployed := manifest.Hash(compat.FindDeployed(w.View(), "shop").Stack.Services)
		for commit, want := range map[string]bool{"c1": true, "c2": false} {
			b := compat.KeepDeployed(w.View(), renderFiles(w, commit, files(keys)), true)
			if isKept := manifest.Hash(b.Stacks[0].Services) == deployed; isKept != want {
				t.Errorf("%s, commit %s: kept: %t", notice, commit, isKept)
			}
		}
	}
}

// Up to reading 6, a restart_policy without a condition replaced restart with any.
func TestUpgradeKeepsARestartPolicyWithoutCondition(t *testing.T) {
	for commit, want := range map[string]manifest.RestartCondition{"c1": manifest.RestartAny, "c2": manifest.RestartNever} {
		w := newSourceWorld(t)
		pushFiles(w, "c1", shopWith(`deploy: {restart_policy: {delay: 5s}}`))
		source := w.View().Sources.Ref("fleet").Value
		source.Reading = 6
		w.Put(state.Set("fleet", source))
		b := renderFiles(w, commit, shopWith(`restart: "no", deploy: {restart_policy: {delay: 5s}}`))
		if got := compat.KeepDeployed(w.View(), b, true).Stacks[0].Services[0].Restart.Condition; got != want {
			t.Errorf("commit %s: it restarts %s, want %s", commit, got, want)
		}
	}
}
