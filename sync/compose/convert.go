package compose

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"
	units "github.com/docker/go-units"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// converter turns one merged project into a stack.
type converter struct {
	*scanner
	loader  *loading
	plan    plan
	project *types.Project
	vars    *variables
	blobs   map[string]manifest.BlobRef
	out     *manifest.Stack
	shared  map[string]bool // real names of volumes marked storage: shared
	perTask map[string]bool // keys of volumes that each task has its own of
	// perService are those that each service has its own of, by key: their names are still templates.
	perService map[string]manifest.Volume
	used       map[string]bool   // networks that a service joins
	usual      *manifest.Service // has the rollout of services that say nothing of it; nil = the stack has none
	once       map[string]bool   // services that become jobs, as others wait for them to complete
	former     []manifest.FormerMount
}

// part is one Compose service on its way: what concerns the task is in service, what concerns the container is its only container.
type part struct {
	service manifest.Service
	join    string // the service whose network it shares: then it becomes a container of that one's tasks
	compose types.ServiceConfig

	extension serviceExtension
}

func (c *converter) stack() *manifest.Stack {
	c.out = &manifest.Stack{Name: c.project.Name,
		Dir: c.plan.dir, Files: c.plan.files, Origins: map[string]manifest.Pos{}, SecretValues: map[string][]byte{}}
	c.shared, c.perTask, c.used, c.perService = map[string]bool{}, map[string]bool{}, map[string]bool{}, map[string]manifest.Volume{}
	c.out.Origins[""] = manifest.Pos{File: c.plan.files[0]}
	c.settings()
	c.volumes()
	c.networks()
	c.secrets()
	parts := map[string]*part{}
	for _, name := range sortedKeys(c.project.Services) {
		p := c.service(c.project.Services[name])
		if c.stopped() {
			return nil
		}
		parts[name] = p
	}
	c.links(parts)
	c.builds(parts)
	c.resolveSharing(parts)
	c.join(parts)
	c.once = awaited(parts)
	for _, name := range sortedKeys(parts) {
		if parts[name].join == "" {
			c.out.Services = append(c.out.Services, parts[name].service)
		}
	}
	c.routes(parts)
	c.rollouts(parts)
	c.waves(parts)
	if len(c.out.Services) == 0 {
		c.add(manifest.Notice, "stack-empty", c.out.Origins[""], "",
			"the stack has no enabled services%s", c.offProfiles())
	}
	c.warnAboutBackups()
	c.uncounted()
	c.hooks()
	for i := range c.out.Services { // at last: that it is a job now is nothing that hooks run for
		if s := &c.out.Services[i]; c.once[s.Name] {
			s.Mode = manifest.ReplicatedJob
		}
	}
	c.out.Networks = slices.DeleteFunc(c.out.Networks, func(n manifest.Network) bool { return !c.used[n.Name] })
	c.taint.mark(c.out)
	c.checkScrapeLabels()
	return c.out
}

// awaited are the services that others wait for to complete, and that can be jobs: in Compose, which has no mode for that, it is how a migration is written. Updated as a service
// that runs on, it would get the version before it back where it fails, and those that wait for it would not.
func awaited(parts map[string]*part) map[string]bool {
	out := map[string]bool{}
	for _, p := range parts {
		for _, d := range p.service.DependsOn {
			on, ok := parts[d.Service]
			if !ok || d.Condition != manifest.Completed || on.compose.Deploy != nil && on.compose.Deploy.Mode != "" {
				continue
			}
			s := &on.service
			only := s.FixedAddress() || s.Stateful || s.Autoscale != nil || len(s.Canary) > 0 || s.BlueGreen != nil // of what runs on
			out[s.Name] = !s.Job() && !only && s.Restart.Condition != manifest.RestartAny
		}
	}
	return out
}

// waves has the services of each wave wait for those of the one before it, as if depends_on said so. Argo CD's sync waves order what one commit changes in the same way. Hooks have
// their own time.
func (c *converter) waves(parts map[string]*part) {
	of := func(s *manifest.Service) int { return parts[s.Name].extension.Wave }
	for i := range c.out.Services {
		s := &c.out.Services[i]
		if c.out.Hook(s.Name) {
			continue
		}
		before, written := math.MinInt, s.DependsOn
		for k := range c.out.Services {
			if w := of(&c.out.Services[k]); w < of(s) && !c.out.Hook(c.out.Services[k].Name) {
				before = max(before, w)
			}
		}
		for k := range c.out.Services {
			other := &c.out.Services[k]
			known := slices.ContainsFunc(written, func(d manifest.Dependency) bool { return d.Service == other.Name })
			if of(other) != before || other.Schedule != nil || known || c.out.Hook(other.Name) {
				continue
			}
			d := manifest.Dependency{Service: other.Name, Condition: manifest.Healthy}
			if other.Job() || c.once[other.Name] {
				d.Condition = manifest.Completed
			}
			s.DependsOn = append(s.DependsOn, d)
		}
		slices.SortFunc(s.DependsOn, func(a, b manifest.Dependency) int { return strings.Compare(a.Service, b.Service) })
	}
}

// hookDeadline is how long a hook may take whose service says nothing: others wait for it.
const hookDeadline = manifest.Duration(10 * time.Minute)

// hooks completes the services that are hooks.
func (c *converter) hooks() {
	if h := c.out.Hooks; h != nil {
		for _, name := range []string{h.PreDeploy, h.PostDeploy, h.OnFailure} {
			s := c.out.Service(name)
			if s == nil || !s.Job() && !c.once[name] {
				continue
			}
			s.JobLimit.Deadline = cmp.Or(s.JobLimit.Deadline, hookDeadline)
			if in := c.project.Services[name]; in.Restart == "" && (in.Deploy == nil || in.Deploy.RestartPolicy == nil) {
				s.Restart.Condition = manifest.RestartNever // others wait for it
			}
		}
		// The release is computed from the former mounts, so that an upgrade does not run the hooks again.
		marked := *c.out
		marked.Services = slices.Clone(c.out.Services)
		for i := range marked.Services {
			marked.Services[i], _ = c.out.Services[i].WithFormerMounts(c.former)
			marked.Services[i] = marked.Services[i].WithoutLogSinks(manifest.Logging{})
		}
		marked.MarkHooks()
		for i := range marked.Services {
			c.out.Services[i].Release = marked.Services[i].Release
		}
	}
}

// uncounted tells of services that a quota does not bound, since they reserve nothing of what it counts.
func (c *converter) uncounted() {
	for i := range c.out.Services {
		s, what := &c.out.Services[i], []string{}
		reserves := func(of func(r *manifest.Resources) bool) bool {
			return slices.ContainsFunc(s.Containers, func(k manifest.Container) bool { return of(&k.Resources) })
		}
		if c.out.Quota.CPU > 0 && !reserves(func(r *manifest.Resources) bool { return r.ReserveCPU > 0 }) {
			what = append(what, "cpus")
		}
		if c.out.Quota.Memory > 0 && !reserves(func(r *manifest.Resources) bool { return r.ReserveMemory > 0 }) {
			what = append(what, "memory")
		}
		if len(what) > 0 {
			c.notice(s.Name, "deploy.resources",
				"the %s quota does not count this service, which reserves none; set deploy.resources.reservations",
				strings.Join(what, " and "))
		}
	}
}

// offProfiles names the profiles that would switch services on.
func (c *converter) offProfiles() string {
	var names []string
	for _, s := range c.project.DisabledServices {
		names = append(names, s.Profiles...)
	}
	if len(names) == 0 {
		return ""
	}
	return "; disabled profiles: " + strings.Join(sorted(names),
		", ") + "; enable one under profiles: in " + settingsFile
}

// at notes where a field of the manifest was written, when the files say it at all.
func (c *converter) at(field string, parts ...string) {
	if pos, whole := c.locate(parts...); whole {
		c.out.Origins[field] = pos
	}
}

// say adds a Problem at a key of a service.
func (c *converter) say(sev manifest.Severity, rule, service, key, format string, args ...any) {
	pos, _ := c.locate(append([]string{"services", service}, strings.Split(key, ".")...)...)
	c.add(sev, rule, pos, service, format, args...)
}

func (c *converter) refuse(service, key, format string, args ...any) {
	c.say(manifest.Error, "key-value", service, key, "%s: "+format, append([]any{key}, args...)...)
}

func (c *converter) notice(service, key, format string, args ...any) {
	c.say(manifest.Notice, "key-no-effect", service, key, format, args...)
}

// settings are those of gitops.yaml for this stack, over x-gitops at the top of its files.
func (c *converter) settings() {
	var x stackExtension
	c.extension(c.project.Extensions, &x, "")
	s, e := c.out, c.plan.entry
	pos, _ := c.locate(extensionKey)
	if c.plan.line > 0 {
		c.out.Origins["dependsOn"] = manifest.Pos{File: c.loader.settingsPath(), Line: c.plan.line}
	} else {
		c.out.Origins["dependsOn"] = pos
	}
	s.DependsOn = sorted(slices.Concat(e.DependsOn, x.DependsOn))
	s.Suspended = e.Suspend || x.Suspend
	if cl := e.Clusters[c.loader.opts.Cluster]; cl.Suspend != nil {
		s.Suspended = *cl.Suspend
	}
	prune := x.Prune
	if e.Prune != nil {
		prune = e.Prune
	}
	s.PruneOff = prune != nil && !*prune
	s.PruneVolumes = x.Volumes
	if e.Volumes != nil {
		s.PruneVolumes = e.Volumes
	}
	drift := x.Drift
	if e.Drift != "" {
		drift = e.Drift
	}
	if drift == "report" {
		s.Drift = manifest.DriftReport
	}
	s.IgnoreDrift = sorted(slices.Concat(e.Ignore, x.Ignore))
	if s.Policy = e.Policy; s.Policy == "" {
		s.Policy = c.loader.settings.Policy
	}
	c.fromSettings("policy", e.Policy != "")
	if root := c.loader.settings.DataRoot; root != "" {
		s.DataRoot = path.Join(root, s.Name) // stacks that both have ./data share nothing
	}
	for _, root := range []string{x.DataRoot, e.DataRoot} {
		if root != "" {
			s.DataRoot = root
		}
	}
	if c.fromSettings("dataRoot", e.DataRoot != ""); x.DataRoot != "" && e.DataRoot == "" {
		s.Origins["dataRoot"] = pos
	}
	if r := x.DataRoot; r != "" && (!path.IsAbs(r) || path.Clean(r) != r || r == "/") {
		c.errorf("extension", pos, "dataRoot is %q; use an absolute path other than /, without . or ..", r)
	}
	s.Approval = cmp.Or(e.Approval, x.Approval) != ""
	open := c.loader.settings.Windows
	for _, own := range [][]*windowEntry{x.Windows, e.Windows} {
		if len(own) > 0 {
			open = own
		}
	}
	var err error
	if s.Windows, err = windows(open); err != nil { // those of gitops.yaml were checked with it
		c.errorf("extension", pos, "%v", err)
	}
	if h := cmp.Or(e.Hooks, x.Hooks); h != nil {
		s.Hooks = &manifest.Hooks{PreDeploy: h.PreDeploy, PostDeploy: h.PostDeploy, OnFailure: h.OnFailure}
		if c.fromSettings("hooks", true); e.Hooks == nil {
			s.Origins["hooks"], _ = c.locate(extensionKey, "hooks")
		}
	}
	if r := cmp.Or(e.Rollout, x.Rollout); r != nil {
		var usual manifest.Service
		c.rollout(&usual, r)
		c.usual = &usual
	}
	s.RollbackStack = e.Rollback == "stack" || e.Rollback == "" && x.Rollback == "stack"
	quota := x.Quota
	if e.Quota != nil {
		quota = e.Quota
	}
	if s.Quota, err = quota.read(); err != nil {
		c.errorf("extension", pos, "%s.%v", extensionKey, err)
	}
}

// fromSettings notes where gitops.yaml says something for the stack: in its entry, else for all stacks.
func (c *converter) fromSettings(key string, entry bool) {
	pos := manifest.Pos{File: c.loader.settingsPath(), Line: c.plan.line}
	if !entry {
		pos.Line = c.loader.settings.line(key, -1)
	}
	if pos.Line > 0 {
		c.out.Origins[key] = pos
	}
}

// service converts one Compose service.
func (c *converter) service(in types.ServiceConfig) *part {
	p := &part{compose: in}
	name := in.Name
	var x serviceExtension
	c.extension(longRoutes(longSchedule(in.Extensions)), &x, name, "services", name)
	if x.Rollback == "stack" {
		c.out.RollbackStack = true
	}
	c.origins(in)
	c.values(in)
	k := manifest.Container{
		Name: name, Image: c.image(in), Platform: c.platform(in), Runtime: c.shim(in), PullPolicy: c.pullPolicy(in),
		WorkingDir: in.WorkingDir, User: in.User, Groups: in.GroupAdd, ContainerName: in.ContainerName,
		StopSignal: in.StopSignal, Privileged: in.Privileged, ReadOnly: in.ReadOnly,
		CapAdd: capabilities(in.CapAdd), CapDrop: capabilities(in.CapDrop), CgroupRules: in.DeviceCgroupRules,
		Init: in.Init != nil && *in.Init, TTY: in.Tty, StdinOpen: in.StdinOpen,
		Labels: c.labels(in), Health: c.health(in), Probe: c.probe(name, "probe", x.Probe), Readiness: c.probe(name, "readiness", x.Readiness), Logging: c.logging(in),
	}
	if in.Entrypoint != nil {
		v := slices.Clone([]string(in.Entrypoint))
		k.Entrypoint = &v
	}
	if in.Command != nil {
		v := slices.Clone([]string(in.Command))
		k.Command = &v
	}
	k.Env, k.EnvUnset = c.environment(in)
	k.SecurityOpt, k.NoNewPrivs = c.security(in)
	k.Devices = c.devices(in)
	k.Ulimits = ulimits(in)
	k.Resources = c.resources(in)
	k.Mounts = c.mounts(in, x)
	k.Secrets = c.secretUses(in)
	c.externalConfigs(in, &k)
	c.cdiDevices(in, &k)
	c.lifecycle(in, &x, &k)

	s := &p.service
	*s = manifest.Service{Name: name, Hostname: in.Hostname, Domainname: in.DomainName,
		DNS:     manifest.DNS{Servers: in.DNS, Search: in.DNSSearch, Options: in.DNSOpts},
		Sysctls: in.Sysctls, ExtraHosts: in.ExtraHosts.AsList("="), Containers: []manifest.Container{k}}
	slices.Sort(s.ExtraHosts)
	if len(s.ExtraHosts) == 0 {
		s.ExtraHosts = nil
	}
	if in.StopGracePeriod != nil {
		s.StopGrace = max(c.span(name, "stop_grace_period", *in.StopGracePeriod), 1) // 0 is the default; the least there is kills as soon
	}
	s.Exclusive, s.Stateful, s.Partition = x.Exclusive, x.Stateful.On, x.Stateful.Partition
	s.ShareData, s.KeepUnhealthy = x.ShareData, x.RestartUnhealthy != nil && !*x.RestartUnhealthy
	if x.Disconnect == string(manifest.KeepOriginal) {
		s.Disconnect = manifest.KeepOriginal
	}
	c.namespaces(in, s)
	c.job(s, &x)
	c.deploy(in, s)
	c.autoscale(s, x.Autoscale)
	p.extension = x
	c.scheduling(s, &x)
	c.disruption(s, x.Disruption)
	c.backup(s, x.Backup)
	c.drain(s, x.Drain)
	c.network(in, p)
	c.dropMacvlanPorts(s)
	c.allow(s, x.Allow)
	s.SRV = c.srvPorts(name, x.SRV)
	c.rollout(s, x.Rollout)
	c.dependencies(in, s)
	c.useDockerAPI(in, k.Mounts)
	c.strangers(in, k)
	return p
}

// fields are the places of a service's fields in its file, for those that policy and plans point at.
var fields = [][2]string{
	{"image", "image"}, {"platform", "platform"}, {"user", "user"}, {"groups", "group_add"}, {"privileged", "privileged"},
	{"readOnly", "read_only"}, {"capAdd", "cap_add"}, {"capDrop", "cap_drop"}, {"securityOpt", "security_opt"}, {"noNewPrivs", "security_opt"},
	{"devices", "devices"}, {"cgroupRules", "device_cgroup_rules"}, {"ulimits", "ulimits"}, {"networkMode", "network_mode"}, {"pid", "pid"},
	{"ipc", "ipc"}, {"userns", "userns_mode"}, {"ports", "ports"}, {"networks", "networks"}, {"env", "environment"}, {"labels", "labels"},
	{"mounts", "volumes"}, {"secrets", "secrets"}, {"health", "healthcheck"}, {"probe", "x-gitops.probe"}, {"exclusive", "x-gitops.exclusive"}, {"disconnect", "x-gitops.disconnect"}, {"canary", "x-gitops.rollout"}, {"blueGreen", "x-gitops.rollout"}, {"rolloutDeadline", "x-gitops.rollout"}, {"schedule", "x-gitops.schedule"}, {"jobLimit", "x-gitops.job"}, {"stateful", "x-gitops.stateful"}, {"partition", "x-gitops.stateful.partition"}, {"autoscale", "x-gitops.autoscale"}, {"placement", "x-gitops.placement"}, {"command", "command"},
	{"entrypoint", "entrypoint"}, {"dependsOn", "depends_on"}, {"restart", "deploy.restart_policy"}, {"restart", "restart"},
	{"update", "deploy.update_config"}, {"rollback", "deploy.rollback_config"}, {"replicas", "scale"}, {"replicas", "deploy.replicas"},
	{"mode", "deploy.mode"}, {"placement", "deploy.placement"}, {"sysctls", "sysctls"}, {"hostname", "hostname"}, {"logging", "logging"},
	{"extraHosts", "extra_hosts"}, {"dns", "dns"}, {"stopGrace", "stop_grace_period"}, {"containerName", "container_name"},
	{"resources", "deploy.resources"}, {"resources.memory", "mem_limit"}, {"resources.memory", "deploy.resources.limits.memory"},
	{"resources.cpu", "cpus"}, {"resources.cpu", "deploy.resources.limits.cpus"}, {"resources.pids", "pids_limit"},
	{"resources.pids", "deploy.resources.limits.pids"}, {"resources.oomScoreAdj", "oom_score_adj"}, {"resources.oomKillDisable", "oom_kill_disable"},
}

func (c *converter) origins(in types.ServiceConfig) {
	c.at(in.Name, "services", in.Name)
	for _, f := range fields {
		c.at(in.Name+"."+f[0], append([]string{"services", in.Name}, strings.Split(f[1], ".")...)...)
	}
	for name := range in.Environment {
		c.at(in.Name+".env."+name, "services", in.Name, "environment", name)
	}
	for name := range in.Labels {
		c.at(in.Name+".labels."+name, "services", in.Name, "labels", name)
	}
}

// image normalises the reference: docker.io/library/nginx:latest.
func (c *converter) image(in types.ServiceConfig) string {
	if in.Image == "" {
		if in.Build == nil && in.Provider == nil {
			c.say(manifest.Error,
				"image", in.Name, "image",
				"the service has no image; add one, such as image: docker.io/library/nginx:1.29")
		}
		return ""
	}
	named, err := reference.ParseNormalizedNamed(in.Image)
	if _, afterAt, _ := strings.Cut(in.Image, "@"); err != nil && strings.Contains(afterAt, "/") {
		c.say(manifest.Error, "image", in.Name, "image",
			"the image reference contains credentials; remove them and use `gitopsctl registry login`")
		return ""
	}
	if err != nil {
		c.say(manifest.Error,
			"image", in.Name, "image", "invalid image reference %q (check for empty variables): %v", in.Image, err)
		return in.Image
	}
	return reference.TagNameOnly(named).String()
}

func (c *converter) platform(in types.ServiceConfig) string {
	if in.Platform == "" || in.Platform == "linux" {
		return ""
	}
	parts := strings.Split(in.Platform, "/")
	if len(parts) > 3 || slices.Contains(parts, "") {
		c.refuse(in.Name, "platform",
			"invalid platform %q; use a value such as linux/amd64 or linux/arm64", in.Platform)
	}
	if len(parts) == 1 {
		return "linux/" + in.Platform // only the processor is named
	}
	return in.Platform
}

// shimName is what a containerd runtime is called. Containerd itself looks only at the last two parts of a name, or takes a path from it: runc would have many names,
// and its containers are checked by the one.
var shimName = regexp.MustCompile(`^io\.containerd\.[A-Za-z0-9_-]+\.v[0-9]+$`)

// shim is the containerd runtime for a container; empty = the default one, runc.
func (c *converter) shim(in types.ServiceConfig) string {
	switch r := in.Runtime; {
	case r == "" || r == "runc" || r == "io.containerd.runc.v2":
	case r == nvidia: // see cdiDevices
	case shimName.MatchString(r) && !strings.HasPrefix(r, "io.containerd.runc."):
		return r
	case strings.HasPrefix(r, "io.containerd."):
		c.refuse(in.Name, "runtime",
			"%q: use io.containerd.NAME.vN, such as io.containerd.runsc.v1; for runc, remove the key", r)
	default:
		c.refuse(in.Name, "runtime",
			"%q is a Docker runtime name; use a containerd shim such as io.containerd.runsc.v1, or remove the key", r)
	}
	return ""
}

func (c *converter) pullPolicy(in types.ServiceConfig) string {
	switch p := in.PullPolicy; {
	case p == "" || p == types.PullPolicyMissing || p == types.PullPolicyIfNotPresent:
		return ""
	case p == types.PullPolicyAlways || p == types.PullPolicyNever:
		return p
	case p == types.PullPolicyBuild:
		if in.Build == nil {
			c.notice(in.Name, "pull_policy", "the service has no build section, so its image is pulled")
		}
	case p == "daily" || p == "weekly" || p == types.PullPolicyRefresh || strings.HasPrefix(p, "every_"):
		c.notice(in.Name,
			"pull_policy",
			"pull_policy: %s is treated as missing; to update the image, change its tag or run `gitopsctl refresh`",
			p)
	default:
		c.refuse(in.Name, "pull_policy", "unknown value %q; use always, missing, never or build", p)
	}
	return ""
}

func capabilities(in []string) []string {
	var out []string
	for _, s := range in {
		out = append(out, strings.TrimPrefix(strings.ToUpper(s), "CAP_"))
	}
	return sorted(out)
}

// security normalises security_opt to key=value, and takes no-new-privileges out. Where a key is there twice, the last one counts.
func (c *converter) security(in types.ServiceConfig) (opts []string, noNewPrivs bool) {
	for _, o := range in.SecurityOpt {
		key, value, ok := strings.Cut(o, "=")
		if !ok {
			key, value, _ = strings.Cut(o, ":")
		}
		switch key {
		case "no-new-privileges":
			on, err := strconv.ParseBool(value)
			noNewPrivs = value == "" || on
			if err != nil && value != "" {
				c.refuse(in.Name, "security_opt", "%q: use no-new-privileges:true", o)
			}
			continue
		case "seccomp":
			opts = slices.DeleteFunc(opts, func(o string) bool { return strings.HasPrefix(o, "seccomp=") })
			if value == "builtin" {
				continue // Docker's word for the default
			}
			if value != "unconfined" {
				if profile := c.seccomp(in.Name, value); profile != "" {
					opts = append(opts, profile)
				}
				continue
			}
		case "label":
			if value != "disable" {
				c.notice(in.Name, "security_opt", "security_opt: %q is ignored: containers get no SELinux labels", o)
			}
			continue
		case "systempaths":
			if value != "unconfined" {
				c.refuse(in.Name, "security_opt", "%q: use systempaths=unconfined", o)
			}
		case "apparmor":
			if strings.TrimSpace(value) == "" { // no profile would be none at all
				c.refuse(in.Name, "security_opt", "%q: use the name of a profile, or unconfined", o)
			}
		default:
			c.refuse(in.Name, "security_opt",
				"unknown value %q; use no-new-privileges, seccomp, apparmor, label or systempaths", o)
		}
		opts = append(opts, key+"="+value)
	}
	return sorted(opts), noNewPrivs
}

// seccomp reads a profile of the repository and returns its resolved option; empty after an error told.
func (c *converter) seccomp(service, file string) string {
	pos, _ := c.locate("services", service, "security_opt")
	if path.IsAbs(file) || file == "" {
		c.refuse(service, "security_opt",
			"seccomp=%s is not a repository file; use a relative path such as seccomp=profile.json, or unconfined",
			file)
		return ""
	}
	name := path.Join(c.plan.dir, file)
	data, err := c.tree.read(name)
	if err != nil {
		c.unreadable(name, err, pos)
		return ""
	}
	profile, err := manifest.ParseSeccomp(data)
	if err != nil {
		at := manifest.Pos{File: name}
		var bad *manifest.SeccompError
		if errors.As(err, &bad) {
			at.Line = bad.Line
		}
		c.add(manifest.Error, "seccomp", at, service, "seccomp profile: %v", err)
		return ""
	}
	d := digest(data)
	c.blobs[d] = manifest.BlobRef{Path: name, Size: int64(len(data))}
	return profile.Option(d)
}

func (c *converter) devices(in types.ServiceConfig) []manifest.Device {
	var out []manifest.Device
	for _, d := range in.Devices {
		if cdiName.MatchString(d.Source) {
			continue // see cdiDevices
		}
		if !path.IsAbs(d.Source) {
			c.refuse(in.Name, "devices", "%q is not a device file; use a path such as /dev/ttyUSB0", d.Source)
			continue
		}
		dev := manifest.Device{Source: path.Clean(d.Source), Target: d.Target, Permissions: d.Permissions}
		if dev.Target == "" {
			dev.Target = dev.Source
		}
		if dev.Permissions == "rwm" {
			dev.Permissions = ""
		}
		if strings.Trim(dev.Permissions, "rwm") != "" {
			c.refuse(in.Name, "devices", "%q: invalid permissions %q; use r, w and m", d.Source, d.Permissions)
		}
		out = append(out, dev)
	}
	return out
}

func ulimits(in types.ServiceConfig) []manifest.Ulimit {
	var out []manifest.Ulimit
	for _, name := range sortedKeys(in.Ulimits) {
		u := in.Ulimits[name]
		if u == nil {
			continue
		}
		soft, hard := int64(u.Soft), int64(u.Hard)
		if u.Single != 0 {
			soft, hard = int64(u.Single), int64(u.Single)
		}
		out = append(out, manifest.Ulimit{Name: name, Soft: soft, Hard: hard})
	}
	return out
}

func (c *converter) health(in types.ServiceConfig) *manifest.Health {
	h := in.HealthCheck
	if h == nil {
		return nil
	}
	if h.Disable || len(h.Test) > 0 && h.Test[0] == "NONE" {
		return &manifest.Health{Disabled: true}
	}
	if len(h.Test) > 0 && h.Test[0] != "CMD" && h.Test[0] != "CMD-SHELL" {
		c.refuse(in.Name, "healthcheck.test", "a list must begin with CMD, CMD-SHELL or NONE, not %q", h.Test[0])
	}
	if len(h.Test) == 1 {
		c.refuse(in.Name, "healthcheck.test", "missing command; add one after %s", h.Test[0])
	}
	if len(h.Test) > 2 && h.Test[0] == "CMD-SHELL" {
		c.notice(in.Name, "healthcheck.test", "healthcheck.test: CMD-SHELL runs only its first string, "+
			"and the others become $0, $1 and so on; join them into one string, or use CMD")
	}
	out := &manifest.Health{Test: h.Test}
	span := func(key string, d *types.Duration) manifest.Duration {
		if d != nil && *d < 0 {
			c.refuse(in.Name, "healthcheck."+key, "the duration must not be negative")
		}
		if d == nil {
			return 0
		}
		return manifest.Duration(*d)
	}
	out.Interval, out.Timeout = span("interval", h.Interval), span("timeout", h.Timeout)
	out.StartPeriod, out.StartInterval = span("start_period", h.StartPeriod), span("start_interval", h.StartInterval)
	if h.Retries != nil {
		out.Retries = int(min(*h.Retries, 1000))
	}
	return out
}

func (c *converter) logging(in types.ServiceConfig) manifest.Logging {
	var out manifest.Logging
	if in.Logging == nil {
		return out
	}
	if driver := shippingDriver(in.Logging.Driver); driver != "" {
		return c.shippedLogging(in, driver)
	}
	switch in.Logging.Driver {
	case "", "json-file", "local":
	case "none":
		out.Off = true
	default:
		c.notice(in.Name, "logging",
			"log driver %s is not supported; logs stay on the node, where `gitopsctl logs` reads them",
			in.Logging.Driver)
		return out
	}
	var other []string
	for _, key := range sortedKeys(in.Logging.Options) {
		value := in.Logging.Options[key]
		switch key {
		case "max-size":
			size, err := parseBytes(value)
			if err != nil || size < 0 {
				c.refuse(in.Name, "logging.options.max-size", "%q is not a size such as 10m", value)
			}
			out.MaxSize = size
		case "max-file":
			n, err := strconv.Atoi(value)
			if err != nil || n < 1 || n > 1000 {
				c.refuse(in.Name, "logging.options.max-file", "%q is not a number from 1 to 1000", value)
			}
			out.MaxFile = n
		default:
			other = append(other, key)
		}
	}
	if len(other) > 0 {
		c.notice(in.Name, "logging.options",
			"ignored log options: %s; only max-size and max-file are supported", strings.Join(other, ", "))
	}
	return out
}

// parseBytes reads 64m, 1gb or plain bytes, as Docker does.
func parseBytes(s string) (manifest.Bytes, error) {
	if s == "" {
		return 0, nil
	}
	n, err := units.RAMInBytes(s)
	if err != nil {
		return 0, fmt.Errorf("invalid size %q; use a value such as 64m", s)
	}
	return manifest.Bytes(n), nil
}

// namespaces reads pid, ipc, uts, cgroup and userns_mode.
func (c *converter) namespaces(in types.ServiceConfig, s *manifest.Service) {
	const ownService = "unknown value; use host or service:NAME, or remove the key"
	for _, mode := range []*string{&in.Pid, &in.Ipc} {
		if namesContainer(*mode) { // see resolveSharing
			*mode = ""
		}
	}
	switch in.Pid {
	case "":
	case "host":
		s.PID = in.Pid
	default:
		c.refuse(in.Name, "pid", "%q: %s", in.Pid, ownService)
	}
	switch in.Ipc {
	case "", "host", "private", "shareable", "none":
		s.IPC = in.Ipc
	default:
		c.refuse(in.Name, "ipc", "%q: %s", in.Ipc, ownService)
	}
	switch in.UserNSMode {
	case "", "host":
		s.UserNS = in.UserNSMode
	default:
		c.refuse(in.Name, "userns_mode", "unknown value %q; use host, or remove the key", in.UserNSMode)
	}
	if in.Uts != "" {
		c.refuse(in.Name, "uts", "%q is not supported; set hostname instead", in.Uts)
	}
	if in.Cgroup != "" && in.Cgroup != "private" {
		c.refuse(in.Name, "cgroup", "%q is not supported; remove the key to use a private cgroup namespace", in.Cgroup)
	}
}

// readers are programs that read labels through an engine's API, by the start of the labels' names.
var readers = []struct{ prefix, who, rule, hint string }{
	{"traefik.", "traefik", proxyLabelsRule, noProxyHint},
	{"caddy", "caddy", proxyLabelsRule, noProxyHint},
	{"swarm.cronjob.", "swarm-cronjob", unreadLabelsRule, "the Docker API is read-only; " + useSchedule},
	{"ofelia.", "ofelia", unreadLabelsRule, "the Docker API is read-only; " + useSchedule},
	{"com.centurylinklabs.watchtower.", "watchtower", unreadLabelsRule,
		"the Docker API is read-only; " + useImageUpdate},
}

// engineSockets are the APIs of container engines, which nothing here offers.
var engineSockets = []string{"containerd.sock", "podman.sock", "crio.sock"}

// strangers tells of what only an engine's API would make work.
func (c *converter) strangers(in types.ServiceConfig, k manifest.Container) {
	for _, r := range readers {
		key := ""
		if asksFor(k.Labels, r.prefix) {
			key = "labels"
		} else if in.Deploy != nil && asksFor(in.Deploy.Labels, r.prefix) {
			key = "deploy.labels"
		}
		if key != "" {
			c.say(manifest.Notice, r.rule, in.Name, key, "%s labels have no effect, because %s", r.who, r.hint)
		}
	}
	for _, m := range k.Mounts {
		if m.Kind == manifest.MountBind && slices.Contains(engineSockets, path.Base(m.Source)) {
			pos := c.out.Origin(in.Name + ".mounts[" + m.Target + "]")
			c.add(manifest.Notice, "engine-socket", pos, in.Name,
				"%s is the socket of another container engine; programs that use it do not see this cluster's services",
				m.Source)
		}
	}
}

// asksFor reports whether labels configure a program, rather than opting out of it.
func asksFor(labels map[string]string, prefix string) bool {
	if enabled, err := strconv.ParseBool(labels[prefix+"enable"]); err == nil && !enabled {
		return false
	}
	return slices.ContainsFunc(sortedKeys(labels), func(name string) bool { return strings.HasPrefix(name, prefix) })
}
