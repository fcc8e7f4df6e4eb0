package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// TestLeaseOfAnAgentThatHangs has an agent renew the lease of a program, a keeper kill what has none, and then the agent stopped with SIGSTOP, and ended: the program is dead
// when its lease is over, neither earlier nor later.
func TestLeaseOfAnAgentThatHangs(t *testing.T) {
	if testing.Short() {
		t.Skip("needs root and waits for real leases to expire")
	}
	for _, sig := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		for late := true; late && !t.Failed(); {
			t.Run(sig.String(), func(t *testing.T) { late = agentThatHangs(t, sig) })
		}
	}
}

// agentThatHangs returns whether the agent was late before it was stopped, as on a machine that stalls: the program was killed rightly then, and nothing is learnt.
func agentThatHangs(t *testing.T, sig syscall.Signal) (late bool) {
	run := t.TempDir()
	group := cgroupOf(t, "gitops-keeper-test/"+filepath.Base(filepath.Dir(run))+strings.ReplaceAll(sig.String(), " ", "-"))
	agent := keeper(t.Context())
	agent.Env = append(agent.Env, "KEEPER_TEST_AGENT="+run+"="+group.path)
	start(t, agent)
	wait.Until(t, time.Minute, "the agent to write its leases", func() bool { _, err := os.Stat(lease.File(run)); return err == nil })
	keep := keeper(t.Context(), "lease", lease.File(run))
	keep.Stderr = os.Stderr
	start(t, keep)
	program := exec.Command("sleep", "1000") // alone: a child that it has before it is in the group would stay
	start(t, program)
	group.add(t, program.Process.Pid)
	began := lease.Now()
	wait.Until(t, time.Minute, "a lease to come and go", func() bool { return lease.Now() > began+3*agentLease/2 })
	if len(group.members(t)) == 0 {
		wait.Until(t, time.Minute, "the agent to be late, for a program was killed that has its lease renewed", func() bool { _, err := os.Stat(lateFile(run)); return err == nil })
		return true
	}
	if err := agent.Process.Signal(sig); err != nil {
		t.Fatal(err)
	}
	stopped := lease.Now()
	wait.Until(t, time.Minute, "the program to be killed", func() bool { return len(group.members(t)) == 0 })
	t.Logf("dead %s after the agent was stopped", lease.Now()-stopped)
	if err := program.Wait(); err == nil || program.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Errorf("the program ended with %v", program.ProcessState)
	}
	if err := os.Remove(lease.File(run)); err != nil {
		t.Fatal(err)
	}
	if err := keep.Wait(); err != nil {
		t.Errorf("the keeper without a table: %v", err)
	}
	return false
}

// agentLease is how long the leases of the agent of these tests last.
const agentLease = 2 * time.Second

// lateFile is there once a lease was over before the agent had renewed it.
func lateFile(run string) string { return filepath.Join(run, "late") }

// agent renews the lease of a container in a control group, until it is ended.
func agent(run, group string) error {
	b, err := lease.Open(run)
	if err != nil {
		return err
	}
	var until time.Duration // of the last lease
	for range time.Tick(agentLease / 10) {
		next := lease.Now() + agentLease
		if err := b.Renew([]string{"shop/web.1.1"}, next); err != nil {
			return err
		}
		if until > 0 && lease.Now() >= until {
			if err := os.WriteFile(lateFile(run), nil, 0o600); err != nil {
				return err
			}
		}
		until = next
		_ = b.Guard("shop/web.1.1", map[string]string{"c1": group}) // at first no keeper runs
	}
	return nil
}

// cgroup is one of the test's own.
type cgroup struct{ path, dir string }

func cgroupOf(t *testing.T, path string) cgroup {
	t.Helper()
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(filepath.Join(root, "pids")); err == nil {
		root = filepath.Join(root, "pids")
	}
	g := cgroup{path: "/" + path, dir: filepath.Join(root, path)}
	if err := os.MkdirAll(g.dir, 0o755); err != nil {
		t.Skip("needs control groups to make some in: ", err)
	}
	t.Cleanup(func() {
		wait.Until(t, time.Minute, "the control group to be empty", func() bool { return os.Remove(g.dir) == nil })
		_ = os.Remove(filepath.Dir(g.dir)) // another test may use it
	})
	return g
}

func (g cgroup) add(t *testing.T, pid int) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(g.dir, "cgroup.procs"), fmt.Append(nil, pid), 0); err != nil {
		t.Fatal(err)
	}
}

func (g cgroup) members(t *testing.T) []string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(g.dir, "cgroup.procs"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(b))
}

func start(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}
