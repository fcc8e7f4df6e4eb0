package cluster

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/data/writtenfiles"
	"github.com/gitopsd/gitopsd/cluster/deploy/diff"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/cluster/deploy/sitecheck"
	"github.com/gitopsd/gitopsd/cluster/observe/diskspace"
	"github.com/gitopsd/gitopsd/cluster/observe/logship"
	"github.com/gitopsd/gitopsd/cluster/observe/teams"
	"github.com/gitopsd/gitopsd/cluster/traffic/netpolicy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// deployPinned deploys the stack shop on b and the stack blog on a. No worker runs their tasks.
func deployPinned(w *world) (a, b, c *machine) {
	w.noWorkers = true
	w.routes = func(m *machine) []api.Route {
		host := m.Host()
		features := []feature.Feature{
			logship.New(host), netpolicy.New(host), diff.New(host), disklook.New(host), sitecheck.New(host),
			writtenfiles.New(host), localsource.New(host), teams.New(host, diskspace.VolumeSizes(host)),
		}
		m.Add(features...)
		var routes []api.Route
		for _, f := range features {
			routes = append(routes, f.Routes...)
		}
		return routes
	}
	a, b, c = w.three()
	hearEachOther(a, b, c)
	w.hub.push("apps", revision{id: "c1", stacks: "shop\n  web web:1 node=" + b.id() + "\nblog\n  www www:1 node=" + a.id()})
	a.do(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "apps", URL: "/srv/apps", Yes: true}})
	a.until("both have a task", func(v *state.View) bool { return v.Tasks.Len() == 2 })
	barrier(a, b, c)
	return a, b, c
}

// uncheckedOn returns the stacks with tasks that a node could not check because of an absent node, and how long that took.
func uncheckedOn(t *testing.T, m *machine, stack string) (stacks []string, took time.Duration) {
	t.Helper()
	began := time.Now()
	all, err := m.live.Drift(t.Context(), stack)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range all {
		if d.Drift[0].Kind == api.DriftUnchecked && d.Drift[0].Want == api.WantReachable {
			stacks = append(stacks, d.Stack)
		}
	}
	slices.Sort(stacks)
	return stacks, time.Since(began)
}

func TestDriftWaitsFiveSecondsForSilentNodes(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := deployPinned(w)
		expect := func(on *machine, stack string, limit time.Duration, want ...string) {
			t.Helper()
			if got, took := uncheckedOn(t, on, stack); !slices.Equal(got, want) || took > limit {
				t.Errorf("drift of %q on %s: %v unchecked after %s, want %v within %s", stack, on.name, got, took, want, limit)
			}
		}
		expect(c, "", time.Second)
		c.cut(true)
		expect(c, "", peer.StallTimeout, "blog", "shop") // two silent nodes take as long as one
		expect(a, "", time.Second)                       // c has no task
		c.cut(false)
		hearEachOther(a, b, c)
		b.cut(true)
		expect(a, "", peer.StallTimeout, "shop")
		expect(a, "blog", time.Second)
		a.until("b is lost", func(v *state.View) bool { return v.Nodes.Ref(b.id()).Value.Gone != nil })
		expect(a, "shop", time.Second, "shop")
	})
}

func TestSlowPeerIsAwaitedUntilItFallsSilent(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		const work = 4 * peer.StallTimeout
		w.routes = func(*machine) []api.Route {
			return []api.Route{api.ListDifferences.Handle(func(ctx context.Context, _ api.Reader, _ api.StackQuery) ([]api.Difference, error) {
				ctxtime.Sleep(ctx, work)
				return nil, nil
			})}
		}
		a := w.first("a")
		b := a.join("b", state.RoleWorker)
		barrier(a, b)
		ask := func() error {
			return a.peers.Await(t.Context(), a.View(), b.id(), func(ctx context.Context, c *api.Client) error {
				_, err := api.ListDifferences.Call(ctx, c, api.StackQuery{})
				return err
			})
		}
		if err := ask(); err != nil {
			t.Errorf("a busy node: %v", err)
		}
		began := time.Now()
		time.AfterFunc(work/2, func() { b.cut(true) })
		if err := ask(); !errors.Is(err, peer.ErrAbsent) || time.Since(began) > work/2+peer.StallTimeout {
			t.Errorf("a node that is cut off meanwhile: %v after %s", err, time.Since(began))
		}
	})
}

// differencesOn calls a node's own route, as its local clients do, and returns the entries as "TASK KIND".
func differencesOn(t *testing.T, m *machine) (out []string) {
	t.Helper()
	listener, err := m.listen(t.Context(), "tcp", m.at(m.port+2))
	if err != nil {
		t.Fatal(err)
	}
	server := api.NewServer(api.Config{Backend: m.Node, Live: m.live, Routes: diff.New(m.Host()).Routes})
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel()
	group.Go(func() {
		_ = server.Serve(ctx, listener, func(net.Conn) api.Caller { return api.Caller{Role: api.RoleAdmin} })
	})
	client := api.NewClientTo(m.name, func(ctx context.Context) (net.Conn, error) { return m.dial(ctx, "tcp", m.at(m.port+2)) })
	defer client.Close()
	all, err := api.ListDifferences.Call(ctx, client, api.StackQuery{})
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range all {
		if len(d.Drift) > 0 {
			out = append(out, d.Task+" "+d.Drift[0].Kind)
		}
	}
	return out
}

func TestDifferencesOfKeptStacksAndUnknownGit(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := deployPinned(w)
		expect := func(on *machine, want ...string) {
			t.Helper()
			if got := differencesOn(t, on); !slices.Equal(got, want) {
				t.Errorf("differences on %s: %q, want %q", on.name, got, want)
			}
		}
		blog := "blog\n  www www:1 node=" + a.id() + "\n"
		shop := "shop prune=off\n  web web:1 node=" + b.id()
		push := func(id, stacks string) {
			w.hub.push("apps", revision{id: id, stacks: stacks})
			a.do(api.Operation{Kind: api.OpSync, Source: "apps"})
		}
		expect(a)
		push("c2", blog+shop+"\n  old old:1")
		a.until("old exists", func(v *state.View) bool { return v.Services.Has("shop/old") })
		push("c3", blog+shop)
		expect(a, "shop/old extra")
		push("c4", blog)
		expect(a, "shop/old extra", "shop extra")

		w.hub.push("apps", revision{id: "c5", err: errors.New("access denied")})
		a.until("the fetch has failed", func(v *state.View) bool { return v.Sources.Ref("apps").Value.Trouble != nil })
		expect(a, "blog unchecked", "shop/old extra", "shop extra", "shop unchecked")
		push("c4", blog)
		barrier(a, b, c)
		w.net.Cut(c.address, a.address)
		w.net.Cut(a.address, c.address)
		c.until("it has no leader", func(*state.View) bool { return c.Age() >= peer.StallTimeout })
		expect(c, "blog unchecked", "shop/old extra", "shop extra", "shop unchecked")
	})
}

func TestNodeLead(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, c := deployPinned(w)
		worker := a.join("d", state.RoleWorker)
		lead := func(node string) api.Operation {
			return api.Operation{Kind: api.LeadNode.Kind, Node: node, ID: api.NewRequestID()}
		}
		// The request comes from the leader, the target, a third server and a worker, and names the leader.
		for _, step := range [][2]*machine{{a, b}, {c, c}, {b, a}, {worker, b}, {a, b}} {
			from, to := step[0], step[1]
			res := from.do(lead(to.name))
			if _, leads := to.cfg.Store.Leading(); !leads || res.Message != to.name+" is the leader" {
				t.Fatalf("lead %s by %s: %q, and it leads: %v", to.name, from.name, res.Message, leads)
			}
		}
		refused := func(node, want string) {
			t.Helper()
			_, err := a.Operate(t.Context(), lead(node))
			if _, leads := b.cfg.Store.Leading(); err == nil || !strings.Contains(err.Error(), want) || !leads {
				t.Errorf("lead %s: %v, want %q; b leads: %v", node, err, want, leads)
			}
		}
		refused("d", "d has no vote")
		refused("e", `there is no node "e"`)
		c.cut(true)
		refused("c", "c did not become the leader")
		b.until("c is lost", func(v *state.View) bool { return v.Nodes.Ref(c.id()).Value.Gone != nil })
		refused("c", "c is unreachable")
	})
}

func TestLocalSourceThatAServerLacks(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, ".git", "objects"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, ".git", "HEAD"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var isShared atomic.Bool
		w.routes = func(m *machine) []api.Route { // all machines share a disk, so the followers' answers are replaced
			m.Add(localsource.New(m.Host()))
			return []api.Route{api.NodeHostPaths.Handle(func(context.Context, api.Reader, api.HostPaths) (map[string]state.Finding, error) {
				if m.name == "b" || isShared.Load() {
					return map[string]state.Finding{dir: state.FoundFiles}, nil
				}
				return map[string]state.Finding{dir: state.FoundNothing}, nil
			})}
		}
		a := w.first("a")
		a.join("w", state.RoleWorker)
		src := state.Source{Name: "apps", URL: "file://" + dir}
		if got := localsource.Warn(t.Context(), a.Host(), &src); got != "; warning: without --branch, it deploys whatever is checked out" {
			t.Errorf("one server warns %q", got)
		}
		src.Branch = "main"
		a.put(state.Set("apps", src))
		barrier(a, a.join("b", state.RoleServer), a.join("c", state.RoleServer))
		noticed := func(want string) {
			t.Helper()
			a.until("the notice ends with "+want, func(v *state.View) bool {
				all := slices.DeleteFunc(a.Notices(v), func(n api.Notice) bool { return n.ID != catalog.SourceLocal })
				return want == "" && len(all) == 0 || want != "" && len(all) == 1 && strings.HasSuffix(all[0].Message, want)
			})
		}
		noticed("while the leader is c")
		if got := localsource.Warn(t.Context(), a.Host(), &src); !strings.HasSuffix(got, "while the leader is c") {
			t.Errorf("three servers warn %q", got)
		}
		isShared.Store(true)
		a.do(label("a", "wake", "1"))
		noticed("")

		if err := os.RemoveAll(filepath.Join(dir, ".git")); err != nil {
			t.Fatal(err)
		}
		w.hub.push("apps", revision{id: "c1", err: errors.New("it is not a Git repository")})
		noticed("while the leader is a")
		_, err := a.Operate(t.Context(), api.Operation{Kind: api.OpSync, Source: "apps", ID: api.NewRequestID()})
		for _, want := range []string{"the leader, a, has no repository at " + dir, "`gitopsctl node lead b`", "source set apps --url URL"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("sync: %v, want %q", err, want)
			}
		}
	})
}
