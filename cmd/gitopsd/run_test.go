package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// An agent that fails after it began to look after a containerd of its own ends all the same, and says why. Here that containerd can't be executed, so that it would be
// started again and again, and who answers at its socket is none.
func TestRunEndsWhenItFailsLate(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, for the lock of the instance in /run")
	}
	dir, bin := t.TempDir(), t.TempDir()
	for _, program := range []string{"containerd", "gitops-keeper"} {
		if err := os.WriteFile(filepath.Join(bin, program), []byte("no program"), 0o700); err != nil { //nolint:gosec // it must look like one
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", bin)
	o := &options{
		instance: "t" + strconv.Itoa(os.Getpid()), dataDir: filepath.Join(dir, "d"), runDir: filepath.Join(dir, "r"), containerd: filepath.Join(dir, "none.sock"),
		keeper: filepath.Join(bin, "gitops-keeper"), logLevel: "error", policyLevel: "enforce", pool: defaultPool, bits: 19,
	}
	t.Cleanup(func() { os.Remove(o.instanceLock()) })
	sock := filepath.Join(o.runDir, "containerd", "containerd.sock")
	if err := os.MkdirAll(filepath.Dir(sock), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", sock)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	ended := make(chan error, 1)
	go func() { ended <- run(t.Context(), o, "test") }()
	select {
	case err := <-ended:
		if err == nil || !strings.Contains(err.Error(), sock) {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(time.Minute):
		t.Fatal("it hangs")
	}
	unlock, err := o.alone()
	if err != nil {
		t.Fatalf("the lock is not given back: %v", err)
	}
	unlock()
}

// Containers run on while their containerd is down. An agent that starts then waits for it: on another containerd it would make all of them a second time, on the same volumes.
// A teardown removes nothing then: it could not stop them.
func TestWaitsForTheContainerdOfItsContainers(t *testing.T) {
	dir := t.TempDir()
	o := &options{instance: "w" + strconv.Itoa(os.Getpid()), dataDir: filepath.Join(dir, "d"), runDir: filepath.Join(dir, "r"), containerd: filepath.Join(dir, "system.sock")}
	shim := exec.Command("/bin/sh")
	shim.Args = []string{"containerd-shim-runc-v2", "-c", "echo; read end", "-namespace", o.namespace(), "-id", "shop", "-address", o.containerd}
	in, err := shim.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := shim.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := shim.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { in.Close(); _ = shim.Wait() }()
	if _, err := out.Read(make([]byte, 1)); err != nil { // until then its command line may not be there yet
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := o.connect(ctx, new(errgroup.Group), slog.New(slog.DiscardHandler)); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), o.containerd) {
		t.Errorf("it did not wait: %v", err)
	}
	if _, err := os.Stat(filepath.Join(o.dataDir, "containerd")); err == nil {
		t.Error("it began a containerd of its own")
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root, for the lock of the instance in /run")
	}
	t.Cleanup(func() { os.Remove(o.instanceLock()) })
	for _, used := range []string{o.dataDir, o.stateDir()} {
		if err := os.MkdirAll(used, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := teardown(t.Context(), o); err == nil || !strings.Contains(err.Error(), o.containerd) || !strings.Contains(err.Error(), "nothing was removed") {
		t.Errorf("teardown: %v", err)
	}
	if _, err := os.Stat(o.stateDir()); err != nil {
		t.Errorf("teardown left the containers and removed what they use: %v", err)
	}
}

// Flags that say nothing of a machine are refused before anything is begun.
func TestNodeFlags(t *testing.T) {
	for flag, want := range map[string]string{
		"--engine-label=-x=1":       `"-x"`,
		"--raft-profile=fast":       "must be lan or wan",
		"--failure-timeout=1s":      "must be between 2s and 10m",
		"--restart-grace=-1s":       "must be between 0s and 5m",
		"--engine-label=ssd":        "ssd must be formatted as key=value",
		"--generic-resource=gpu=0":  "--generic-resource gpu=0: must be a name and a positive count",
		"--generic-resource=gpu=no": `parsing "no": invalid syntax`,
		"--pool=here":               "--pool here: must be a CIDR range such as 172.16.128.0/17",
		"--instance=Shop":           "must be 1 to 6 lowercase letters and digits",
	} {
		cmd := command("test")
		cmd.SetArgs([]string{"run", flag, "--data-dir", t.TempDir(), "--keeper", os.Args[0]})
		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", flag, err, want)
		}
	}
}

// A machine that made a cluster of its own does not join another one, and does not go on as if it had: whoever gave it a token believes that. Without one, --join only
// says where a server is.
func TestFounderIsToldToJoin(t *testing.T) {
	o := &options{dataDir: t.TempDir()}
	a, err := trust.NewAuthority("c-1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	id, err := a.Enroll("n-1", trust.RoleServer, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	token, _, err := trust.NewToken(trust.RoleWorker, a.Roots(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(id.Save(filepath.Join(o.dataDir, "identity.pem")), os.WriteFile(filepath.Join(o.dataDir, "node-id"), []byte("n-1\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	member := func() (string, error) {
		_, node, err := o.member(t.Context(), addresses{}, state.Node{}, nil, "test", slog.New(slog.DiscardHandler))
		return node, err
	}
	o.join = "192.0.2.1"
	if node, err := member(); err != nil || node != "n-1" {
		t.Errorf("--join without a token: %q, %v", node, err)
	}
	o.joinToken = token.Word()
	if _, err := member(); err == nil || !strings.Contains(err.Error(), "already holds a cluster") {
		t.Errorf("--join with a token: %v", err)
	}
}

// Two instances that start on one machine get blocks of their own, also where neither has a network yet that would show the other what it uses.
func TestInstancesHaveTheirOwnBlocks(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, for the locks of the instances in /run")
	}
	nets, err := network.New(network.Config{Name: "blocks", RunDir: t.TempDir(), StateDir: t.TempDir()}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var blocks []string
	for i := range 3 {
		o := &options{instance: fmt.Sprintf("t%d%d", i, os.Getpid()), pool: []string{"10.128.0.0/9"}, bits: 20}
		unlock, err := o.alone()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unlock(); os.Remove(o.instanceLock()) })
		_, n, err := o.record(new(state.View), nets, "n-1", state.Node{}, new(membership.Member))
		if err == nil {
			err = o.tellBlock(n.Block)
		}
		if err != nil || slices.Contains(blocks, n.Block) {
			t.Errorf("instance %d has %s, and those before %v: %v", i, n.Block, blocks, err)
		}
		blocks = append(blocks, n.Block)
	}
}

// A node keeps its name for life. Where its host has another one since, that is its host name.
func TestNodeKeepsItsName(t *testing.T) {
	s := state.New()
	if _, err := s.Try(time.Now(), []state.Item{{state.Put("n-1", 0, state.Node{Name: "alpha", Block: "10.128.0.0/20", Role: state.RoleWorker})}}); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct{ name, host, want string }{{"alpha", "", ""}, {"beta", "", "beta"}, {"beta", "alpha", ""}, {"alpha", "beta", "beta"}} {
		_, n, err := new(options).record(s.View(), nil, "n-1", state.Node{Name: x.name, Hostname: x.host}, nil)
		if err != nil || n.Name != "alpha" || n.Hostname != x.want || n.Role != state.RoleWorker {
			t.Errorf("started as %q on host %q: %+v, %v", x.name, x.host, n, err)
		}
	}
}
