package execs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// watchOwn watches a new cgroup, and returns a function that runs a script in a cgroup below it.
func watchOwn(t *testing.T, hierarchy string) (*Watcher, func(child, script string) (pid int)) {
	if _, err := os.Stat(filepath.Join(hierarchy, "cgroup.procs")); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and a cgroup hierarchy at " + hierarchy)
	}
	dir := filepath.Join(hierarchy, fmt.Sprint("execs-test-", time.Now().UnixNano()))
	t.Cleanup(func() {
		for _, name := range []string{"a/nested", "a", ""} {
			os.Remove(filepath.Join(dir, name))
		}
	})
	w, err := Open(dir)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	t.Cleanup(w.Close)
	return w, func(child, script string) int {
		os.MkdirAll(filepath.Join(dir, child), 0o755)
		cmd := exec.Command("/bin/sh", "-c", "echo $$ >"+filepath.Join(dir, child, "cgroup.procs")+"; "+script)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return cmd.Process.Pid
	}
}

func TestWatch(t *testing.T) {
	v2 := "/sys/fs/cgroup"
	if !isUnified(v2) {
		v2 += "/unified"
	}
	for name, hierarchy := range map[string]string{"v1": "/sys/fs/cgroup/pids", "v2": v2} {
		t.Run(name, func(t *testing.T) {
			w, run := watchOwn(t, hierarchy)
			_, runOther := watchOwn(t, hierarchy)
			runOther("a", "/bin/true other")
			shell := run("a/nested", "/bin/true one 'two words'; /bin/true x "+strings.Repeat("s", 2000)+"; :")
			events, err := w.Read(time.Second)
			if err != nil || len(events) != 2 {
				t.Fatalf("%v: %+v", err, events)
			}
			e := events[0]
			if e.Cgroup != "a" || e.Program != "/bin/true" || e.UID != 0 || e.Ancestors[1] != shell || !e.IsHostPID || !e.IsHostMounts {
				t.Errorf("%+v", e)
			}
			for i, want := range [][]string{{"/bin/true", "one", "two words"}, {"/bin/true", "x", "…"}} {
				if got := events[i].Arguments(); !slices.Equal(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			}
		})
	}
}

func TestFullBufferIsCounted(t *testing.T) {
	defer func(size int) { ringSize = size }(ringSize)
	ringSize = 64 << 10
	w, run := watchOwn(t, Dir(""))
	run("a", strings.Repeat("/bin/true; ", 60)+":")
	events, err := w.Read(time.Second)
	lost, _ := w.Lost()
	if err != nil || lost == 0 || len(events)+int(lost) != 60 {
		t.Fatalf("%v: %d events and %d lost", err, len(events), lost)
	}
}

func TestOtherMountNamespace(t *testing.T) {
	w, run := watchOwn(t, Dir(""))
	run("a", "unshare --mount /bin/true; :")
	events, err := w.Read(time.Second)
	if err != nil || len(events) != 2 || !events[0].IsHostMounts || events[1].IsHostMounts {
		t.Fatalf("%v: %+v", err, events)
	}
}
