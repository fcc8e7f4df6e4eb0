package disklook

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds out which nodes have the files, devices and addresses that a service uses.

const (
	// pathTimeout lets a sleeping disk spin up.
	pathTimeout = 15 * time.Second
	// maxPaths limits one request. More paths take several.
	maxPaths = 1000
	// lookInterval is how often the findings are renewed while a service waits for them to change.
	lookInterval = 2 * time.Second
	// surveyInterval is the longest time until a new task's host paths are checked for files.
	surveyInterval = 5 * time.Second
	// recheckInterval is how often an empty host path is checked again.
	recheckInterval = time.Minute
)

// New returns the feature that answers the scheduler's questions about host paths.
func New(host feature.Host) feature.Feature {
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnLeader("host-looks", func(ctx context.Context, l control.Leader) error { return runLooks(ctx, host, l) }),
			control.OnLeader("empty-mounts", func(ctx context.Context, l control.Leader) error { return runSurvey(ctx, host, l) }),
		},
		Routes: []api.Route{
			api.NodeHostPaths.Handle(func(ctx context.Context, _ api.Reader, in api.HostPaths) (map[string]state.Finding, error) {
				return inspectHost(ctx, host, in)
			}),
		},
		Notices: misplacedNotices,
	}
}

// runLooks answers new looks at once, and renews the others at an interval.
func runLooks(ctx context.Context, host feature.Host, l control.Leader) error {
	var renewal time.Time // zero while there is no look
	work := periodic.Work{Name: "host-looks", Log: l, WakesOn: state.HostLooks.Changed, IsExact: true}
	isFirst := true
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		isDue := isFirst || !renewal.IsZero() && !time.Now().Before(renewal)
		if isFirst = false; isDue {
			renewal = time.Time{}
		}
		items, exists := answerLooks(ctx, host, v, isDue)
		_ = control.ProposeAll(ctx, l, "scheduler", items) // the next renewal repeats them
		if exists && renewal.IsZero() {
			renewal = time.Now().Add(lookInterval)
		}
		return periodic.Left(time.Now(), renewal), nil
	})
}

// answerLooks returns the changes that store new findings, and whether any look exists.
func answerLooks(ctx context.Context, host feature.Host, v *state.View, renews bool) (items []state.Item, exists bool) {
	looks := map[string]state.HostLook{}
	for stack, e := range state.HostLooks.All(v) {
		exists = true
		if renews || !e.Value.IsComplete() {
			looks[stack] = e.Value
		}
	}
	for stack, look := range state.AnswerLooks(looks, AskHosts(ctx, host)) {
		if stored, _ := state.HostLooks.Get(v, stack); !reflect.DeepEqual(look, stored.Value) {
			items = append(items, state.Item{state.HostLooks.Put(stack, stored.Version, look)})
		}
	}
	return items, exists
}

func runSurvey(ctx context.Context, host feature.Host, l control.Leader) error {
	var survey machine.Survey
	var rechecked time.Time
	work := periodic.Work{Name: "host-survey", Interval: recheckInterval, Log: l, Delay: surveyInterval, Pause: surveyInterval}
	work.WakesOn = func(v *state.View, seen uint64) bool {
		return control.TablesChanged(v, seen, "tasks", "nodes", "stacks") || state.Residences.Changed(v, seen)
	}
	work.Do(ctx, func(v *state.View) {
		rechecks := time.Since(rechecked) >= recheckInterval-surveyInterval
		if rechecks {
			rechecked = time.Now()
		}
		if err := control.ProposeAll(ctx, l, "scheduler", survey.Next(v, rechecks, AskHosts(ctx, host))); err != nil {
			survey = machine.Survey{}
		}
	})
	return nil
}

func misplacedNotices(v *state.View) (notices []api.Notice) {
	misplaced := machine.Misplaced(v)
	for _, key := range state.Keys(misplaced) {
		stack, service, _ := strings.Cut(key, "/")
		cause, next := misplaced[key].Split()
		why := state.Reason{ID: misplaced[key].ID, Message: cause}
		notices = append(notices, api.Notice{Stack: stack, Service: service, Reason: why, Action: next})
	}
	return notices
}

// AskHosts returns a function that asks the nodes of a look, and returns their findings.
func AskHosts(ctx context.Context, host feature.Host) func(state.HostLook) state.HostLook {
	return func(look state.HostLook) state.HostLook {
		answers := state.HostLook{}
		var mu sync.Mutex
		var group sync.WaitGroup
		for node, asked := range look {
			for names := range slices.Chunk(state.Keys(asked), maxPaths) {
				group.Go(func() {
					found, err := askHost(ctx, host, node, api.HostPaths{Names: names})
					if err != nil {
						host.Logger.Debug("failed to inspect host paths", "node", host.View().NodeName(node), "err", err)
					}
					mu.Lock()
					defer mu.Unlock()
					for _, name := range names {
						answers.Set(node, name, checkFinding(found[name]))
					}
				})
			}
		}
		group.Wait()
		return answers
	}
}

// checkFinding keeps anything but the known findings out of the log.
func checkFinding(found state.Finding) state.Finding {
	if found == state.FoundFiles || found == state.FoundNothing || found == state.FoundGone {
		return found
	}
	return state.NoAnswer
}

func askHost(ctx context.Context, host feature.Host, node string, in api.HostPaths) (map[string]state.Finding, error) {
	if node == host.ID {
		return inspectHost(ctx, host, in)
	}
	if host.Peers.IsStandalone() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout+time.Second)
	defer cancel()
	go func() { // a node that is switched off meanwhile must not delay the others
		control.Until(ctx, host, func(v *state.View) bool { return nodes.IsLost(v, node) })
		cancel()
	}()
	client, err := host.Peers.Client(node)
	if err != nil {
		return nil, err
	}
	return api.NodeHostPaths.Call(ctx, client, in)
}

// overdue has the paths whose inspection has outlasted its request, as on a file server that hangs.
var overdue sync.Map

// inspectHost answers [api.NodeHostPaths] for this node. It leaves out the paths that take too long.
func inspectHost(ctx context.Context, host feature.Host, in api.HostPaths) (map[string]state.Finding, error) {
	if len(in.Names) > maxPaths {
		return nil, api.Invalidf("more than %d host paths", maxPaths)
	}
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	type result struct {
		name  string
		found state.Finding
	}
	results := make(chan result, len(in.Names))
	for _, name := range in.Names {
		if _, hangs := overdue.Load(name); hangs {
			results <- result{name, state.NoAnswer}
			continue
		}
		go func() {
			marked := make(chan struct{})
			stop := context.AfterFunc(ctx, func() {
				overdue.Store(name, true)
				close(marked)
			})
			found := inspectName(ctx, host, name)
			if !stop() {
				<-marked
				overdue.Delete(name)
			}
			results <- result{name, found}
		}()
	}
	findings := map[string]state.Finding{}
	for range in.Names {
		select {
		case r := <-results:
			findings[r.name] = r.found
		case <-ctx.Done():
			return findings, nil
		}
	}
	return findings, nil
}

func inspectName(ctx context.Context, host feature.Host, name string) state.Finding {
	if addr, err := netip.ParseAddr(name); err == nil {
		return inspectAddress(addr)
	}
	found := inspectPath(ctx, name)
	_, hadFiles := identity.Get(host.View(), state.Volume{Node: host.ID, Kind: manifest.MountBind, Name: name})
	if found == state.FoundNothing && hadFiles {
		return state.FoundGone
	}
	return found
}

func inspectPath(ctx context.Context, name string) state.Finding {
	info, err := os.Stat(name)
	isDevice := err == nil && manifest.IsWithin(name, "/dev")
	hasFiles := isDevice || err == nil && !info.IsDir()
	if err == nil && !hasFiles {
		hasFiles, err = hostpath.HasFiles(ctx, name)
	}
	switch {
	case hasFiles, errors.Is(err, fs.ErrPermission): // a file server may deny root what it allows its users
		return state.FoundFiles
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return state.FoundNothing
	}
	return state.NoAnswer
}

func inspectAddress(addr netip.Addr) state.Finding {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return state.NoAnswer
	}
	for _, a := range own {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr() == addr.Unmap() {
			return state.FoundFiles
		}
	}
	return state.FoundNothing
}
