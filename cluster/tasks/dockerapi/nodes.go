package dockerapi

import (
	"cmp"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

const nanoCPUs = 1e9

type node struct {
	identity
	state.Entry[state.Node]
}

var nodeFilters = filters[node]{
	"id":         hasIDPrefix[node],
	"name":       hasNamePrefix[node],
	"label":      func(n node, v string) bool { return hasLabel(n.Value.EngineLabels, v) },
	"node.label": func(n node, v string) bool { return hasLabel(n.Value.Labels, v) },
	"role":       func(n node, v string) bool { return string(n.role()) == v },
	"membership": func(_ node, v string) bool { return v == "accepted" },
}

func nodeID(id string) string { return objectID("node", id)[:swarmIDLength] }

func (s *snapshot) node(id string) node {
	e, _ := s.view.Nodes.Get(id)
	return node{identity{nodeID(id), e.Value.Name}, e}
}

func (s *snapshot) nodes() (all []node) {
	for id := range s.view.Nodes.All() {
		all = append(all, s.node(id))
	}
	return all
}

func (n node) role() swarm.NodeRole {
	if n.Value.Role == state.RoleWorker {
		return swarm.NodeRoleWorker
	}
	return swarm.NodeRoleManager
}

func (n node) addr() string { return cmp.Or(n.Value.Addr, "127.0.0.1") }
func (n node) cpus() int    { return max(int(n.Value.CPU/nanoCPUs), 1) }

// architecture uses the kernel's names, as Docker does.
func (n node) architecture() string {
	return strings.NewReplacer("linux/", "", "amd64", "x86_64", "arm64", "aarch64").Replace(n.Value.Platform)
}

func (r *request) listNodes() error   { return sendList(r, r.nodes(), nodeFilters, r.describeNode) }
func (r *request) inspectNode() error { return sendOne(r, r.nodes(), "node", r.describeNode) }

func (r *request) describeNode(n node) swarm.Node {
	out := swarm.Node{
		ID:   n.id,
		Meta: r.meta(n.Version, n.At),
		Spec: swarm.NodeSpec{
			Annotations:  swarm.Annotations{Labels: merge(n.Value.Labels, map[string]string{})},
			Role:         n.role(),
			Availability: swarm.NodeAvailability(cmp.Or(n.Value.Availability, "active")),
		},
		Description: swarm.NodeDescription{
			Hostname:  n.name,
			Platform:  swarm.Platform{OS: "linux", Architecture: n.architecture()},
			Resources: swarm.Resources{NanoCPUs: int64(n.Value.CPU), MemoryBytes: int64(n.Value.Memory)},
			Engine:    swarm.EngineDescription{EngineVersion: engineVersion, Labels: n.Value.EngineLabels},
		},
		Status: swarm.NodeStatus{State: swarm.NodeStateReady, Addr: n.addr()},
	}
	reachability := swarm.ReachabilityReachable
	if n.Value.Gone != nil {
		out.Status.State, reachability = swarm.NodeStateDown, swarm.ReachabilityUnreachable
	}
	if n.role() == swarm.NodeRoleManager {
		leader, _ := r.client.Fresh.Voters()
		out.ManagerStatus = &swarm.ManagerStatus{
			Leader: nodeID(leader) == n.id, Reachability: reachability, Addr: n.Value.Port,
		}
	}
	return out
}

func (r *request) inspectSwarm() error {
	e, _ := r.view.Clusters.Get("cluster")
	return r.send(swarm.ClusterInfo{ID: objectID("cluster", e.Value.ID)[:swarmIDLength], Meta: r.meta(e.Version, e.At)})
}

func (r *request) ping() error {
	r.w.Header().Set("Content-Type", "text/plain")
	r.w.Header().Set("Swarm", "active/manager")
	return r.write([]byte("OK"))
}

func (r *request) version() error {
	return r.send(system.VersionResponse{
		Platform:      system.PlatformInfo{Name: "gitopsd " + r.client.cfg.Version},
		Version:       engineVersion,
		APIVersion:    apiVersion,
		MinAPIVersion: "1." + strconv.Itoa(minMinorVersion),
		Os:            "linux",
		Arch:          runtime.GOARCH,
		GoVersion:     runtime.Version(),
	})
}

func (r *request) info() error {
	self := r.node(r.client.ID)
	out := system.Info{
		ID:              self.id,
		Name:            self.name,
		NCPU:            self.cpus(),
		MemTotal:        int64(self.Value.Memory),
		ServerVersion:   engineVersion,
		OperatingSystem: "gitopsd " + r.client.cfg.Version,
		OSType:          "linux",
		Architecture:    self.architecture(),
		SystemTime:      time.Now().Format(time.RFC3339Nano),
		LoggingDriver:   "local",
		Containers:      len(r.containers),
		Images:          len(r.images()),
		Swarm: swarm.Info{
			NodeID:           self.id,
			NodeAddr:         self.addr(),
			LocalNodeState:   swarm.LocalNodeStateActive,
			ControlAvailable: true,
			Nodes:            r.view.Nodes.Len(),
		},
	}
	for _, c := range r.containers {
		if c.isRunning() {
			out.ContainersRunning++
		}
	}
	out.ContainersStopped = out.Containers - out.ContainersRunning
	for _, n := range r.nodes() {
		if n.role() == swarm.NodeRoleManager {
			out.Swarm.Managers++
		}
	}
	return r.send(out)
}
