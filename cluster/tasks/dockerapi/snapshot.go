package dockerapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	allSources     = ""
	shortIDLength  = 12
	swarmIDLength  = 25
	labelNamespace = "com.docker.stack.namespace"
	labelProject   = "com.docker.compose.project"
)

// scope selects what a caller sees.
type scope struct {
	source  string
	machine string // of a listed caller
	traefik string // the caller's task, if it is shown virtual IPs
}

// canSee reports whether the caller sees a task.
func (s scope) canSee(v *state.View, t *state.Task) bool {
	return manifest.CanSee(s.machine, endpoints.MachineOf(v, t), false)
}

// scopeOf returns the scope of a task's socket. Its source is empty if the task was removed.
func scopeOf(v *state.View, id string) scope {
	t, _ := v.Tasks.Get(id)
	return scope{source: sourceOfTask(v, id), machine: endpoints.MachineOf(v, &t.Value)}
}

// projectOf returns the name under which the caller sees a stack. Only on one machine is the original project unique.
func (s scope) projectOf(stack, original string) string {
	if s.machine == "" {
		return stack
	}
	return cmp.Or(original, stack)
}

// snapshot is what one scope shows of a view. It is immutable.
type snapshot struct {
	scope      scope
	view       *state.View
	changed    <-chan struct{} // closed when the view changes without a log entry
	wall       func(logTime time.Time) time.Time
	services   []*service
	tasks      []*task
	containers []*instance // newest first
	networks   []*overlay
}

type service struct {
	identity
	endpoints.Service
	stack   string
	project string
	spec    *manifest.Service
	labels  map[string]string
	vips    map[string]netip.Addr // by network; see [snapshot.virtualIPsOf]
}

type task struct {
	identity
	*state.Task
	service *service
	spec    *manifest.Service
	report  state.Entry[state.Report] // At is wall time
	created time.Time
	isReady bool // it should receive traffic
}

// instance is one container of a task. It keeps its ID across restarts, as in Docker.
type instance struct {
	identity
	task   *task
	spec   *manifest.Container
	labels map[string]string
}

// objectID derives 64 hex digits, because clients abbreviate IDs.
func objectID(kind string, names ...string) string {
	sum := sha256.Sum256([]byte(kind + "\x00" + strings.Join(names, "\x00")))
	return hex.EncodeToString(sum[:])
}

func sourceOfTask(v *state.View, id string) string {
	name, _, _ := strings.Cut(id, "/")
	if stack := v.Stacks.Ref(name); stack != nil && v.Tasks.Ref(id) != nil {
		return stack.Value.Source
	}
	return ""
}

// current returns the latest snapshot for a request of the caller.
func (c *client) current(req *http.Request) (*snapshot, error) {
	if c.task == "" {
		return c.snapshotOf(scope{source: allSources}), nil
	}
	own := scopeOf(c.View(), c.task)
	if own.source == "" {
		return nil, api.Deniedf("", "task %s was removed", c.task)
	}
	isOfSwarm := strings.HasPrefix(req.URL.Path, "/services") || strings.HasPrefix(req.URL.Path, "/tasks")
	if !isOfSwarm && canUseVirtualIPs(c.View(), c.task) && network.HasBridgeNetfilter() {
		own.traefik = c.task
	}
	return c.snapshotOf(own), nil
}

func (s *server) snapshotOf(of scope) *snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	view, changed := s.Worker.OwnView(s.View())
	maps.DeleteFunc(s.snapshots, func(_ scope, old *snapshot) bool { return old.view.Index != view.Index || old.changed != changed })
	if s.snapshots[of] == nil {
		s.snapshots[of] = buildSnapshot(view, of)
		s.snapshots[of].changed = changed
	}
	return s.snapshots[of]
}

func buildSnapshot(v *state.View, of scope) *snapshot {
	s := &snapshot{scope: of, view: v, wall: api.WallClock(v)}
	for name, stack := range v.Stacks.All() {
		if of.source != allSources && stack.Value.Source != of.source {
			continue
		}
		for key := range v.Services.Below(name + "/") {
			found := endpoints.Find(v, endpoints.Observer{}, key)
			if found.Manifest != nil && found.IsSeenFrom(of.machine, false) {
				found.Tasks = endpoints.Filter(found.Tasks, func(t endpoints.Task) bool { return of.canSee(v, t.Task) })
				s.addService(name, found)
			}
		}
	}
	slices.SortStableFunc(s.containers, func(a, b *instance) int { return b.task.Made.Compare(a.task.Made) })
	s.disambiguateNames()
	s.addNetworks()
	return s
}

func (s *snapshot) addService(stack string, found endpoints.Service) {
	project := s.scope.projectOf(stack, found.Manifest.Project)
	svc := &service{
		project:  project,
		identity: identity{objectID("service", found.Key)[:swarmIDLength], project + "_" + found.Manifest.Name},
		Service:  found,
		stack:    stack,
		spec:     found.Manifest,
		vips:     s.virtualIPsOf(found),
	}
	svc.labels = merge(svc.spec.Labels, map[string]string{labelNamespace: project})
	s.services = append(s.services, svc)
	isReady := map[string]bool{}
	for _, t := range endpoints.Listening(endpoints.Serving(found.Tasks), s.proxiedPort) {
		isReady[t.ID] = true
	}
	var tasks []*task
	for _, candidate := range found.Tasks {
		t := &task{Task: candidate.Task, service: svc, spec: candidate.Manifest, isReady: isReady[candidate.ID]}
		t.report, _ = s.view.Reports.Get(t.ID)
		if t.isReady && t.Desired == state.DesiredStop { // no other task serves
			t.report.Value.Phase = state.PhaseRunning
		}
		tasks = append(tasks, t)
	}
	if len(svc.vips) > 0 {
		bridgeGap(found, tasks)
	} else if s.keepsHostRoutes(found) {
		bridgeRestart(tasks)
	}
	alignRouters(tasks)
	for _, t := range tasks {
		s.addTask(t)
	}
	for _, stopped := range stoppedTasks(s.view, stack, svc.spec.Name) {
		t := &task{Task: stopped, service: svc, spec: svc.spec}
		t.report.Value.Phase, t.report.At = state.PhaseComplete, stopped.Made
		s.addTask(t)
	}
}

// proxiedPort returns the port to which Traefik would send requests: that of a label, or the lowest one of the image.
func (s *snapshot) proxiedPort(t endpoints.Task) string {
	for i := range t.Manifest.Containers {
		labels := merge(t.Manifest.Labels, merge(t.Manifest.Containers[i].Labels, map[string]string{}))
		for _, key := range state.Keys(labels) {
			if strings.HasPrefix(key, "traefik.") && strings.HasSuffix(strings.ToLower(key), ".loadbalancer.server.port") {
				return labels[key] + "/tcp"
			}
		}
	}
	report, _ := s.view.Reports.Get(t.ID)
	exposed := &state.Report{Sockets: &state.Sockets{Open: report.Value.Exposed[t.Manifest.Main().Name]}}
	if ports := endpoints.OpenTCPPorts(exposed); len(ports) > 0 {
		return endpoints.SocketName(slices.Min(ports), "tcp")
	}
	return ""
}

func (s *snapshot) addTask(t *task) {
	t.id = objectID("task", t.ID)[:swarmIDLength]
	t.name = fmt.Sprintf("%s.%d.%s", t.service.name, t.Slot, t.id)
	t.created, t.report.At = s.wall(t.Made), s.wall(t.report.At)
	s.tasks = append(s.tasks, t)
	if t.hasContainers() {
		for i := range t.spec.Containers {
			s.containers = append(s.containers, newInstance(t, &t.spec.Containers[i]))
		}
	}
}

func (t *task) hasContainers() bool {
	phase := t.report.Value.Phase
	return phase != state.PhasePending && phase != state.PhasePulling && phase != state.PhaseGone
}

func (t *task) containerID(name string) string { return objectID("container", t.ID, name) }

// started returns the zero time for a task that has never run.
func (t *task) started() time.Time {
	if seconds := t.report.Value.StartedUnix; seconds != 0 {
		return time.Unix(seconds, 0).UTC()
	}
	return time.Time{}
}

func newInstance(t *task, spec *manifest.Container) *instance {
	slot := strconv.Itoa(t.Slot)
	return &instance{
		identity: identity{t.containerID(spec.Name), cmp.Or(spec.ContainerName, t.service.project+"-"+spec.Name+"-"+slot)},
		task:     t,
		spec:     spec,
		labels: merge(spec.Labels, map[string]string{
			labelProject:                          t.service.project,
			"com.docker.compose.service":          spec.Name,
			"com.docker.compose.container-number": slot,
			"com.docker.compose.oneoff":           "False",
			labelNamespace:                        t.service.project,
			"com.docker.swarm.service.id":         t.service.id,
			"com.docker.swarm.service.name":       t.service.name,
			"com.docker.swarm.task.id":            t.id,
			"com.docker.swarm.task.name":          t.name,
			"com.docker.swarm.node.id":            nodeID(t.Node),
			"gitops/task":                         t.ID,
		}),
	}
}

// disambiguateNames leaves a shared name to the newest ready container. The others get their short
// ID as a prefix, as Compose does while it replaces a container.
func (s *snapshot) disambiguateNames() {
	owners := make(map[string]*instance, len(s.containers))
	for _, c := range s.containers {
		if owner := owners[c.name]; owner == nil || (c.task.isReady && !owner.task.isReady) {
			owners[c.name] = c
		}
	}
	for _, c := range s.containers {
		if owners[c.name] != c {
			c.name = c.id[:shortIDLength] + "_" + c.name
		}
	}
}

// merge adds the user's labels to the system's, which take precedence.
func merge(user, system map[string]string) map[string]string {
	for key, value := range user {
		if _, reserved := system[key]; !reserved {
			system[key] = value
		}
	}
	return system
}
