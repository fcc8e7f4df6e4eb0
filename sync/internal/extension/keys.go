package extension

import (
	"reflect"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// Stack is x-gitops at the top level of a file. gitops.yaml overrides it.
type Stack struct {
	DependsOn []string `yaml:"dependsOn" doc:"Stacks that must be Ready first."`
	Suspend   bool     `yaml:"suspend" doc:"Stop applying new revisions. Running tasks are still healed."`
	Prune     *bool    `yaml:"prune" doc:"Remove services that are no longer in Git. Default true."`
	Volumes   *bool    `yaml:"pruneVolumes" doc:"Delete volumes and their data when pruning. Default: prune.volumes in gitops.yaml."`
	Drift     string   `yaml:"drift" enum:"heal report" doc:"Correct drift or only report it. Default heal."`
	Ignore    []string `yaml:"ignoreDrift" doc:"Fields whose drift is ignored, such as web.resources.memory."`
	DataRoot  string   `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data."`
	Rollback  string   `yaml:"rollback" enum:"service stack" doc:"With stack, one failed service rolls back the whole stack. With service, it rolls back alone. By default, services that share its new image follow."`

	Quota    *Quota    `yaml:"quota" doc:"Limits for all tasks together. Tasks beyond the quota are not created."`
	Approval string    `yaml:"approval" enum:"required" doc:"Require approval for each change."`
	Windows  []*Window `yaml:"windows" doc:"Sync windows: when changes may start. They replace the default windows."`
	Hooks    *Hooks    `yaml:"hooks" doc:"Jobs that run once for each release of the stack."`

	AccessRules map[string]*AccessRule `yaml:"accessRules" doc:"Named rules that the routes of all stacks of the source can use."`

	Rollout *Rollout `yaml:"rollout" doc:"Default rollout for services that define none."`
}

// Service is x-gitops of a service.
type Service struct {
	Probe     *Probe   `yaml:"probe" doc:"Health check that the agent makes over the network."`
	Readiness *Probe   `yaml:"readiness" doc:"Check that decides whether the task receives traffic. Failures never restart it."`
	Seed      []string `yaml:"seed" doc:"Sources of repository mounts to copy once into writable data. Later commits do not change the copy."`
	Storage   string   `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so mounts do not pin tasks to a node. Default local."`
	Init      bool     `yaml:"init" doc:"Run this sidecar to completion before the other containers of its task start."`
	Rollback  string   `yaml:"rollback" enum:"service stack" doc:"With stack, any failed service rolls back the whole stack. With service, it does not roll back together with services that share its image."`

	UpdateInPlace []string `yaml:"updateInPlace" doc:"Sources of repository mounts whose files change in the running task, without a restart or a signal."`

	ReloadCheck []string `yaml:"reloadCheck" doc:"Command that tests changed files before a reload. Default for nginx and Caddy: their own."`

	Reload       string `yaml:"reload" doc:"Signal to send when mounted repository files change, instead of replacing the task."`
	BuildTimeout string `yaml:"buildTimeout" doc:"Time limit of the image build. Default 30m, at most 6h."`

	HostPrograms bool           `yaml:"hostPrograms" doc:"With image: scratch, mount the node's programs and libraries read-only."`
	Artifacts    []Artifact     `yaml:"artifacts" doc:"Files and archives to download and mount read-only."`
	Templates    []fileTemplate `yaml:"templates" doc:"Files or variables that are rendered from addresses, variables and secrets."`

	// The remaining keys apply to the whole task; see TaskKeys.
	Exclusive  bool     `yaml:"exclusive" doc:"Never run two tasks of a slot at once, even during a network partition."`
	Disconnect string   `yaml:"disconnect" enum:"keep-original keep-replacement" doc:"Which task stays when a lost node returns. Default keep-replacement. Either lets a single writer of shared storage fail over."`
	Rollout    *Rollout `yaml:"rollout" doc:"Canary or blue-green rollout, and deadlines."`
	Stateful   stateful `yaml:"stateful" doc:"Give each task a stable name and its own volumes, and start tasks in order. Also accepts true."`
	Wave       int      `yaml:"wave" min:"-1000" max:"1000" doc:"Services in a lower wave must be healthy or completed first. Default 0."`

	Route  *route   `yaml:"route" doc:"Serve the service over HTTPS on every node. Also accepts HOST[/PATH]."`
	Routes []*route `yaml:"routes" doc:"Several routes."`

	IgnoreHosts []string `yaml:"ignoreHosts" doc:"Host names of this service, or of this proxy, that no site check requests. At most 100."`
	Check       *check   `yaml:"check" doc:"Request that must succeed after each deployment. Also accepts the URL alone."`
	Checks      []*check `yaml:"checks" doc:"Several such requests, at most 16."`

	ScaleToZero *scaleToZero `yaml:"scaleToZero" doc:"Stop the tasks while the routes get no requests."`

	Allow *allow                     `yaml:"allow" doc:"Network policy: the connections that the service may accept and make."`
	SRV   map[string]yamlfile.Scalar `yaml:"srv" doc:"Named container ports for DNS SRV records, such as http: 8080."`

	DynamicPorts map[string]yamlfile.Scalar `yaml:"dynamicPorts" doc:"Ports of the node to allocate for each task, as NAME: CONTAINER_PORT or NAME: same. The number is in PORT_NAME."`

	Disruption *disruption `yaml:"disruption" doc:"Availability to maintain during rollouts, drains and rebalancing."`
	Drain      *drain      `yaml:"drain" doc:"Command to run before a task stops, after it no longer receives traffic."`
	Autoscale  *autoscale  `yaml:"autoscale" doc:"Scale the service by metrics or by schedule."`

	Backup *backup `yaml:"backup" doc:"Back up the service's data with restic. With false, defaults.backup does not apply."`

	Standby *standby `yaml:"standby" doc:"Keep a copy of the service's volumes on another node, for a failover."`

	Schedule *schedule `yaml:"schedule" doc:"Run the service as a cron job. Also accepts the cron expression alone."`
	Job      *job      `yaml:"job" doc:"Limits of a job."`

	Priority  int    `yaml:"priority" min:"-1000" max:"1000" doc:"Scheduling priority. Default 0."`
	Preempt   bool   `yaml:"preempt" doc:"Evict tasks of lower priority when no node has room."`
	Placement string `yaml:"placement" enum:"spread binpack" doc:"Spread tasks over nodes, or fill one node at a time. Default: as in gitops.yaml."`
	Rebalance *bool  `yaml:"rebalance" doc:"Move running tasks when they are spread unevenly. Default: as in gitops.yaml."`

	Affinity     []string `yaml:"affinity" doc:"Services of the stack that must each have a task on the same node."`
	AntiAffinity []string `yaml:"antiAffinity" doc:"Services of the stack that never share a node with this one."`

	ShareData        bool  `yaml:"shareData" doc:"Let two tasks write to the same data, as during an update or a failover. Unsafe for databases."`
	KeepFiles        *bool `yaml:"keepFiles" doc:"Keep what the container wrote outside its mounts when it restarts. Default true. Compose files only."`
	RestartUnhealthy *bool `yaml:"restartUnhealthy" doc:"Restart a task that turns unhealthy. Default true, unless other services have joined its network, or it has one replica and the test comes from its image."`
	WaitOnUpdate     *bool `yaml:"waitOnUpdate" doc:"Let new TCP connections wait for up to 20 seconds while the last ready task is replaced. With false, they are refused. Default true."`
}

// containerKeys are the keys that each container of a task may set.
var containerKeys = []string{
	"probe", "seed", "init", "storage", "rollback", "reload", "buildTimeout", "hostPrograms", "artifacts", "templates",
	"reloadCheck",
}

// TaskKeys lists the keys that are set and apply to a whole task instead of one container.
func TaskKeys(x Service) []string {
	var out []string
	v := reflect.ValueOf(x)
	for i, key := range yamlfile.Keys(v.Type()) {
		if !v.Field(i).IsZero() && !slices.Contains(containerKeys, key) {
			out = append(out, key)
		}
	}
	return out
}

// stateful is true, or the settings of a stateful service.
type stateful struct {
	On        bool `yaml:"-"`
	Partition int  `yaml:"partition" doc:"Number of tasks, from slot 1, that keep their version during an update."`
}

// UnmarshalYAML accepts both forms.
func (s *stateful) UnmarshalYAML(n *yaml.Node) error {
	if n = yamlfile.Deref(n); n.Kind == yaml.ScalarNode {
		return n.Decode(&s.On)
	}
	type keys stateful
	s.On = true
	return n.Decode((*keys)(s))
}

// Mount is x-gitops of a mount in the long form.
type Mount struct {
	Seed    bool   `yaml:"seed" doc:"Copy the repository files once into writable data."`
	Storage string `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so tasks are not pinned to a node. Default local."`
}

// Volume is x-gitops of a top-level volume.
type Volume struct {
	Storage string `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so tasks are not pinned to a node. Default local."`
}

// ExampleMapping implements [yamlfile.Toggle].
func (stateful) ExampleMapping() string { return "{partition: 2}" }
