package network

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// ownTable keeps an nft process running, which alone may change the table that the commands create.
func ownTable(t *testing.T) (apply func(commands, want string)) {
	t.Helper()
	nft := needTool(t, "nft")
	cmd := exec.Command(nft, "--interactive")
	input, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	t.Cleanup(func() { input.Close(); cmd.Wait() })
	return func(commands, want string) {
		fmt.Fprintln(input, commands)
		wait.Until(t, patient, "nft applies "+commands, func() bool {
			return strings.Contains(run(t, "", nft, "list", "ruleset"), want)
		})
	}
}

func TestLabLockedFirewall(t *testing.T) {
	if !inLab(t) {
		return
	}
	apply := ownTable(t)
	apply("add table inet locked { flags owner; }; "+
		"add chain inet locked forward { type filter hook forward priority 0; policy drop; }; "+
		"add chain inet locked input { type filter hook input priority 0; policy drop; }", "hook input")
	run(t, "table inet open { chain forward { type filter hook forward priority 0; policy drop; }; }", "nft", "-f", "-")
	m := newLab(t)
	got, err := m.Prepare(t.Context())
	if err != nil || len(got.Problems) != 1 || !strings.Contains(got.Blocked, "inet locked forward, inet locked input") {
		t.Errorf("Prepare returned %+v, %v; want both locked chains reported", got, err)
	}
	if rules := run(t, "", "nft", "list", "table", "inet", "open"); !strings.Contains(rules, "gl3x-b*") {
		t.Errorf("the chain after the locked ones was not opened:\n%s", rules)
	}
	if host := m.InspectHost(); len(host.LockedChains) != 2 || !strings.Contains(host.LockedFix, "gl3x-b*") {
		t.Errorf("InspectHost returned %+v; want both locked chains and a fix", host)
	}

	apply(`add rule inet locked forward iifname "gl3x-b*" accept`, `"gl3x-b*" accept`)
	if got, err := m.Prepare(t.Context()); err != nil || len(got.Problems) != 0 || got.Blocked != "" {
		t.Errorf("after the owner added a rule for the bridges, Prepare returned %+v, %v", got, err)
	}
	if locked := m.InspectHost().LockedChains; len(locked) != 0 {
		t.Errorf("after the owner added a rule for the bridges, InspectHost reports %v", locked)
	}
}
