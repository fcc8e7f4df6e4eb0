package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// TestMain makes the test binary the keeper itself where it is called with a keeper's arguments: package sidecar has acted before this runs,
// so only what it leaves to main gets here.
func TestMain(m *testing.M) {
	if run, group, ok := strings.Cut(os.Getenv("KEEPER_TEST_AGENT"), "="); ok {
		fmt.Fprintln(os.Stderr, agent(run, group))
		os.Exit(1)
	}
	if os.Getenv("KEEPER_TEST_MAIN") != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func keeper(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), "KEEPER_TEST_MAIN=1")
	return cmd
}

// logs runs a keeper of the logs of dir until the test ends or kill is called.
func logs(t *testing.T, dir string) (kill func()) {
	t.Helper()
	cmd := keeper(t.Context(), "logs", dir)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	t.Cleanup(kill)
	return kill
}

func entries(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := tasklog.Read(t.Context(), dir, tasklog.Query{}, func(e tasklog.Entry) error {
		fmt.Fprintf(&b, "%d %s %s\n", e.Attempt, e.Stream, e.Text)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Whatever becomes of the keeper, a container's output waits for the next one, and its log goes on.
func TestLogsOutliveTheirKeeper(t *testing.T) {
	dir, log := t.TempDir(), filepath.Join(t.TempDir(), "log")
	kill := logs(t, dir)
	out, err := tasklog.Offer(t.Context(), dir, "web", log, tasklog.Options{}, false)
	if err != nil {
		t.Fatal(err)
	}
	shim, err := os.OpenFile(out.Stdout, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	out.Release()
	want := ""
	say := func(text string) {
		fmt.Fprintln(shim, text)
		want += "1 stdout " + text + "\n"
	}
	written := func() {
		wait.For(t, time.Minute, func() error {
			if got := entries(t, log); got != want {
				return fmt.Errorf("the log has %q, want %q", got, want)
			}
			return nil
		})
	}
	for range 5 {
		say("to one")
		written()
		kill()
		say("to nobody")
		kill = logs(t, dir)
		written()
	}
	shim.Close()
	for left := 1; left > 0; {
		all, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		left = len(all)
	}
}

// What runs in each container must not set up what only the node's keepers need.
func TestInitDoesNotInitialiseWhatItDoesNotUse(t *testing.T) {
	cmd := keeper(t.Context(), "init", "--", "true")
	cmd.Env = append(cmd.Env, "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(trace), "init os ") {
		t.Fatalf("%v, no trace of what was initialised:\n%s", err, trace)
	}
	for _, heavy := range []string{"github.com/miekg/dns", "crypto/tls", "net"} {
		if strings.Contains(string(trace), "init "+heavy+" @") {
			t.Errorf("%s was initialised", heavy)
		}
	}
}

// run runs the keeper to its end and returns its exit code and output.
func run(t *testing.T, args ...string) (int, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := keeper(ctx, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

func TestInitAndExecEndAsTheirCommandDoes(t *testing.T) {
	notExecutable := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notExecutable, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, how := range []string{"init", "exec"} {
		for _, test := range []struct {
			args []string
			code int
			out  string
		}{
			{[]string{"--", "sh", "-c", "echo hi; exit 7"}, 7, "hi\n"},
			{[]string{"--", "/bin/sh", "-c", "echo $0", "-c"}, 0, "-c\n"},
			{[]string{"--", "no-such-program-here"}, 127, "no-such-program-here"},
			{[]string{"--", "/no/such/program"}, 127, "/no/such/program"},
			{[]string{"--", notExecutable}, 126, "permission denied"},
			{[]string{"--", "/tmp"}, 126, "permission denied"},
			{[]string{"--"}, 2, "COMMAND"},
			{[]string{"sh"}, 2, "COMMAND"},
			{[]string{"-stdin", "--", "sh", "-c", "test -p /dev/stdin && echo a pipe"}, 0, "a pipe\n"},
		} {
			code, out := run(t, append([]string{how}, test.args...)...)
			if code != test.code || !strings.Contains(out, test.out) {
				t.Errorf("%s %q: %d %q, want %d %q", how, test.args, code, out, test.code, test.out)
			}
		}
	}
	if code, _ := run(t, "init", "--", "sh", "-c", "kill -TERM $$"); code != 128+15 {
		t.Errorf("a command that a signal ended: code %d", code)
	}
}

func TestInitPassesSignalsOn(t *testing.T) {
	cmd := keeper(t.Context(), "init", "--", "sh", "-c", "trap 'echo got it; exit 9' USR1; echo ready; while :; do read x; done")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line := make([]byte, 6)
	if _, err := io.ReadFull(stdout, line); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Process.Signal(syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	rest, _ := io.ReadAll(stdout)
	_ = cmd.Wait()
	stdin.Close()
	if code := cmd.ProcessState.ExitCode(); code != 9 || string(rest) != "got it\n" {
		t.Errorf("code %d, output %q", code, rest)
	}
}

func TestOthersAreToldHowToCallIt(t *testing.T) {
	for _, args := range [][]string{{}, {"nothing"}, {"names"}, {"logs"}, {"lease"}} {
		if code, out := run(t, args...); code != 2 || !strings.HasPrefix(out, "usage: ") {
			t.Errorf("%q: %d %q", args, code, out)
		}
	}
}

// The tunnel's work is over when its file is: that is how it ends where the kernel does the work, and after a teardown.
func TestTunnelEndsWithItsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tunnel.json")
	if out, err := keeper(t.Context(), "tunnel", path).CombinedOutput(); err != nil {
		t.Errorf("without a file: %v\n%s", err, out)
	}
	table := `{"format":1,"link":"no-such-link","mtu":1420,"port":7442,"keyFile":"/nowhere"}`
	if err := os.WriteFile(path, []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := keeper(t.Context(), "tunnel", path)
	said, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(said).ReadString('\n')
	if err != nil || !strings.Contains(line, "no-such-link") {
		t.Errorf("said %q, %v; want what it waits for", line, err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
