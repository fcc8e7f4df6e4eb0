package manifest

// Container is one container of a task.
type Container struct {
	Name       string `json:"name"`                 // name of the Compose service that defines it
	Image      string `json:"image"`                // normalized reference: registry/name:tag or @digest
	Platform   string `json:"platform,omitempty"`   // os/arch[/variant]; empty = the node's
	Runtime    string `json:"runtime,omitempty"`    // containerd shim, such as io.containerd.runsc.v1; empty = runc
	PullPolicy string `json:"pullPolicy,omitempty"` // "" (missing), always, never

	// Digest is the digest of Image that a refresh has chosen. It does not come from Git.
	Digest string `json:"imageDigest,omitempty" since:"13"`
	// NextDigest overrides Digest for the next run of a one-time job. A change of it starts no run.
	NextDigest string `json:"nextImageDigest,omitempty" since:"13"`
	// TagCommit is the commit to which the Git tag in Image has moved. With another one, Image is a new reference.
	TagCommit string `json:"tagCommit,omitempty" since:"15"`

	// Builds produce the image. The last one yields it; the others are its additional contexts.
	Builds []Build `json:"builds,omitempty"`

	PostStart []LifecycleHook `json:"postStart,omitempty"`
	PreStop   []LifecycleHook `json:"preStop,omitempty"`
	// ReloadSignal is sent when mounted repository files change, instead of replacing the task.
	ReloadSignal string `json:"reloadSignal,omitempty"`
	// ReloadCheck is the command that must accept the new files before the signal is sent.
	ReloadCheck []string `json:"reloadCheck,omitempty" since:"10"`

	Identity []IdentityToken `json:"identity,omitempty"` // sorted by name; log format 6

	PIDFrom     ContainerRef   `json:"pidFrom,omitzero"`
	IPCFrom     ContainerRef   `json:"ipcFrom,omitzero"`
	SharesIPC   bool           `json:"sharesIPC,omitzero"`    // another container joins its IPC namespace
	VolumesFrom []ContainerRef `json:"volumesFrom,omitempty"` // for anonymous volumes; the others are in Mounts
	CDIDevices  []string       `json:"cdiDevices,omitempty"`  // as VENDOR/CLASS=NAME, sorted

	// Restart is the policy of a joined service, if it differs from its task's. Format 6, like the fields below.
	Restart  *RestartPolicy `json:"restart,omitempty"`
	UTS      string         `json:"uts,omitempty"`      // "" or "host"
	CgroupNS string         `json:"cgroupNS,omitempty"` // "host", "private", or "" for private only with cgroup v2
	Umask    *uint32        `json:"umask,omitempty"`
	BlockIO  []BlockLimit   `json:"blockIO,omitempty"`

	// Startup must succeed once before the container's other checks begin.
	Startup    *Probe `json:"startup,omitempty"`
	UsesFields bool   `json:"usesFields,omitzero"` // its variables or commands contain a field such as [FieldTaskIP]
	NonRoot    bool   `json:"nonRoot,omitzero"`    // it must not start as root
	// StopDelay is how long a container of a pod keeps running before it gets the stop signal.
	StopDelay Duration `json:"stopDelay,omitzero" since:"8"`
	// ScratchVolumes makes the VOLUME paths of the image scratch space instead of data.
	ScratchVolumes bool `json:"scratchVolumes,omitzero"`

	Templates []FileTemplate `json:"templates,omitempty"`

	// Entrypoint and Command are nil to use the image's. As in Docker, setting Entrypoint clears the image's command.
	Entrypoint *[]string         `json:"entrypoint,omitempty"`
	Command    *[]string         `json:"command,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	// EnvUnset lists, sorted, the variables of the image that the file unsets (`KEY:` without a value).
	EnvUnset      []string `json:"envUnset,omitempty"`
	WorkingDir    string   `json:"workingDir,omitempty"`
	User          string   `json:"user,omitempty"`
	Groups        []string `json:"groups,omitempty"`        // group_add
	ContainerName string   `json:"containerName,omitempty"` // container_name, an additional DNS name

	Mounts []Mount `json:"mounts,omitempty"` // sorted by target
	// Nested shows the stack's data below a mounted repository directory, as a checkout would. It is sorted by target.
	// The data belongs to the containers that have it among their Mounts, so guards and backups ignore these.
	Nested  []Mount     `json:"nested,omitempty" since:"9"`
	Secrets []SecretUse `json:"secrets,omitempty"` // sorted by target

	Health *Health `json:"health,omitempty"` // nil = the image's; Disabled turns it off
	Probe  *Probe  `json:"probe,omitempty"`  // x-gitops: probe
	// Readiness checks whether the container accepts requests (x-gitops: readiness). While it fails, DNS and ports do
	// not route to the task, but the container is not restarted.
	Readiness *Probe `json:"readiness,omitempty"`
	// InitContainer makes the container run to a successful exit before each start of the task's other containers,
	// except those that it depends on (x-gitops: init).
	InitContainer bool `json:"initContainer,omitzero"`
	// PreStart marks an init container that is a step of pre_start. The steps run once for a version of the service,
	// and not at each start.
	PreStart bool `json:"preStart,omitzero" since:"16"`
	// Optional means that the task works without the container, so that its exit or failed check is no failure.
	Optional bool `json:"optional,omitzero" since:"8"`
	// EndsRun makes a clean exit of the container complete a job's task, as that of the main container does.
	EndsRun bool `json:"endsRun,omitzero" since:"8"`
	// MustComplete keeps a job's task running after its main container has completed, until this one has too.
	MustComplete bool `json:"mustComplete,omitzero" since:"9"`
	// DependsOn lists, sorted, the containers of the same task that it waits for. One that must complete is an init
	// container.
	DependsOn  []Dependency `json:"dependsOn,omitempty"`
	Resources  Resources    `json:"resources,omitzero"`
	StopSignal string       `json:"stopSignal,omitempty"` // empty = the image's, else SIGTERM

	Privileged  bool              `json:"privileged,omitzero"`
	ReadOnly    bool              `json:"readOnly,omitzero"`
	CapAdd      []string          `json:"capAdd,omitempty"`  // without CAP_, upper case, sorted
	CapDrop     []string          `json:"capDrop,omitempty"` // "ALL" drops all
	SecurityOpt []string          `json:"securityOpt,omitempty"`
	NoNewPrivs  bool              `json:"noNewPrivs,omitzero"`
	Devices     []Device          `json:"devices,omitempty"`
	CgroupRules []string          `json:"cgroupRules,omitempty"` // device_cgroup_rules
	Ulimits     []Ulimit          `json:"ulimits,omitempty"`     // sorted by name
	Init        bool              `json:"init,omitzero"`
	TTY         bool              `json:"tty,omitzero"`
	StdinOpen   bool              `json:"stdinOpen,omitzero"`
	Logging     Logging           `json:"logging,omitzero"`
	Labels      map[string]string `json:"labels,omitempty"`
}

// BlockLimit is one setting of blkio_config.
type BlockLimit struct {
	Kind   string `json:"kind"`             // weight, read_bps, write_bps, read_iops or write_iops
	Device string `json:"device,omitempty"` // path on the host; empty for the default weight
	Value  uint64 `json:"value"`
}

// Health is a health check run inside the container.
type Health struct {
	// Test has Compose's CMD or CMD-SHELL form. Empty means the image's test, with the timing below.
	Test          []string `json:"test,omitempty"`
	Disabled      bool     `json:"disabled,omitzero"`
	Interval      Duration `json:"interval,omitzero"`
	Timeout       Duration `json:"timeout,omitzero"`
	StartPeriod   Duration `json:"startPeriod,omitzero"`
	StartInterval Duration `json:"startInterval,omitzero"`
	Retries       int      `json:"retries,omitzero"`
}

// Probe is a check that the agent performs (x-gitops: probe and readiness). Unless it has Exec, it uses the network
// and starts no process in the container.
type Probe struct {
	HTTP   string `json:"http,omitempty"` // path of a GET request; 200 to 399 is healthy
	TCP    bool   `json:"tcp,omitzero"`   // a connection is enough
	Port   uint16 `json:"port"`
	Timing Health `json:"timing,omitzero"`

	// Format 6.
	PortName string            `json:"portName,omitempty"` // of a dynamic port, instead of Port
	HTTPS    bool              `json:"https,omitzero"`     // the certificate is not verified
	Headers  map[string]string `json:"headers,omitempty"`
	GRPC     *string           `json:"grpc,omitempty"` // service name for the gRPC health protocol
	Exec     []string          `json:"exec,omitempty"`
	Delay    Duration          `json:"delay,omitzero"` // after the container's start, during which it cannot succeed
}

// Resources limits and reserves what a container uses.
type Resources struct {
	Memory     Bytes  `json:"memory,omitzero"` // limit
	MemorySwap Bytes  `json:"memorySwap,omitzero"`
	CPU        CPU    `json:"cpu,omitzero"` // limit
	CPUShares  uint64 `json:"cpuShares,omitzero"`
	CPUSet     string `json:"cpuset,omitempty"`
	Pids       int64  `json:"pids,omitzero"` // limit; -1 = none
	// ReserveMemory is counted by the scheduler, and protected by the kernel under memory pressure.
	ReserveMemory  Bytes            `json:"reserveMemory,omitzero"`
	ReserveCPU     CPU              `json:"reserveCPU,omitzero"`
	Generic        map[string]int64 `json:"generic,omitempty"`
	ShmSize        Bytes            `json:"shmSize,omitzero"`
	OOMScoreAdj    int              `json:"oomScoreAdj,omitzero"`
	OOMKillDisable bool             `json:"oomKillDisable,omitzero"`
	Swappiness     *int64           `json:"swappiness,omitempty"`
}

// Live returns the resources that can be changed in a running container, in a comparable form: JSON of at most 200
// bytes.
func (r *Resources) Live() string {
	return string(Canonical(Resources{
		Memory: r.Memory, MemorySwap: r.MemorySwap, CPU: r.CPU, CPUShares: r.CPUShares, Pids: r.Pids,
		ReserveMemory: r.ReserveMemory,
	}))
}

// Device gives a host device to a container.
type Device struct {
	Source      string `json:"source"`
	Target      string `json:"target"`
	Permissions string `json:"permissions,omitempty"` // "" = rwm
}

// Ulimit is one resource limit of the container's processes.
type Ulimit struct {
	Name string `json:"name"`
	Soft int64  `json:"soft"` // -1 = unlimited
	Hard int64  `json:"hard"`
}

// Logging is how much of a container's output is kept on the node, and where a copy is sent.
type Logging struct {
	MaxSize Bytes `json:"maxSize,omitzero"` // 0 = 10 MiB
	MaxFile int   `json:"maxFile,omitzero"` // 0 = 5
	Off     bool  `json:"off,omitzero"`     // driver none

	Sink *LogSink `json:"sink,omitempty"`
}
