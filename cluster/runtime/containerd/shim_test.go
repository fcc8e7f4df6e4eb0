package containerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// A container whose runtime the node lacks does not quietly run in another one.
func TestARuntimeThatTheNodeLacks(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	s := n.spec("elsewhere", "/app", "true")
	s.Spec.Runtime = "io.containerd.nowhere.v1"
	err := n.Create(n.ctx, s)
	if err == nil || !strings.Contains(err.Error(), "containerd-shim-nowhere-v1") {
		t.Errorf("got %v, want an error that names the missing program", err)
	}
}

// Those who may share a shim are of one stack and of different services, and begin together. Whoever leaves a shim closes it.
func TestWhoSharesAShim(t *testing.T) {
	s := shims{open: map[string][]*shim{}, of: map[string]*shim{}}
	begin := time.Unix(1_000_000, 0)
	join := func(id, stack, service string, after time.Duration) string {
		name, joined, err := s.join(t.Context(), &runtime.ContainerSpec{ID: id, Stack: stack, Service: service}, begin.Add(after))
		if err != nil {
			t.Fatal(err)
		}
		joined(true)
		return name
	}
	web, api := join("web1", "shop", "web", 0), join("api1", "shop", "api", 0)
	if web == "" || web != api {
		t.Errorf("two services of a stack are in the shims %q and %q", web, api)
	}
	second := join("web2", "shop", "web", 0)
	if second == web {
		t.Error("two tasks of a service share a shim")
	}
	if other := join("x1", "blog", "x", 0); other == web || other == second {
		t.Error("two stacks share a shim")
	}
	if join("alone", "", "db", 0) != "" {
		t.Error("a container without a stack shares a shim")
	}
	sandboxed := runtime.ContainerSpec{ID: "s1", Stack: "shop", Service: "sandboxed"}
	sandboxed.Spec.Runtime = "io.containerd.runsc.v1"
	if name, _, err := s.join(t.Context(), &sandboxed, begin); name != "" || err != nil {
		t.Errorf("a container of another runtime shares the shim %q: %v", name, err)
	}
	s.leave("web1")
	if join("db1", "shop", "db", 0) != second {
		t.Error("a container joins a shim that others leave")
	}
	if late := join("late", "shop", "late", 2*shimOpen); late == second {
		t.Error("a container joins a shim of long ago")
	}
	for i := range shimMembers + 1 {
		join(fmt.Sprint("m", i), "many", fmt.Sprint(i), 0)
	}
	if s.of["m0"] != s.of[fmt.Sprint("m", shimMembers-1)] || s.of["m0"] == s.of[fmt.Sprint("m", shimMembers)] {
		t.Errorf("a shim has not %d members", shimMembers)
	}
	for id := range s.of {
		s.leave(id)
	}
	if len(s.of) > 0 || len(s.open) > 0 {
		t.Errorf("left over: %v, %v", s.of, s.open)
	}
}

// Two programs that begin the same shim at once take its socket from each other: then one of the containers fails, or a shim stays that nobody knows of.
func TestWhoBeginsAShimIsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := shims{open: map[string][]*shim{}, of: map[string]*shim{}}
		type place struct {
			name   string
			joined func(bool)
			err    error
		}
		join := func(ctx context.Context, id string) <-chan place {
			got := make(chan place, 1)
			go func() {
				name, joined, err := s.join(ctx, &runtime.ContainerSpec{ID: id, Stack: "shop", Service: id}, time.Now())
				got <- place{name, joined, err}
			}()
			synctest.Wait()
			return got
		}
		first := <-join(t.Context(), "first")
		second, third := join(t.Context(), "second"), join(t.Context(), "third")
		if len(second) > 0 || len(third) > 0 {
			t.Fatal("others join a shim before its first container is made")
		}
		impatient, leave := context.WithCancel(t.Context())
		gone := join(impatient, "gone")
		leave()
		if got := <-gone; !errors.Is(got.err, context.Canceled) {
			t.Errorf("who gives up waiting got %+v", got)
		}

		first.joined(false) // there is no such shim: one of those who wait begins another
		first.joined(true)  // too late
		synctest.Wait()
		if len(second)+len(third) != 1 {
			t.Fatalf("%d of 2 begin a shim after the first could not", len(second)+len(third))
		}
		if len(second) == 0 {
			second, third = third, second
		}
		next := <-second
		next.joined(true)
		last := <-third
		if next.name == first.name || last.name != next.name {
			t.Errorf("the shims are %q, which failed, %q and %q", first.name, next.name, last.name)
		}
		left := make(chan bool)
		go func() { s.leave("second"); s.leave("third"); close(left) }()
		synctest.Wait()
		select {
		case <-left:
			t.Error("a container leaves while another joins")
		default:
		}
		last.joined(true)
		<-left
	})
}

// The containers of one shim live and die each for itself, also when the one that it was started for goes first.
func TestContainersOfOneShim(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	parent := func(id string) int {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.get(id).PID))
		n.must(err)
		var pid int
		_, err = fmt.Sscanf(string(stat[bytes.LastIndexByte(stat, ')')+1:]), " %s %d", new(string), &pid)
		n.must(err)
		return pid
	}
	start := func(id string) runtime.ContainerSpec {
		s := n.spec(id, "sleep", "1h")
		s.Stack, s.Service = "shop", id
		n.start(s)
		for _, open := range n.shims.open["shop"] { // on a slow machine, three starts take longer than shimOpen
			open.began = time.Now().Add(time.Hour)
		}
		return s
	}
	limits := start("one").Spec.Resources
	start("two")
	start("three")
	shim := parent("one")
	if parent("two") != shim || parent("three") != shim {
		t.Fatalf("the shims are %d, %d and %d", shim, parent("two"), parent("three"))
	}
	n.must(n.Remove(n.ctx, "one"))
	var out bytes.Buffer
	code, err := n.Exec(n.ctx, "two", runtime.ExecRequest{Command: []string{"/app", "info"}, Stdout: &out})
	if err != nil || code != 0 || out.Len() == 0 {
		t.Errorf("exec after the first has gone: %d, %v, %q", code, err, out.String())
	}
	n.must(n.Update(n.ctx, "two", limits))
	n.must(n.Stop(n.ctx, "two", "SIGKILL", time.Second))
	if c := n.get("two"); c.Phase != runtime.Exited || c.ExitCode != 137 {
		t.Errorf("a killed container is %+v", c)
	}
	if c := n.get("three"); c.Phase != runtime.Running {
		t.Errorf("its neighbour is %+v", c)
	}
	n.must(n.Remove(n.ctx, "two"))
	if c := n.get("three"); c.Phase != runtime.Running {
		t.Errorf("its neighbour is %+v", c)
	}
	n.must(n.Remove(n.ctx, "three"))
	n.until("the shim to end", func() bool { return syscall.Kill(shim, 0) != nil })

	start("four")
	start("five")
	n.must(syscall.Kill(parent("five"), syscall.SIGKILL))
	for _, id := range []string{"four", "five"} {
		n.until(id+" to be reported as ended", func() bool { c := n.get(id); return c.Phase == runtime.Exited || c.Phase == runtime.Lost })
		n.must(n.Remove(n.ctx, id))
	}
	start("six")
}

// A stack's containers begin at once and end at once, all in one shim.
func TestABurstInOneShim(t *testing.T) {
	n := newNode(t)
	base := n.spec("any", "sleep", "1h")
	each := func(do func(id string) error) {
		t.Helper()
		var group errgroup.Group
		for _, id := range []string{"a", "b", "c", "d"} {
			group.Go(func() error { return do(id) })
		}
		n.must(group.Wait())
	}
	for round := range 5 {
		each(func(id string) error {
			s := base
			s.ID, s.Stack, s.Service, s.LogDir = id, fmt.Sprint("shop", round), id, filepath.Join(n.logs, id)
			return n.Create(n.ctx, s)
		})
		if got := len(shimsOf(n.o.Namespace)); got != 1 {
			t.Errorf("%d shims hold the containers of a stack that began at once", got)
		}
		each(func(id string) error { return n.Remove(n.ctx, id) })
		n.until("the shim to end", func() bool { return len(shimsOf(n.o.Namespace)) == 0 })
	}
}
