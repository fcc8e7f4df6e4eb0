package ingress

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestMain(m *testing.M) {
	if os.Args[0] == ProgramName {
		must(0, RunProcess(os.Args[1:], slog.New(slog.NewTextHandler(os.Stderr, nil))))
		return
	}
	os.Exit(m.Run())
}

func TestSupervisor(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	agent := func(program, build string) *Supervisor {
		return &Supervisor{Program: program, RunDir: dir + "/run", LogDir: dir, build: build}
	}
	self, table := must(os.Executable()), tableOf(manifest.Route{}, duplex(t))
	taken := Socket{HTTPS, echo(t, "other").Addr.String()}
	s, sockets := agent(self, ""), []Socket{{HTTP, "127.0.0.1:0"}, taken}
	defer s.Stop(context.Background())
	if must(s.Apply(ctx, &Table{}, nil)); len(must(os.ReadDir(dir))) > 0 {
		t.Error("a node without routes has files")
	}
	if state := must(s.Apply(ctx, table, sockets)); len(state.Unbound) != 1 || state.Unbound[taken] == nil {
		t.Errorf("unbound: %v", state.Unbound)
	}
	l := must(s.borrow(ctx, must(s.instances(ctx)), sockets[0]))
	l.Close()
	r := &rig{t: t, addr: l.Addr().String(), client: &http.Client{Transport: &http.Transport{}}}
	first := s.PIDs()[0]
	status := string(must(os.ReadFile(fmt.Sprintf("/proc/%d/status", first))))
	if strings.Contains(status, "Uid:\t0") || !strings.Contains(status, "CapPrm:\t0000000000000000") {
		t.Errorf("the proxy is privileged:\n%s", status)
	}

	stream, checkStream := r.upgrade()
	var stop atomic.Bool
	var load sync.WaitGroup
	load.Go(func() {
		for last := false; !last && !t.Failed(); r.expect("200", "POST a.test/ data") {
			last = stop.Load()
		}
	})
	must(agent(self, "").Apply(ctx, table, sockets))
	if _, err := agent(dir+"/missing", "broken").Apply(ctx, table, sockets); err == nil || len(s.PIDs()) != 1 {
		t.Errorf("after a restart and a broken upgrade: %v, processes %v", err, s.PIDs())
	}
	s = agent(self, "next")
	must(s.Apply(ctx, table, sockets))
	stop.Store(true)
	load.Wait()
	checkStream()
	stream.Close()
	r.client.CloseIdleConnections()
	wait.Until(t, 30*time.Second, "the old process to exit", func() bool { pids := s.PIDs(); return len(pids) == 1 && pids[0] != first })
	if r.expect("200", "GET a.test/"); must(s.Stats(ctx)).Versions["stable"].Requests == 0 {
		t.Error("the new process counted no request")
	}

	must(0, s.Stop(ctx))
	wait.Until(t, 30*time.Second, "a restart after a crash", func() bool { _, err := s.Apply(ctx, table, sockets); return err == nil })
	if len(must(s.Stats(ctx)).Routes) != 1 {
		t.Error("the restarted process has no table")
	}
	must(s.Apply(ctx, &Table{}, nil))
	wait.Until(t, 30*time.Second, "the unused process to exit", func() bool { return len(s.PIDs()) == 0 })
}
