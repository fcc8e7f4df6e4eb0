package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/repo"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPolicyDirectoryIsWatched(t *testing.T) {
	dir := t.TempDir()
	o := &options{dataDir: t.TempDir(), policyDir: t.TempDir(), policyLevel: "enforce"}
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(o.policyDir, "exemptions.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	apps := repo.New(t, filepath.Join(dir, "apps.git"))
	apps.Commit("a stack", repo.Files{"vpn/compose.yaml": "services: {wg: {image: wg:1, cap_add: [NET_ADMIN]}}\n"})
	node, _ := agent(t, filepath.Join(dir, "agent"))
	w := &policyWatcher{opts: o, node: node}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = w.run(ctx, nil) })
	defer running.Wait()
	defer cancel()
	operate(t, node, api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "apps", URL: apps.Dir(), Yes: true}})
	is := func(want state.Decision) func(*state.View) bool {
		return func(v *state.View) bool {
			e, _ := v.Stacks.Get("vpn")
			return e.Value.Wanted.Decision == want
		}
	}
	until(t, node, "the stack is blocked", is(state.DecisionBlocked))
	write("exemptions: [{rule: baseline/capabilities, stack: vpn, reason: a VPN, until: never}]\n")
	until(t, node, "the exemption applies", is(state.DecisionAccepted))

	write("exemptions: [{rule: baseline/capabilities}]\n")
	wait.Until(t, time.Minute, "the refusal", func() bool { // an empty file, seen while it is written, is only a note
		notices := w.notices(node.View())
		return len(notices) == 1 && notices[0].Severity != api.SeverityInfo
	})
	if notice := w.notices(node.View())[0]; !strings.Contains(notice.Message, "exemptions.yaml:1") || !is(state.DecisionAccepted)(node.View()) {
		t.Errorf("the last valid policy must stay in force: %+v", notice)
	}
	if engine, err := o.policy(t.Context()); err != nil || len(engine.Overview().Exemptions) != 1 {
		t.Errorf("a restart must use the last valid policy: %v", err)
	}
	write("exemptions: []\n")
	until(t, node, "the stack is blocked again", is(state.DecisionBlocked))

	falco := []byte("- rule: shell\n  condition: spawned_process\n")
	if err := os.WriteFile(filepath.Join(o.policyDir, "falco.yaml"), falco, 0o600); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, time.Minute, "the notice of a file without effect", func() bool {
		notices := w.notices(node.View())
		return len(notices) == 1 && notices[0].ID == "policy/foreign-file" && notices[0].Severity == api.SeverityInfo
	})
}
