// Package selfcheck has each node check its own container runtime, DNS server, firewall rules, listeners and disks.
//
// A check that keeps failing is stored as a record of the node, which every node turns into a notice. A node also
// reports its own failures from memory, because a full disk may keep it from storing them.
package selfcheck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/volumedirs"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	interval      = 10 * time.Second
	retryInterval = 3 * time.Second // while any check fails
	// grace is how long a check must fail before it is reported. It covers a restart of the keeper.
	grace         = 10 * time.Second
	checkTimeout  = 15 * time.Second
	reportTimeout = 2 * time.Second
	maxCause      = 300 // characters
)

// check is one thing that a node verifies, with the wording of its failure.
type check struct {
	reason   string
	severity api.Severity
	problem  string // follows "node NAME"
	action   string
	run      func(context.Context) error
	// isCertain marks a check whose first failure is reported.
	isCertain bool
}

// Config names what a node checks besides its worker.
type Config struct {
	Dirs     []string     // on the disks that it needs
	LogFault func() error // why the Raft log cannot be written, or nil
	// ListenFault returns why a listener of the agent is closed, or nil. It is optional.
	ListenFault func() error
}

type checker struct {
	control.State
	node   string
	checks []check
	// lowDisks returns the further disks that fail the check ReasonDiskLow, by mount point. It may be nil.
	lowDisks func() map[string]error

	failingSince map[string]time.Time // by name; owned by the controller
	mu           sync.Mutex
	faults       map[string]state.Entry[state.Reason] // by name; nil before the first round
}

// New returns the feature.
func New(host feature.Host, cfg Config) feature.Feature {
	w := host.Worker
	watched := func() disks { return slices.Concat(cfg.Dirs, volumedirs.OnNode(host.View(), host.ID)) }
	checkFull := func(ctx context.Context) error { return watched().checkFull(ctx) }
	checkLow := func(ctx context.Context) error { return watched().checkLow(ctx) }
	logFault := func(ctx context.Context) error {
		if disks(cfg.Dirs).checkFull(ctx) != nil {
			return nil // that check names the cause
		}
		return cfg.LogFault()
	}
	checkListeners := func(context.Context) error {
		if cfg.ListenFault == nil {
			return nil
		}
		return cfg.ListenFault()
	}
	shared := &hostDisks{view: host.View, node: host.ID, own: watched}
	const freeSpace = "free space there; `gitopsctl disk` shows what uses it"
	c := &checker{State: host.State, node: host.ID, lowDisks: shared.findLow, checks: []check{
		{catalog.NodeRuntime, api.SeverityCritical, "cannot observe or restart its tasks",
			"restart containerd there", w.CheckRuntime, true},
		{api.ReasonDiskFull, api.SeverityCritical, "cannot write to its disk", freeSpace, checkFull, true},
		{api.ReasonNodeStuck, api.SeverityCritical, "is stuck", "", logFault, false},
		{catalog.NodeDNS, api.SeverityCritical, "does not answer the DNS queries of its tasks",
			"free port 7453 there, and run `gitopsd check`", w.CheckDNS, false},
		{catalog.NodeFirewall, api.SeverityCritical, "cannot install its firewall rules", "", w.CheckFirewall, false},
		{catalog.NodePort, api.SeverityWarning, "cannot publish a port", "", w.CheckPorts, false},
		{catalog.NodeListener, api.SeverityWarning, "cannot open a listener",
			"free the port or restore the address there, or change the flag with `gitopsd install`", checkListeners, false},
		{catalog.NodeDiskLow, api.SeverityWarning, "is low on disk space", freeSpace, checkLow, true},
		{catalog.NodeHostDisk, api.SeverityWarning, "cannot write to the disk of a host path",
			"free space on that disk; if it is read-only, see `dmesg` there", shared.check, false},
	}}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("self-check", c.run)},
		Notices: func(v *state.View) []api.Notice {
			return append(c.notices(v), expiredWorkers(v, c.Now().Wall)...)
		},
		Metrics: func(emit api.Emit) { watched().emitMetrics(emit) },
	}
}

func (c *checker) run(ctx context.Context, _ control.State) error {
	c.failingSince = map[string]time.Time{}
	work := periodic.Work{Name: "self-check", Interval: interval, Delay: retryInterval}
	return work.Run(ctx, func(ctx context.Context, _ *state.View) (time.Duration, error) {
		faults := c.runChecks(ctx)
		if ctx.Err() != nil {
			return 0, nil
		}
		c.mu.Lock()
		c.faults = faults
		c.mu.Unlock()
		if !c.store(ctx, faults) || len(c.failingSince) > 0 {
			return retryInterval, nil
		}
		return 0, nil
	})
}

// runChecks returns the failures to report. The name of each is its reason, and for a further disk also the mount point.
func (c *checker) runChecks(ctx context.Context) map[string]state.Entry[state.Reason] {
	faults := map[string]state.Entry[state.Reason]{}
	failing := map[string]time.Time{}
	add := func(name string, k check, err error) {
		now := c.Now().Wall
		since := cmp.Or(c.failingSince[name], now)
		failing[name] = since
		_, isStored := nodes.NodeFaults.OnNode(c.node).Get(c.View(), name) // before a restart of the agent
		if k.isCertain || isStored || now.Sub(since) >= grace {
			faults[name] = state.Entry[state.Reason]{At: since, Value: state.Reason{ID: k.reason, Message: clip.FirstLine(err.Error(), maxCause)}}
		}
	}
	for _, k := range c.checks {
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := k.run(limited)
		cancel()
		if err != nil {
			add(k.reason, k, err)
		}
		if k.reason == catalog.NodeDiskLow && c.lowDisks != nil {
			for dir, err := range c.lowDisks() {
				add(k.reason+":"+url.PathEscape(dir), k, err)
			}
		}
	}
	c.failingSince = failing
	return faults
}

// store updates the node's records, and reports whether they were already current. A changed cause is not stored,
// because it may change in every round.
func (c *checker) store(ctx context.Context, faults map[string]state.Entry[state.Reason]) bool {
	v, records := c.View(), nodes.NodeFaults.OnNode(c.node)
	var items []state.Item
	for _, name := range state.Keys(faults) {
		if stored, _ := records.Get(v, name); stored.Version == 0 {
			items = append(items, state.Item{records.Put(name, 0, faults[name].Value)})
		}
	}
	for name, stored := range records.All(v) {
		if _, isFailing := faults[name]; !isFailing {
			items = append(items, state.Item{records.Delete(name, stored.Version)})
		}
	}
	if len(items) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, _ = c.Propose(ctx, state.Command{Actor: "node/" + c.node, Items: items}) // the next round checks the result
	return false
}

func (c *checker) notices(v *state.View) (notices []api.Notice) {
	c.mu.Lock()
	own := maps.Clone(c.faults)
	c.mu.Unlock()
	for id, node := range v.Nodes.All() {
		faults := own
		if id != c.node || own == nil {
			faults = storedFaults(v, id)
		}
		for _, name := range state.Keys(faults) {
			reason, disk, _ := strings.Cut(name, ":")
			at := slices.IndexFunc(c.checks, func(k check) bool { return k.reason == reason })
			if at < 0 || node.Value.Gone != nil {
				continue
			}
			k := c.checks[at]
			fault := faults[name]
			message := fmt.Sprintf("node %s %s: %s", node.Value.Name, k.problem, clip.FirstLine(fault.Value.Message, maxCause))
			notices = append(notices, api.Notice{
				Reason: state.Reason{ID: k.reason, Message: message},
				Node:   node.Value.Name, Severity: k.severity, Action: k.action, Since: fault.At, Occurrence: disk,
			})
		}
	}
	return notices
}

// storedFaults returns the records of a node by name, with wall times.
func storedFaults(v *state.View, node string) map[string]state.Entry[state.Reason] {
	faults := map[string]state.Entry[state.Reason]{}
	for name, fault := range nodes.NodeFaults.OnNode(node).All(v) {
		fault.At = api.WallTime(v, fault.At)
		faults[name] = fault
	}
	return faults
}
