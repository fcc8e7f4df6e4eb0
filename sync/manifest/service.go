package manifest

import "slices"

// Mode determines how many tasks a service has and whether they run to completion.
type Mode string

// The modes of a service, as in Compose.
const (
	Replicated    Mode = ""               // Replicas long-running tasks
	Global        Mode = "global"         // one on each eligible node
	ReplicatedJob Mode = "replicated-job" // Replicas tasks that run to completion
	GlobalJob     Mode = "global-job"
)

// Service is one workload of a stack: the template for its tasks, their number, and how they are updated.
type Service struct {
	Name     string `json:"name"`
	Mode     Mode   `json:"mode,omitempty"`
	Replicas int    `json:"replicas"` // not for global modes; with Autoscale, the initial number
	// Kind is that of the Kubernetes workload that the service was made from. See [Service.IsPod].
	Kind string `json:"kind,omitempty" since:"8"`

	// Node, ClusterWide and Project repeat the fields of its [Stack]. See [Service.MayRunOn] and [Service.Machine].
	Node        string `json:"node,omitempty" since:"11"`
	ClusterWide bool   `json:"clusterWide,omitzero" since:"11"`
	Project     string `json:"project,omitempty" since:"11"`

	// Containers are those of each task, in start order. The first has the service's name; the others joined it with
	// network_mode: service:NAME.
	Containers []Container `json:"containers"`

	// Networks are sorted by priority, then by name. The first provides the default route.
	Networks []Attachment `json:"networks,omitempty"`
	// NetworkMode is "" (own namespace, Networks), "host", or "none".
	NetworkMode string  `json:"networkMode,omitempty"`
	Ports       Ports   `json:"ports,omitempty"`
	Routes      []Route `json:"routes,omitempty"` // x-gitops: route and routes
	Allow       *Allow  `json:"allow,omitempty"`  // x-gitops: allow
	// SRV names single ports for DNS (x-gitops: srv).
	SRV map[string]PortRange `json:"srv,omitempty"`

	Frontends    []Frontend    `json:"frontends,omitempty"`    // sorted by name; format 6
	DynamicPorts []DynamicPort `json:"dynamicPorts,omitempty"` // sorted by name; format 6
	// FSGroup is a group that gets write access to the task's writable volumes. Format 6.
	FSGroup *uint32 `json:"fsGroup,omitempty"`

	Hostname   string            `json:"hostname,omitempty"`
	Domainname string            `json:"domainname,omitempty"`
	DNS        DNS               `json:"dns,omitzero"`
	ExtraHosts []string          `json:"extraHosts,omitempty"` // "name=address", sorted
	Sysctls    map[string]string `json:"sysctls,omitempty"`
	PID        string            `json:"pid,omitempty"` // "" or "host"
	IPC        string            `json:"ipc,omitempty"` // "", "host", "private", "shareable" or "none"
	UserNS     string            `json:"userns,omitempty"`

	DependsOn []Dependency  `json:"dependsOn,omitempty"` // sorted by service
	Restart   RestartPolicy `json:"restart"`
	Update    UpdatePolicy  `json:"update"`
	Rollback  UpdatePolicy  `json:"rollback"`
	Canary    []CanaryStep  `json:"canary,omitempty"`    // x-gitops: rollout: canary
	BlueGreen *BlueGreen    `json:"blueGreen,omitempty"` // x-gitops: rollout: blueGreen
	// RolloutDeadline fails a rollout that takes longer, pauses included (x-gitops: rollout: deadline). 0 means no
	// limit.
	RolloutDeadline Duration   `json:"rolloutDeadline,omitzero"`
	Disruption      Disruption `json:"disruption,omitzero"` // x-gitops: disruption
	Placement       Placement  `json:"placement,omitzero"`
	StopGrace       Duration   `json:"stopGrace,omitzero"` // from the stop signal to the kill; default 10s
	Drain           Drain      `json:"drain,omitzero"`     // x-gitops: drain
	Endpoint        string     `json:"endpoint,omitempty"` // endpoint_mode: "" or vip, dnsrr

	Labels map[string]string `json:"labels,omitempty"` // deploy.labels; not set on the containers

	// Exclusive guarantees that two tasks of a slot never run at once, even if nodes fail (x-gitops: exclusive). A task
	// holds a lease, and is killed when it expires.
	Exclusive  bool       `json:"exclusive,omitzero"`
	Disconnect Disconnect `json:"disconnect,omitempty"` // x-gitops: disconnect
	// Stateful gives each task its own name and volumes, as in a Kubernetes StatefulSet (x-gitops: stateful). Tasks
	// start in order from slot 1, and are updated and scaled down in reverse order.
	Stateful bool `json:"stateful,omitzero"`
	// Partition is how many tasks of a stateful service, counted from slot 1, keep their version during a rollout
	// (x-gitops: stateful: partition). It equals the partition of a StatefulSet, whose ordinals start at 0.
	Partition int `json:"partition,omitzero"`

	Autoscale *Autoscale `json:"autoscale,omitempty"` // x-gitops: autoscale
	Sleep     *Sleep     `json:"sleep,omitempty"`     // x-gitops: scaleToZero; format 6

	Schedule *Schedule `json:"schedule,omitempty"` // x-gitops: schedule
	JobLimit JobLimit  `json:"jobLimit,omitzero"`  // x-gitops: job
	// Release identifies the release of a hook's stack, so that the hook runs once for each. See [Stack.MarkHooks].
	Release string `json:"release,omitempty"`
	// Definition identifies the manifest of a Kubernetes Job without the objects that it refers to. See
	// [Service.IsSameJob].
	Definition string `json:"definition,omitempty" since:"9"`

	Backup *Backup `json:"backup,omitempty"` // x-gitops: backup

	Standby *Standby `json:"standby,omitempty"` // x-gitops: standby; format 6

	// ShareData lets an old and a new task use the same local data during an update
	// (x-gitops: shareData).
	ShareData bool `json:"shareData,omitzero"`
	// ContainerFiles says whether a restart keeps what the containers wrote outside their mounts (x-gitops: keepFiles).
	// Empty means [DiscardFiles].
	ContainerFiles ContainerFiles `json:"containerFiles,omitempty" since:"7"`
	// SkipsCheckpoints keeps nodes from copying its data for a new image (x-gitops: rollout: checkpoint: false).
	SkipsCheckpoints bool `json:"skipsCheckpoints,omitzero" since:"10"`
	// RollsBackAlone keeps it out of the rollbacks of services with the same image (x-gitops: rollback: service).
	RollsBackAlone bool `json:"rollsBackAlone,omitzero" since:"15"`
	// KeepUnhealthy leaves a task running when it turns unhealthy (x-gitops: restartUnhealthy: false).
	KeepUnhealthy bool `json:"keepUnhealthy,omitzero"`
	// RestartUnhealthy restarts a task for the health check of its image too (x-gitops: restartUnhealthy: true).
	RestartUnhealthy bool `json:"restartUnhealthy,omitzero" since:"12"`
	// RefusesOnUpdate keeps new connections from waiting for a stop-first successor (x-gitops: waitOnUpdate: false).
	RefusesOnUpdate bool `json:"refusesOnUpdate,omitzero" since:"15"`
	// IgnoresAnswers leaves its ports and sites out of the outcome (x-gitops: rollout: checkAnswers: false).
	IgnoresAnswers bool    `json:"ignoresAnswers,omitzero" since:"7"`
	Checks         []Check `json:"checks,omitempty" since:"10"` // x-gitops: check and checks
	// SkipsPolling turns off the periodic requests for its sites (x-gitops: rollout: pollSites: false).
	SkipsPolling bool `json:"skipsPolling,omitzero" since:"12"`
	// IgnoredHosts are not requested, at the service or through it (x-gitops: ignoreHosts). They are in lowercase.
	IgnoredHosts []string `json:"ignoredHosts,omitempty" since:"11"`
	// AppProtocols has the app_protocol of container ports, in lowercase.
	AppProtocols map[string]string `json:"appProtocols,omitempty" since:"10"`
	// Sensitive lists, sorted, the fields whose value came from a secret variable.
	// See [Service.MarkSensitive].
	Sensitive []string `json:"sensitive,omitempty"`
}

// Values of string fields whose default is the empty string.
const (
	EndpointDNSRR = "dnsrr"  // Service.Endpoint; the default is a virtual IP
	PortModeHost  = "host"   // Port.Mode; the default is ingress
	PullAlways    = "always" // Container.PullPolicy; the default is missing
	PullNever     = "never"  // Container.PullPolicy
)

// Main returns the container that has the service's name.
func (s *Service) Main() *Container { return &s.Containers[0] }

// Container returns the container with the given name, or nil.
func (s *Service) Container(name string) *Container {
	for i := range s.Containers {
		if s.Containers[i].Name == name {
			return &s.Containers[i]
		}
	}
	return nil
}

// IsGlobal reports whether the service runs one task on each eligible node.
func (s *Service) IsGlobal() bool { return s.Mode == Global || s.Mode == GlobalJob }

// Job reports whether the service's tasks run to completion.
func (s *Service) Job() bool {
	return s.Schedule != nil || s.Mode == ReplicatedJob || s.Mode == GlobalJob
}

// FixedAddress reports whether the service has a fixed address, which only one task of a slot can hold at a time.
func (s *Service) FixedAddress() bool {
	return slices.ContainsFunc(s.Networks, func(a Attachment) bool { return a.IPv4 != "" || a.IPv6 != "" })
}

// Single reports whether a slot can have only one running task. The next one starts once the previous one is confirmed
// to be gone.
func (s *Service) Single() bool { return s.Exclusive || s.Stateful || s.FixedAddress() }

// StartOrder returns the containers of a task in start order; they stop in reverse. Each comes after its dependencies.
// Otherwise init containers come first, and the rest keep the order of the spec.
func (s *Service) StartOrder() []*Container {
	out := make([]*Container, 0, len(s.Containers))
	seen := map[string]bool{}
	var add func(c *Container)
	add = func(c *Container) {
		if seen[c.Name] {
			return
		}
		seen[c.Name] = true
		for _, d := range c.DependsOn {
			if at := slices.IndexFunc(s.Containers, func(o Container) bool { return o.Name == d.Service }); at >= 0 {
				add(&s.Containers[at])
			}
		}
		out = append(out, c)
	}
	for _, first := range []bool{true, false} {
		for i := range s.Containers {
			if c := &s.Containers[i]; c.InitContainer == first {
				add(c)
			}
		}
	}
	return out
}

// Condition is what a dependency must have reached.
type Condition string

// The conditions of depends_on.
const (
	Started   Condition = "service_started"
	Healthy   Condition = "service_healthy"
	Completed Condition = "service_completed_successfully"
)

// Dependency orders services of a stack.
type Dependency struct {
	Service   string    `json:"service"`
	Condition Condition `json:"condition"`
	Restart   bool      `json:"restart,omitzero"`  // replace this service's tasks after a rollout replaces that one's
	Optional  bool      `json:"optional,omitzero"` // required: false
}

// RestartCondition selects the exits after which a container restarts.
type RestartCondition string

// The restart conditions of deploy.restart_policy; Compose's `restart` maps onto them.
const (
	RestartAny       RestartCondition = "any"
	RestartOnFailure RestartCondition = "on-failure"
	RestartNever     RestartCondition = "none"
)

// RestartPolicy applies when a container of a task exits on its own.
type RestartPolicy struct {
	Condition   RestartCondition `json:"condition"`
	Delay       Duration         `json:"delay,omitzero"`       // base of the backoff; the first restart is immediate
	MaxAttempts int              `json:"maxAttempts,omitzero"` // 0 = unlimited
	Window      Duration         `json:"window,omitzero"`      // the period in which MaxAttempts counts; 0 = unlimited
}

// Drain is a command that runs in a task before it stops, once DNS and ports no longer route to it. The command should
// make the program refuse new work, and return when the remaining work is done. Kubernetes uses preStop hooks for this.
type Drain struct {
	Command  []string `json:"command,omitempty"`
	Deadline Duration `json:"deadline,omitzero"` // the task is then stopped even if the command still runs
}

// StopLimit returns how long a task may take to stop.
func (s *Service) StopLimit() Duration { return s.Drain.Deadline + s.preStopLimit() + s.StopGrace }

// Disconnect selects which task of a slot stays when a lost node returns after its task was replaced. The values follow
// the reconcile setting of Nomad's disconnect block.
type Disconnect string

// The disconnect policies.
const (
	KeepReplacement Disconnect = ""
	// AlwaysReplace is KeepReplacement as a declaration, which also covers a single writer of shared storage.
	AlwaysReplace Disconnect = "keep-replacement"
	KeepOriginal  Disconnect = "keep-original" // once it is healthy again
)

// ContainerFiles is what a restart does with the writable layers of a task's containers.
type ContainerFiles string

// The values of [Service.ContainerFiles].
const (
	KeepFiles    ContainerFiles = "keep"
	DiscardFiles ContainerFiles = "discard"
)
