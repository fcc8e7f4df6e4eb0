package worker

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the ports on which tasks listen. It reads the kernel's tables instead of connecting, because some
// servers, such as MySQL, block a host that connects without a handshake.

const (
	maxOtherPorts  = 32    // reported in addition to those of a task's entrances
	firstEphemeral = 32768 // from here on, ports come and go
	// recountLimit is how long an unchanged number of sockets is taken to mean the same sockets.
	recountLimit = 5 * time.Second
	// usualStart is how long the first port of a task is looked for without backing off.
	usualStart = 10 * time.Second
)

// socketWatch follows the sockets of one attempt of a task.
type socketWatch struct {
	pid     int
	joined  []int    // the processes of the other containers
	needed  []string // the ports of its entrances, sorted
	sockets *state.Sockets
	ipv6    []string // the needed ports that are open for both families
	stop    context.CancelFunc
}

// reportSockets adds the sockets to the reports of the running tasks.
func (w *Worker) reportSockets(ctx context.Context, group *sync.WaitGroup, view *state.View, assigned []converge.Assignment) {
	if view.Format < state.AnswersFormat || w.cfg.ProcDir == "" {
		return
	}
	for i := range assigned {
		a := &assigned[i]
		m, report := w.memoryOf(a.ID), w.lastReports[a.ID]
		var needed []string
		for _, e := range converge.Entrances(&a.Spec, &report) {
			needed = append(needed, e.Port)
		}
		slices.Sort(needed)
		pid := w.containersByID[taskrun.ContainerID(a.ID, a.Service, a.Service, report.Attempt)].PID
		isShared := a.Spec.NetworkMode != "" // the sockets of other programs would count
		isWanted := report.Running() && pid != 0 && (len(needed) > 0 || !a.Spec.Job() && !isShared)
		var joined []int // a joined service closes its ports when it ends
		for _, c := range a.Spec.Containers[min(1, len(a.Spec.Containers)):] {
			if own := w.containersByID[taskrun.ContainerID(a.ID, c.Name, a.Service, report.Attempt)]; own.Phase == runtime.Running {
				joined = append(joined, own.PID)
			}
		}
		old := m.sockets
		isCurrent := old != nil && isWanted && old.pid == pid && slices.Equal(old.joined, joined) && slices.Equal(old.needed, needed)
		if old != nil && !isCurrent {
			m.stopSocketWatch()
		}
		if m.sockets == nil && isWanted {
			m.sockets = w.watchSockets(ctx, group, pid, needed, isShared)
			m.sockets.joined = joined
		}
		if report.Sockets = nil; m.sockets != nil {
			report.Sockets = m.sockets.sockets
		}
		w.lastReports[a.ID] = report
	}
}

func (m *taskMemory) stopSocketWatch() {
	if m.sockets != nil {
		m.sockets.stop()
		m.sockets = nil
	}
}

// watchSockets reads the sockets at once, so that the first report of a running task has them, and then polls them.
func (w *Worker) watchSockets(
	ctx context.Context, group *sync.WaitGroup, pid int, needed []string, onlyNeeded bool,
) *socketWatch {
	dir := filepath.Join(w.cfg.ProcDir, strconv.Itoa(pid), "net")
	counts, read := countSockets(dir), time.Now()
	last, lastIPv6 := readBothFamilies(dir, pid, needed, onlyNeeded)
	ctx, stop := context.WithCancel(ctx)
	watch := &socketWatch{pid: pid, needed: needed, sockets: last, ipv6: lastIPv6, stop: stop}
	group.Go(func() {
		for changed := time.Now(); ; {
			delay := socketPollDelay(time.Since(changed), needed, last)
			isSettled := delay >= periodic.Tick
			if isSettled {
				delay = time.Until(time.Now().Add(delay + time.Second).Truncate(periodic.Tick))
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(delay):
			}
			var current map[string]string
			if !isSettled {
				current = countSockets(dir)
			}
			if len(current) > 0 && maps.Equal(current, counts) && time.Since(read) < recountLimit {
				continue
			}
			counts, read = current, time.Now()
			// A process that has exited has no tables, which is no evidence about its sockets.
			now, ipv6 := readBothFamilies(dir, pid, needed, onlyNeeded)
			isSame := reflect.DeepEqual(now, last) && slices.Equal(ipv6, lastIPv6)
			if now != nil && !isSame {
				last, lastIPv6, changed = now, ipv6, time.Now()
				w.post(ctx, func() { watch.sockets, watch.ipv6 = now, ipv6 })
			}
		}
	})
	return watch
}

// readBothFamilies is [readSockets] for a process. It also returns the needed ports that are open, and have a listener on all
// IPv6 addresses.
func readBothFamilies(dir string, pid int, needed []string, onlyNeeded bool) (*state.Sockets, []string) {
	var ipv6 []string
	sockets := readSockets(dir, needed, onlyNeeded, func(protocol string) ([]network.Listener, error) {
		all, err := network.Listeners(pid, network.Protocol(protocol))
		for _, listener := range all {
			if listener.Addr.Addr() == netip.IPv6Unspecified() {
				ipv6 = append(ipv6, fmt.Sprintf("%d/%s", listener.Addr.Port(), protocol))
			}
		}
		return all, err
	})
	if sockets == nil {
		return nil, nil
	}
	isUnused := func(port string) bool { return !slices.Contains(needed, port) || !slices.Contains(sockets.Open, port) }
	return sockets, taskrun.SortedSet(slices.DeleteFunc(ipv6, isUnused))
}

// ipv6Ports returns the value of [reach.Pass.IPv6Ports].
func (w *Worker) ipv6Ports(assigned []converge.Assignment) map[string][]string {
	ports := map[string][]string{}
	for i := range assigned {
		if watch := w.memoryOf(assigned[i].ID).sockets; watch != nil && len(watch.ipv6) > 0 {
			ports[assigned[i].ID] = watch.ipv6
		}
	}
	return ports
}

// socketPollDelay backs off with the time since the last change. It stays short while a port is awaited.
func socketPollDelay(unchanged time.Duration, needed []string, last *state.Sockets) time.Duration {
	isAwaited := last != nil && slices.ContainsFunc(needed, func(port string) bool { return !slices.Contains(last.Open, port) })
	switch {
	case isAwaited && unchanged < usualStart: // clients may be waiting
		return max(unchanged/100, 20*time.Millisecond)
	case isAwaited:
		return min(max(unchanged/10, 20*time.Millisecond), 30*time.Second)
	case len(needed) > 0:
		return min(max(unchanged, time.Second), 30*time.Second)
	case last != nil && len(last.Open) == 0: // a rollout may wait for its first port
		return min(max((unchanged-usualStart)/4, 40*time.Millisecond), 5*time.Minute)
	}
	return min(max(unchanged/4, time.Second), 5*time.Minute)
}

// readSockets returns the sockets of the process with a /proc/PID/net directory, or nil if it has exited. It reads the
// tables there if the kernel does not answer the query.
func readSockets(
	dir string, needed []string, onlyNeeded bool, query func(protocol string) ([]network.Listener, error),
) *state.Sockets {
	protocols := []string{"tcp"}
	if slices.ContainsFunc(needed, func(port string) bool { return strings.HasSuffix(port, "/udp") }) {
		protocols = append(protocols, "udp")
	}
	var open, loopback, otherOpen, otherLoopback, ipv6 []string
	for _, protocol := range protocols {
		all, err := query(protocol)
		if err != nil {
			all = listenersInTables(dir, protocol)
		}
		for _, listener := range all {
			at := listener.Addr
			port := fmt.Sprintf("%d/%s", at.Port(), protocol)
			switch isNeeded := slices.Contains(needed, port); {
			case isNeeded && at.Addr().IsLoopback():
				loopback = append(loopback, port)
			case isNeeded && listener.IsIPv6Only:
				ipv6 = append(ipv6, port)
			case isNeeded:
				open = append(open, port)
			case onlyNeeded || protocol != "tcp" || at.Port() >= firstEphemeral:
			case at.Addr().IsLoopback():
				otherLoopback = append(otherLoopback, port)
			default:
				otherOpen = append(otherOpen, port)
			}
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "tcp")); err != nil {
		return nil
	}
	open, loopback = withSome(open, otherOpen), withSome(loopback, otherLoopback)
	isOpen := func(port string) bool { return slices.Contains(open, port) }
	return &state.Sockets{
		Open:     open,
		Loopback: taskrun.SortedSet(slices.DeleteFunc(loopback, isOpen)),
		IPv6Only: taskrun.SortedSet(slices.DeleteFunc(ipv6, isOpen)),
	}
}

// listenersInTables cannot tell which listeners refuse IPv4, so all count as open.
func listenersInTables(dir, protocol string) (all []network.Listener) {
	counts := countSockets(dir)
	for _, table := range []string{protocol, protocol + "6"} {
		if counts[table] == "0" {
			continue
		}
		for _, at := range listeners(filepath.Join(dir, table)) {
			all = append(all, network.Listener{Addr: at})
		}
	}
	return all
}

// countSockets returns the number of sockets in each table of a /proc/PID/net directory, if it is known. That is
// cheaper than listing them.
func countSockets(dir string) map[string]string {
	counts := map[string]string{}
	for _, name := range []string{"sockstat", "sockstat6"} {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) >= 3 && f[1] == "inuse" {
				counts[strings.ToLower(strings.TrimSuffix(f[0], ":"))] = f[2]
			}
		}
	}
	return counts
}

// withSome returns the needed ports and at most maxOtherPorts of the others.
func withSome(needed, others []string) []string {
	others = taskrun.SortedSet(others)
	return taskrun.SortedSet(append(needed, others[:min(len(others), maxOtherPorts)]...))
}
