package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
)

const (
	// blindAfter is how long the runtime may not answer before the node counts as one that can run nothing new. A
	// restart of containerd takes less.
	blindAfter = 10 * time.Second
	// dnsRound is the number of checks that together query all networks. One server answers on all of them, so each
	// check notices its failure.
	dnsRound = 12
	// repairInterval is the delay before a failed check of the firewall is repeated.
	repairInterval = 5 * time.Second
)

// selfCheck holds what other goroutines may read about the health of the node.
type selfCheck struct {
	// pingedAt is when the oldest unanswered call of CheckRuntime began.
	pingedAt atomic.Pointer[time.Time]
	network  atomic.Pointer[networkHealth]

	prepareErr string // owned by the loop

	mu       sync.Mutex
	nextDNS  int
	oomKills map[string]int // by task
}

// networkHealth is the result of the loop's last attempt to configure the network.
type networkHealth struct {
	gateways      []netip.Addr // sorted
	rules, shared string       // the errors of the firewall rules, and of ports that other programs hold
}

// Fault is why this node can run nothing new, as the runtime does not answer; nil = it can. It may be called from any
// goroutine.
func (w *Worker) Fault() error {
	for _, since := range []*time.Time{w.observingSince.Load(), w.health.pingedAt.Load()} {
		if since != nil && time.Since(*since) > blindAfter {
			return errors.New(sentence.RuntimeDown)
		}
	}
	return nil
}

// CheckRuntime queries the runtime and returns [Worker.Fault]. The loop alone would not notice a frozen runtime,
// because it waits for events.
func (w *Worker) CheckRuntime(ctx context.Context) error {
	now := time.Now()
	w.health.pingedAt.CompareAndSwap(nil, &now)
	ctx, cancel := context.WithTimeout(ctx, blindAfter)
	defer cancel()
	for {
		if _, err := w.cfg.Runtime.Get(ctx, "self-check"); err == nil || errors.Is(err, runtime.ErrNotFound) {
			w.health.pingedAt.Store(nil)
			return w.Fault()
		}
		select {
		case <-ctx.Done():
			return w.Fault()
		case <-time.After(time.Second):
		}
	}
}

// CheckDNS queries the DNS server that the tasks use.
func (w *Worker) CheckDNS(ctx context.Context) error {
	h := w.health.network.Load()
	if h == nil || w.cfg.Domain == "" {
		return nil
	}
	w.health.mu.Lock()
	first := w.health.nextDNS
	w.health.mu.Unlock()
	var err error
	next := first
	for ; next < first+(len(h.gateways)+dnsRound-1)/dnsRound; next++ {
		server := netip.AddrPortFrom(h.gateways[next%len(h.gateways)], 53)
		if err = names.Probe(ctx, server, w.cfg.Domain); err != nil {
			err = fmt.Errorf("%s: %w", server, err)
			break // the next check starts here
		}
	}
	w.health.mu.Lock()
	defer w.health.mu.Unlock()
	w.health.nextDNS = next
	return err
}

// CheckFirewall returns why the node's firewall rules or routes are not as they should be. The loop compares them
// with the kernel's whenever another program changes them.
func (w *Worker) CheckFirewall(context.Context) error {
	if h := w.health.network.Load(); h != nil && h.rules != "" {
		return errors.New(h.rules)
	}
	return nil
}

// CheckPorts returns an error if another program holds a port that this node should publish.
func (w *Worker) CheckPorts(context.Context) error {
	if h := w.health.network.Load(); h != nil && h.shared != "" {
		return errors.New(h.shared)
	}
	return nil
}

// publishNetworkHealth runs in the loop, after the network was configured.
func (w *Worker) publishNetworkHealth() {
	rules, heldPorts := w.reach.Errors()
	h := &networkHealth{rules: cmp.Or(w.health.prepareErr, rules), shared: heldPorts}
	for _, n := range w.networks {
		h.gateways = append(h.gateways, n.Gateway)
	}
	slices.SortFunc(h.gateways, netip.Addr.Compare)
	w.health.network.Store(h)
}

// OOMKills returns how many processes of each task on this node were killed for lack of memory since the agent started.
func (w *Worker) OOMKills() map[string]int {
	w.health.mu.Lock()
	defer w.health.mu.Unlock()
	return maps.Clone(w.health.oomKills)
}

func (h *selfCheck) countOOMKills(task string, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.oomKills == nil {
		h.oomKills = map[string]int{}
	}
	h.oomKills[task] += n
}

func (h *selfCheck) forget(task string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.oomKills, task)
}

// Listeners returns the TCP addresses on which a running task of this node listens.
func (w *Worker) Listeners(task string) []netip.AddrPort {
	if running := w.host.Running.Load(); running != nil {
		for _, c := range *running {
			if c.Labels[taskrun.LabelTask] == task { // its containers share a network namespace
				tables := fmt.Sprintf("/proc/%d/net/tcp", c.PID)
				return append(listeners(tables), listeners(tables+"6")...)
			}
		}
	}
	return nil
}
