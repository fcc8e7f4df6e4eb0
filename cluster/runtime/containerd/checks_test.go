package containerd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (n *node) check(id string, interval, timeout time.Duration, command ...string) (int, string, error) {
	var out strings.Builder
	code, err := n.Exec(n.ctx, id, runtime.ExecRequest{
		Command: command, Stdout: &out, Stderr: &out, Timeout: timeout, Interval: interval,
	})
	return code, out.String(), err
}

// processesOf returns the IDs of a container's processes whose command line contains the text.
func (n *node) processesOf(id, text string) (pids []int) {
	for _, pid := range openCgroup(n.o.CgroupParent+"/"+id, n.host.unified).processes() {
		if line, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline"); strings.Contains(string(line), text) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func TestCheckHelperConfinesLikeRunc(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	for id, change := range map[string]func(*manifest.Container){
		"root": func(c *manifest.Container) { c.CapDrop, c.Env = []string{"CHOWN"}, map[string]string{"HOME": "/data"} },
		"user": func(c *manifest.Container) {
			c.User, c.WorkingDir, c.NoNewPrivs, c.ReadOnly = "app", "/data", true, true
			c.Env = map[string]string{"GOMAXPROCS": "2", "TEXT": "a=b\nc"}
			c.Ulimits = []manifest.Ulimit{
				{Name: "memlock", Soft: 65536, Hard: 131072},
				{Name: "nofile", Soft: 900, Hard: 900}, // Go programs raise a lower soft limit
			}
			c.Resources.OOMScoreAdj = 300
		},
	} {
		s := n.spec(id, "sleep", "600")
		s.Spec.Health = &manifest.Health{}
		change(&s.Spec)
		n.start(s)
		for _, command := range [][]string{
			{"info", "uid", "gid", "groups", "cwd", "umask", "cap_eff", "cap_prm", "cap_bnd", "cap_inh", "cap_amb", "nnp",
				"seccomp", "apparmor", "oom_score_adj", "limit", "ns_pid", "ns_net", "ns_mnt", "ns_ipc", "ns_uts"},
			{"env"}, {"cat", "/proc/self/cgroup"}, {"cat"}, {"sh", "-c", "echo why >&2; exit 3"},
		} {
			command = append([]string{"/app"}, command...)
			wantCode, want, err := n.check(id, 0, patience, command...)
			n.must(err)
			if code, got, err := n.check(id, time.Second, patience, command...); err != nil || code != wantCode || got != want {
				t.Errorf("%s: %q gave %d, %v:\n%s\nwant %d:\n%s", id, command, code, err, got, wantCode, want)
			}
		}
		if _, parent, _ := n.check(id, time.Second, patience, "/app", "info", "ppid"); parent == "ppid: 0\n" {
			t.Errorf("%s: the check was started by runc", id)
		}
	}
}

func TestCheckHelperSurvivesFaults(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	s := n.spec("c", "sleep", "600")
	s.Spec.Health = &manifest.Health{}
	n.start(s)
	// passes returns the helper's process. A second look could miss it, because it has no command line during an exec.
	passes := func(when string) int {
		t.Helper()
		var helpers []int
		n.until("one helper "+when, func() bool {
			if code, out, err := n.check("c", time.Second, patience, "/app", "echo", "ok"); code != 0 || out != "ok\n" {
				t.Fatalf("%s: the check gave %d, %q, %v", when, code, out, err)
			}
			helpers = n.processesOf("c", checkHelperPath)
			return len(helpers) == 1
		})
		return helpers[0]
	}
	passes("at first")

	_, _, err := n.check("c", time.Second, 200*time.Millisecond, "/app", "sleep", "777")
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a check that hangs gave %v", err)
	}
	n.until("the check to be killed", func() bool { return len(n.processesOf("c", "777")) == 0 })
	if _, _, err := n.check("c", time.Second, patience, "missing"); !errors.Is(err, runtime.ErrPermanent) {
		t.Errorf("a missing program gave %v", err)
	}
	if _, out, _ := n.check("c", time.Second, patience, "/app", "echo", strings.Repeat("x", 100_000)+"end"); len(out) < 4096 ||
		!strings.HasSuffix(out, "xend\n") {
		t.Errorf("long output gave %d bytes", len(out))
	}

	n.must(syscall.Kill(passes("after bad checks"), syscall.SIGKILL))
	stale := passes("after it was killed")
	n.Close() // as when the agent dies: nothing ends the helper
	r, err := Open(n.ctx, n.o)
	n.must(err)
	n.Runtime = r
	passes("after a restart of the agent")
	n.until("a new helper", func() bool { return passes("again") != stale })

	n.must(n.Stop(n.ctx, "c", "SIGKILL", patience))
	if _, _, err := n.check("c", time.Second, patience, "/app", "true"); !errors.Is(err, runtime.ErrNotFound) {
		t.Errorf("a check of a stopped container gave %v", err)
	}
}

// An idle helper has not started the Go runtime, the agent copies no streams for it, and its FIFOs end with it.
func TestIdleCheckHelperHoldsLittle(t *testing.T) {
	n := newNode(t)
	s := n.spec("c", "sleep", "600")
	s.Spec.Health = &manifest.Health{}
	n.start(s)
	if code, _, err := n.check("c", time.Second, patience, "/app", "true"); code != 0 || err != nil {
		t.Fatalf("the check gave %d, %v", code, err)
	}
	n.until("a helper that sleeps with one thread", func() bool {
		return slices.ContainsFunc(n.processesOf("c", checkHelperPath), func(pid int) bool {
			status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
			return strings.Contains(string(status), "State:\tS") && strings.Contains(string(status), "Threads:\t1\n")
		})
	})
	n.until("no goroutine that copies a stream", func() bool {
		var stacks strings.Builder
		n.must(pprof.Lookup("goroutine").WriteTo(&stacks, 1))
		return !strings.Contains(stacks.String(), "cio.copyIO")
	})
	fifos := func() int {
		found, err := filepath.Glob(filepath.Join(n.o.StateDir, "fifo", "*", checkHelperID+"-*"))
		n.must(err)
		return len(found)
	}
	if got := fifos(); got != 2 {
		t.Errorf("the helper has %d FIFOs, want 2", got)
	}
	n.must(n.Stop(n.ctx, "c", "SIGKILL", patience))
	n.until("the FIFOs to be removed", func() bool { return fifos() == 0 })
}

func TestSmallContainersGetNoCheckHelper(t *testing.T) {
	img := &runtime.ImageConfig{Health: &manifest.Health{}}
	if checkHelperMount(&runtime.ContainerSpec{}, img, host{}) == nil {
		t.Error("an image's health check gets no helper")
	}
	for name, c := range map[string]runtime.ContainerSpec{
		"few pids":       {Spec: manifest.Container{Resources: manifest.Resources{Pids: 10}}},
		"little memory":  {Spec: manifest.Container{Resources: manifest.Resources{Memory: 16 << 20}}},
		"disabled check": {Spec: manifest.Container{Health: &manifest.Health{Disabled: true}}},
		"the host's dev": {Mounts: []runtime.HostMount{{Type: "bind", Source: "/dev", Target: "/dev/"}}},
	} {
		if checkHelperMount(&c, img, host{}) != nil {
			t.Errorf("a container with %s gets a helper", name)
		}
	}
}

func TestAppArmorProfileAllowsStackedPeer(t *testing.T) {
	profile, err := defaultProfile("x-default")
	if err != nil || strings.Count(profile, `peer="x-default//&unconfined",`) != 2 ||
		!strings.Contains(profile, "deny mount,") || !strings.HasSuffix(profile, ",\n}\n") {
		t.Errorf("got %v:\n%s", err, profile)
	}
}

func TestRelabel(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Setxattr(dir, "security.selinux", []byte(sharedFileLabel), 0); err != nil {
		t.Skipf("needs root and a file system with labels: %v", err)
	}
	label := func(h host, service, option string) string {
		source := t.TempDir()
		file := filepath.Join(source, "file")
		shimGroup := source // differs for each task
		c := &runtime.ContainerSpec{Stack: shimGroup, Service: service, Mounts: []runtime.HostMount{
			{Type: "bind", Source: source, Options: []string{option}},
		}}
		if err := errors.Join(os.WriteFile(file, nil, 0o600), h.relabel(c)); err != nil {
			t.Fatal(err)
		}
		value := make([]byte, 100)
		size, _ := unix.Getxattr(file, "security.selinux", value)
		return strings.TrimRight(string(value[:max(0, size)]), "\x00")
	}
	on := host{selinux: true}
	if got := label(on, "a", "z"); got != sharedFileLabel {
		t.Errorf("z gave %q", got)
	}
	if got := label(on, "a", "Z"); !strings.HasPrefix(got, sharedFileLabel+":c") || got != label(on, "a", "Z") ||
		got == label(on, "b", "Z") {
		t.Errorf("Z gave %q, which is not the service's own label", got)
	}
	if got := label(on, "a", "ro") + label(host{}, "a", "z"); strings.Contains(got, "container_file_t") {
		t.Errorf("labeled %q without the option or without SELinux", got)
	}
}

func TestCanceledCheckFinishes(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	s := n.spec("c", "sleep", "600")
	s.Spec.Health = &manifest.Health{}
	n.start(s)
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	go func() {
		for ctx.Err() == nil && len(n.processesOf("c", "0.6543")) == 0 {
			time.Sleep(5 * time.Millisecond)
		}
		cancel()
	}()
	req := runtime.ExecRequest{Command: []string{"/app", "sleep", "0.6543"}, Timeout: patience, Interval: time.Second}
	if code, err := n.Exec(ctx, "c", req); code != 0 || err != nil {
		t.Errorf("the check was killed: %d, %v", code, err)
	}
}
