package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"runtime/pprof"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// BenchmarkHundredNodes runs 100 whole nodes in this process, 3 of them servers, and prints its figures for fixtures/bench, which knows the limits: how long 99 joins at once
// take until all nodes see all, in the log and in the gossip; how long after it was proposed what the log says is seen by the last worker; and what share of a core a node
// takes that has nothing to do. Nothing runs on them, so what containers and their network cost is not in it.
func BenchmarkHundredNodes(b *testing.B) {
	for b.Loop() {
		hundredNodes(b)
	}
}

// What the share of a core is told for.
const (
	roleLeader = "leader"
	roleServer = "server"
	roleWorker = "worker"
)

// Of the hundred.
const (
	serversOf = 3
	workersOf = 97
)

// How much garbage gitopsd leaves; see its heap.go.
const (
	garbageAtWork = 400 // percent of what lives
	garbageAtRest = 50
)

func figure(row string, value float64) { fmt.Printf("\nfigure 100 nodes, %s: %g\n", row, value) }

// hundredJoin has 99 machines join a first one at once, and tells how long that took. They run when it returns.
func hundredJoin(b *testing.B) []*machine {
	w := newWorld(b)
	w.inMemory = true
	var first *machine
	as(roleLeader, func() { first = w.first("n0") })
	all := []*machine{first}
	roles, tokens := map[*machine]string{first: roleLeader}, map[*machine]func() error{}
	for i := 1; i < serversOf+workersOf; i++ {
		m, role := w.machine(fmt.Sprintf("n%d", i)), state.RoleServer
		roles[m] = roleServer
		if i >= serversOf {
			role, roles[m] = state.RoleWorker, roleWorker
		}
		token := first.word(role)
		tokens[m] = func() (err error) {
			for until := time.Now().Add(soon); ; {
				m.held, err = m.present(first, token, nil)
				if trust.CodeOf(err) != trust.CodeUnavailable || time.Now().After(until) { // it says to try again
					return err
				}
			}
		}
		all = append(all, m)
	}

	debug.SetGCPercent(garbageAtWork)
	began := time.Now()
	var joins errgroup.Group
	joins.SetLimit(16) // they come from one address, and a port makes no more connections with one at a time
	for _, m := range all[1:] {
		joins.Go(func() error {
			if err := tokens[m](); err != nil {
				return err
			}
			as(roles[m], m.start)
			return nil
		})
	}
	if err := joins.Wait(); err != nil {
		b.Fatal(err)
	}
	for _, m := range all {
		m.until("all nodes have told of themselves", func(v *state.View) bool {
			n := 0
			for _, e := range v.Nodes.All() {
				if e.Value.Incarnation > 0 {
					n++
				}
			}
			return n == len(all)
		})
	}
	figure("joins", time.Since(began).Seconds())
	for _, m := range all {
		m.until("the gossip hears all", func(*state.View) bool {
			g, n := m.member.Gossip(), 0
			if g == nil {
				return false
			}
			for _, other := range g.Members() {
				if other.State == gossip.Here {
					n++
				}
			}
			return n == len(all)
		})
	}
	figure("joins, heard", time.Since(began).Seconds())
	return all
}

func hundredNodes(b *testing.B) {
	for range 4 { // and once below: the processors are all busy meanwhile, and what else the machine does shows
		stopAll(hundredJoin(b))
	}
	all := hundredJoin(b)
	first := all[0]

	debug.SetGCPercent(garbageAtRest)
	pause(b, 10*time.Second)
	const span = 15 * time.Second
	for range 3 {
		shares := profiled(b, func() { pause(b, span) })
		figure(roleLeader, 100*shares[roleLeader].Seconds()/span.Seconds())
		figure(roleWorker, 100*shares[roleWorker].Seconds()/span.Seconds()/workersOf)
	}
	if _, leads := first.cfg.Store.Leading(); !leads {
		b.Error("another node has come to lead meanwhile")
	}

	for i := range 20 {
		value := strconv.Itoa(i)
		e, _ := first.View().Nodes.Get(first.id())
		e.Value.Labels = map[string]string{"turn": value}
		seen := make(chan time.Time, workersOf)
		for _, m := range all[serversOf:] {
			go func() {
				for {
					v := m.View()
					if e, _ := v.Nodes.Get(first.id()); e.Value.Labels["turn"] == value {
						seen <- time.Now()
						return
					}
					<-m.Changed(v.Index)
				}
			}()
		}
		proposed := time.Now()
		if _, err := first.propose(b.Context(), state.Command{Actor: "bench", Items: []state.Item{{state.Put(first.id(), e.Version, e.Value)}}}); err != nil {
			b.Fatal(err)
		}
		var last time.Time
		for range workersOf {
			if at := <-seen; at.After(last) {
				last = at
			}
		}
		figure("assignment", last.Sub(proposed).Seconds())
	}
	stopAll(all)
}

// stopAll ends all agents at once: each takes a second or two.
func stopAll(all []*machine) {
	var stops sync.WaitGroup
	for _, m := range all {
		stops.Go(func() { m.stop() })
	}
	stops.Wait()
}

// as runs f so that the processor's time of all goroutines that it starts is told for a role.
func as(role string, f func()) {
	pprof.Do(context.Background(), pprof.Labels("role", role), func(context.Context) { f() })
}

func pause(b *testing.B, d time.Duration) {
	b.Helper()
	select {
	case <-time.After(d):
	case <-b.Context().Done():
		b.Fatal("interrupted")
	}
}

// profiled tells the time of processors that each role took while f ran. What belongs to none, as collecting garbage, is shared in proportion.
func profiled(b *testing.B, f func()) map[string]time.Duration {
	b.Helper()
	path := filepath.Join(b.TempDir(), "profile")
	file, err := os.Create(path)
	if err != nil {
		b.Fatal(err)
	}
	defer file.Close()
	if err := pprof.StartCPUProfile(file); err != nil {
		b.Fatal(err)
	}
	f()
	pprof.StopCPUProfile()
	out, err := exec.Command("go", "tool", "pprof", "-tags", "-unit=ms", path).CombinedOutput()
	if err != nil {
		b.Fatalf("read the profile: %v\n%s", err, out)
	}
	sum := tagTotal.FindSubmatch(out)
	if sum == nil {
		b.Fatalf("the profile has no sum:\n%s", out)
	}
	ms := func(text []byte) float64 {
		v, err := strconv.ParseFloat(string(text), 64)
		if err != nil {
			b.Fatal(err)
		}
		return v
	}
	shares := map[string]time.Duration{}
	for _, m := range tagShare.FindAllSubmatch(out, -1) {
		shares[string(m[2])] = time.Duration(ms(m[1]) * ms(sum[2]) / ms(sum[1]) * float64(time.Millisecond))
	}
	return shares
}

// What pprof prints of tags: what samples with one are, of all; and what those with each are.
var (
	tagTotal = regexp.MustCompile(`role: Total ([0-9.]+)ms of ([0-9.]+)ms`)
	tagShare = regexp.MustCompile(`(?m)^ *([0-9.]+)ms \( *[0-9.]+%\): (\w+)$`)
)
