package compose

import (
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const extensionKey = "x-gitops"

// stackExtension is x-gitops at the top of a Compose file. gitops.yaml wins over it.
type stackExtension struct {
	DependsOn []string `yaml:"dependsOn" doc:"Stacks that must be Ready first."`
	Suspend   bool     `yaml:"suspend" doc:"Stop applying new revisions. Running tasks are still healed."`
	Prune     *bool    `yaml:"prune" doc:"Remove services that are no longer in Git. Default true."`
	Volumes   *bool    `yaml:"pruneVolumes" doc:"Delete volumes and their data when pruning. Default: prune.volumes in gitops.yaml."`
	Drift     string   `yaml:"drift" enum:"heal report" doc:"Correct drift or only report it. Default heal."`
	Ignore    []string `yaml:"ignoreDrift" doc:"Fields whose drift is ignored, such as web.resources.memory."`
	DataRoot  string   `yaml:"dataRoot" doc:"Absolute host directory for relative mounts that are data."`
	Rollback  string   `yaml:"rollback" enum:"service stack" doc:"With stack, one failed service rolls back the whole stack. Default service."`

	Quota    *quotaEntry    `yaml:"quota" doc:"Limits for all tasks together. Tasks beyond the quota are not created."`
	Approval string         `yaml:"approval" enum:"required" doc:"Require approval for each change."`
	Windows  []*windowEntry `yaml:"windows" doc:"Sync windows: when changes may start. They replace the default windows."`
	Hooks    *hooksEntry    `yaml:"hooks" doc:"Jobs that run once for each release of the stack."`
	// Rollout is that of the services that have none themselves.
	Rollout *rolloutExtension `yaml:"rollout" doc:"Default rollout for services that define none."`
}

// serviceExtension is x-gitops of a service.
type serviceExtension struct {
	Probe *probeExtension `yaml:"probe" doc:"Health check that the agent makes over the network."`
	// Readiness is asked beside the health check, and restarts nothing.
	Readiness *probeExtension `yaml:"readiness" doc:"Check that decides whether the task receives traffic. Failures never restart it."`
	Seed      []string        `yaml:"seed" doc:"Sources of repository mounts to copy once into writable data. Later commits do not change the copy."`
	Storage   string          `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so mounts do not pin tasks to a node. Default local."`
	Init      bool            `yaml:"init" doc:"Run this sidecar to completion before the other containers of its task start."`
	Rollback  string          `yaml:"rollback" enum:"service stack" doc:"With stack, any failed service rolls back the whole stack. Default service."`

	Reload       string `yaml:"reload" doc:"Signal to send when mounted repository files change, instead of replacing the task."`
	BuildTimeout string `yaml:"buildTimeout" doc:"Time limit of the image build. Default 30m, at most 6h."`

	// The others are of the task, see ofTask: of the service that others join.
	Exclusive  bool              `yaml:"exclusive" doc:"Never run two tasks of a slot at once, even during a network partition."`
	Disconnect string            `yaml:"disconnect" enum:"keep-original keep-replacement" doc:"Which task stays when a lost node returns. Default keep-replacement."`
	Rollout    *rolloutExtension `yaml:"rollout" doc:"Canary or blue-green rollout, and deadlines."`
	Stateful   statefulExtension `yaml:"stateful" doc:"Give each task a stable name and its own volumes, and start tasks in order. Also accepts true."`
	Wave       int               `yaml:"wave" min:"-1000" max:"1000" doc:"Services in a lower wave must be healthy or completed first. Default 0."`

	Route  *routeExtension   `yaml:"route" doc:"Serve the service over HTTPS on every node. Also accepts HOST[/PATH]."`
	Routes []*routeExtension `yaml:"routes" doc:"Several routes."`

	Allow *allowExtension   `yaml:"allow" doc:"Network policy: the connections that the service may accept and make."`
	SRV   map[string]scalar `yaml:"srv" doc:"Named container ports for DNS SRV records, such as http: 8080."`

	Disruption *disruptionExtension `yaml:"disruption" doc:"Availability to maintain during rollouts, drains and rebalancing."`
	Drain      *drainExtension      `yaml:"drain" doc:"Command to run before a task stops, after it no longer receives traffic."`
	Autoscale  *autoscaleExtension  `yaml:"autoscale" doc:"Scale the service by metrics or by schedule."`

	Backup *backupExtension `yaml:"backup" doc:"Back up the service's volumes and data directories with restic."`

	Schedule *scheduleExtension `yaml:"schedule" doc:"Run the service as a cron job. Also accepts the cron expression alone."`
	Job      *jobExtension      `yaml:"job" doc:"Limits of a job."`

	Priority  int    `yaml:"priority" min:"-1000" max:"1000" doc:"Scheduling priority. Default 0."`
	Preempt   bool   `yaml:"preempt" doc:"Evict tasks of lower priority when no node has room."`
	Placement string `yaml:"placement" enum:"spread binpack" doc:"Spread tasks over nodes, or fill one node at a time. Default: as in gitops.yaml."`
	Rebalance *bool  `yaml:"rebalance" doc:"Move running tasks when they are spread unevenly. Default: as in gitops.yaml."`

	ShareData        bool  `yaml:"shareData" doc:"Let old and new tasks use the same local data during an update. Unsafe for databases."`
	RestartUnhealthy *bool `yaml:"restartUnhealthy" doc:"Restart a task that turns unhealthy. Default true."`
}

const binpack = "binpack"

// statefulExtension is true, or the keys of a service that is stateful.
type statefulExtension struct {
	On        bool `yaml:"-"`
	Partition int  `yaml:"partition" doc:"Number of tasks, from slot 1, that keep their version during an update."`
}

// UnmarshalYAML takes either of the two.
func (s *statefulExtension) UnmarshalYAML(n *yaml.Node) error {
	if n = target(n); n.Kind == yaml.ScalarNode {
		return n.Decode(&s.On)
	}
	type keys statefulExtension
	s.On = true
	return n.Decode((*keys)(s))
}

// keysOf are those of an extension, in their order.
func keysOf(t reflect.Type) []string {
	out := make([]string, t.NumField())
	for i := range out {
		out[i] = t.Field(i).Tag.Get("yaml")
	}
	return out
}

// ofTask lists what is written that a task has once, with all its containers.
func ofTask(x serviceExtension) []string {
	var out []string
	v := reflect.ValueOf(x)
	for i, key := range keysOf(v.Type()) {
		if !v.Field(i).IsZero() && !slices.Contains([]string{"probe", "seed", "init", "storage", "rollback", "reload", "buildTimeout"}, key) {
			out = append(out, key)
		}
	}
	return out
}

// scheduling reads what x-gitops, or gitops.yaml for all services, says of placement.
func (c *converter) scheduling(s *manifest.Service, x *serviceExtension) {
	p := &s.Placement
	p.Priority, p.Preempt = x.Priority, x.Preempt
	p.Pack, p.Rebalance = c.loader.placement()
	if x.Placement != "" {
		p.Pack = x.Placement == binpack
	}
	still := ""
	switch {
	case s.Mode == manifest.Global || s.Mode == manifest.GlobalJob:
		still, p.Pack = "a global service runs on every node", false
		if x.Placement != "" {
			c.notice(s.Name, extensionKey+".placement", "placement has no effect: %s", still)
		}
	case s.Job():
		still = "job tasks are never moved"
	case s.Exclusive:
		still = "exclusive tasks are never moved"
	case p.Pack:
		still = "it conflicts with placement: binpack"
	}
	if x.Rebalance != nil {
		if p.Rebalance = *x.Rebalance; p.Rebalance && still != "" {
			c.notice(s.Name, extensionKey+".rebalance", "rebalance has no effect: %s", still)
		}
	}
	p.Rebalance = p.Rebalance && still == ""
}

// probeExtension is a health check over the network.
type probeExtension struct {
	HTTP          string `yaml:"http" doc:"Path to request with GET. Status 200 to 399 passes."`
	TCP           bool   `yaml:"tcp" doc:"Only open a TCP connection."`
	Port          int    `yaml:"port" min:"1" max:"65535" doc:"Container port. Required."`
	Interval      string `yaml:"interval" doc:"Time between checks. Default 30s; 10s for readiness."`
	Timeout       string `yaml:"timeout" doc:"Time limit of one check. Default 30s; 10s for readiness."`
	StartPeriod   string `yaml:"startPeriod" doc:"Initial period in which failures do not count."`
	StartInterval string `yaml:"startInterval" doc:"Time between checks while starting. Default 5s; 1s for readiness."`
	Retries       int    `yaml:"retries" min:"1" max:"1000" doc:"Consecutive failures that fail the probe. Default 3."`
}

// drainExtension is a command that returns when the task has no work left.
type drainExtension struct {
	Exec     []string `yaml:"exec" doc:"Command that exits when the task is idle. Required."`
	Deadline string   `yaml:"deadline" doc:"Time after which the task is stopped anyway. Default 10m."`
}

// drainDeadline is how long such a command may take where nobody says it.
const drainDeadline = manifest.Duration(10 * time.Minute)

// drain reads what is run in a task before it stops.
func (c *converter) drain(s *manifest.Service, x *drainExtension) {
	if x == nil {
		return
	}
	s.Drain = manifest.Drain{Command: x.Exec, Deadline: drainDeadline}
	pos, _ := c.locate("services", s.Name, extensionKey, "drain")
	if len(x.Exec) == 0 {
		c.add(manifest.Error, "drain", pos, s.Name,
			"drain has no exec; add a command that exits when the task is idle, such as [/app, drain]")
	}
	if x.Deadline == "" {
		return
	}
	d, err := time.ParseDuration(x.Deadline)
	if err != nil || d <= 0 {
		c.add(manifest.Error, "drain", pos, s.Name, "drain.deadline is %q; use a duration such as 10m", x.Deadline)
	}
	s.Drain.Deadline = manifest.Duration(d)
}

// disruptionExtension is how many tasks may be away, or have to be there: a number, or percent.
type disruptionExtension struct {
	MinAvailable   scalar `yaml:"minAvailable" doc:"Number or percentage of tasks that must stay available."`
	MaxUnavailable scalar `yaml:"maxUnavailable" doc:"Number or percentage of tasks that may be unavailable. Excludes minAvailable."`
}

// disruption reads the budget of a service.
func (c *converter) disruption(s *manifest.Service, x *disruptionExtension) {
	if x == nil {
		return
	}
	key, text := "minAvailable", string(x.MinAvailable)
	if text == "" {
		key, text = "maxUnavailable", string(x.MaxUnavailable)
	}
	n, err := strconv.Atoi(strings.TrimSuffix(text, "%"))
	d := manifest.Disruption{MinAvailable: n, Percent: strings.HasSuffix(text, "%")}
	if key == "maxUnavailable" {
		d.MinAvailable, d.MaxUnavailable = 0, n
	}
	pos, _ := c.locate("services", s.Name, extensionKey, "disruption")
	switch {
	case x.MinAvailable != "" && x.MaxUnavailable != "":
		c.add(manifest.Error, "disruption", pos, s.Name,
			"disruption has both minAvailable and maxUnavailable; keep one of them")
	case err != nil || n < 1 || d.Percent && n > 100:
		c.add(manifest.Error, "disruption", pos, s.Name,
			"disruption.%s is %q; use a number of tasks or a percentage such as 50%%", key, text)
	case s.Job():
		c.add(manifest.Error, "disruption", pos, s.Name, "disruption does not apply to jobs; remove it")
	default:
		s.Disruption, c.out.Origins[s.Name+".disruption"] = d, pos
	}
}

// rolloutExtension is what a rollout does before it goes on by update_config, and how long it may take.
// The doc tags feed the schema and the manual.
type rolloutExtension struct {
	Canary    *canaryExtension    `yaml:"canary" doc:"Update some tasks first, in steps."`
	BlueGreen *blueGreenExtension `yaml:"blueGreen" doc:"Start all new tasks next to the old ones, then switch traffic at once."`
	Deadline  string              `yaml:"deadline" doc:"Time after which an unfinished rollout fails, such as 2h."`
	// ProgressDeadline is Kubernetes' progressDeadlineSeconds, but for each task.
	ProgressDeadline string `yaml:"progressDeadline" doc:"Time that each new task has to become healthy. Default 5m."`
}

type blueGreenExtension struct {
	Pause    string             `yaml:"pause" doc:"Wait before the switch: a duration, or until promoted."`
	Keep     string             `yaml:"keep" doc:"How long the old tasks keep running after the switch. Default 30s."`
	Analysis []*metricExtension `yaml:"analysis" doc:"Metrics that must pass before the switch."`
}

type canaryExtension struct {
	// Steps are pointers, because the decoder leaves empty ones out otherwise, and the numbers would be wrong.
	Steps []*canaryStep `yaml:"steps" doc:"Steps in order, with one key each. The remaining tasks are updated after the last step."`
}

// canaryStep is one step: exactly one of its keys is written.
type canaryStep struct {
	Weight   int    `yaml:"setWeight" min:"1" max:"100" doc:"Percentage of traffic for the new version. It gets that share of the tasks, rounded up."`
	Replicas int    `yaml:"setReplicas" min:"1" max:"10000" doc:"Number of new tasks."`
	Pause    string `yaml:"pause" doc:"Wait: a duration, or until promoted."`

	Analysis []*metricExtension `yaml:"analysis" doc:"Metrics that must pass before the next step."`
}

const untilPromoted = "until promoted"

// mountExtension is x-gitops of a mount in the long form.
type mountExtension struct {
	Seed    bool   `yaml:"seed" doc:"Copy the repository files once into writable data."`
	Storage string `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so tasks are not pinned to a node. Default local."`
}

// volumeExtension is x-gitops of a top-level volume.
type volumeExtension struct {
	Storage string `yaml:"storage" enum:"local shared" doc:"With shared, all nodes see the same data, so tasks are not pinned to a node. Default local."`
}

// extended are the paths whose x-gitops is read.
var extended = []tree.Path{"", "services.*", "services.*.volumes.[]", "volumes.*"}

// checkExtensions finds x-gitops where nothing reads it: Compose takes any x- key nearly everywhere, so nobody else would tell.
func (s *scanner) checkExtensions(u *unit, n *yaml.Node, at ...string) {
	n = target(n)
	if n.Tag == "!reset" || s.stopped() {
		return
	}
	if n.Kind == yaml.SequenceNode {
		for _, e := range n.Content {
			s.checkExtensions(u, e, append(at, tree.PathMatchList)...)
		}
	}
	hasNames := sync.OnceValue(func() bool { return takesNames(at) })
	for _, kv := range pairs(n) {
		key := kv[0].Value
		switch {
		case !strings.HasPrefix(key, "x-") || hasNames():
			s.checkExtensions(u, kv[1], append(at, key)...)
		case key != extensionKey && nearest(key, []string{extensionKey}) != "":
			s.errorf("extension", u.pos(kv[0]), "unknown extension %s; did you mean %s?", key, extensionKey)
		case key == extensionKey && !slices.ContainsFunc(extended, pathOf(at).Matches):
			service, where := "", at
			if at[0] == "services" {
				service, where = at[1], at[2:]
			}
			s.add(manifest.Error, "extension", u.pos(kv[0]), service,
				"%s is not allowed under %s; move it to a service, a long-syntax mount, "+
					"a top-level volume or the top level",
				key, strings.Join(slices.DeleteFunc(slices.Clone(where), func(p string) bool { return p == tree.PathMatchList }), "."))
		}
	}
}

func pathOf(at []string) tree.Path {
	var p tree.Path
	for _, part := range at {
		p = p.Next(part)
	}
	return p
}

// takesNames says whether the keys below a path are names that a person gives, as those of labels are.
func takesNames(at []string) bool {
	return slices.ContainsFunc(schema.AttributePaths(), pathOf(at).Next(tree.PathMatchAll).Matches)
}

// extension reads an x-gitops value into a struct. The path leads to the value's owner in the model.
func (s *scanner) extension(extensions map[string]any, into any, service string, owner ...string) {
	value, ok := extensions[extensionKey]
	if !ok || value == nil {
		return
	}
	var n yaml.Node
	if err := n.Encode(value); err != nil {
		pos, _ := s.locate(append(owner, extensionKey)...)
		s.add(manifest.Error, "extension", pos, service,
			"%s cannot be decoded; use only strings, numbers, lists and mappings", extensionKey)
		return
	}
	faults := strict(&n, reflect.TypeOf(into).Elem(), extensionKey)
	if len(faults) == 0 {
		if err := n.Decode(into); err != nil {
			faults = append(faults, yamlFault(err, nil).at(extensionKey))
		}
	}
	for _, f := range faults {
		if key := strings.TrimPrefix(f.path, extensionKey+"."); f.rule == "settings-key" {
			if home := homeOf(key); home != "" {
				f.msg = f.path + " is not allowed here; move it to " + extensionKey + " " + home
			}
		}
		parts := strings.FieldsFunc(f.path, func(r rune) bool { return strings.ContainsRune(".[]", r) })
		pos, _ := s.locate(append(append([]string{}, owner...), parts...)...)
		s.add(manifest.Error, "extension", pos, service, "%s", f.msg)
	}
}

// homeOf says where a key of x-gitops belongs that is not known where it is written; empty = nowhere.
func homeOf(key string) string {
	switch {
	case slices.Contains(keysOf(reflect.TypeFor[stackExtension]()), key):
		return "at the top level, because it applies to the whole stack"
	case slices.Contains(keysOf(reflect.TypeFor[serviceExtension]()), key):
		return "of a service"
	}
	return ""
}

// probe turns the extension into the manifest's form.
func (c *converter) probe(service, key string, p *probeExtension) *manifest.Probe {
	if p == nil {
		return nil
	}
	pos, _ := c.locate("services", service, extensionKey, key)
	if p.Port == 0 || (p.HTTP == "") != p.TCP || p.HTTP != "" && !strings.HasPrefix(p.HTTP, "/") {
		c.add(manifest.Error, "probe", pos, service, "%s needs a port, and either http: with a path such as /healthz, or tcp: true", key)
		return nil
	}
	span := func(part, text string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			c.add(manifest.Error, "probe", pos, service, "%s.%s is %q; use a duration such as 5s", key, part, text)
		}
		return manifest.Duration(d)
	}
	return &manifest.Probe{HTTP: p.HTTP, TCP: p.TCP, Port: uint16(p.Port), Timing: manifest.Health{
		Interval: span("interval", p.Interval), Timeout: span("timeout", p.Timeout), StartPeriod: span("startPeriod", p.StartPeriod),
		StartInterval: span("startInterval", p.StartInterval), Retries: p.Retries,
	}}
}

// rolloutAt is where a part of a rollout was written: of a service, or of the whole stack where that is empty. gitops.yaml wins over the Compose files.
func (c *converter) rolloutAt(service string, parts ...string) manifest.Pos {
	if service == "" && c.plan.entry.Rollout != nil {
		return manifest.Pos{File: c.loader.settingsPath(), Line: c.plan.line}
	}
	path := []string{extensionKey, "rollout"}
	if service != "" {
		path = []string{"services", service, extensionKey, "rollout"}
	}
	pos, _ := c.locate(append(path, parts...)...)
	return pos
}

// rollout gives the service its rollout. One without a name stands for the whole stack.
func (c *converter) rollout(s *manifest.Service, x *rolloutExtension) {
	if x == nil {
		return
	}
	span := func(key, text string) manifest.Duration {
		if text == "" {
			return 0
		}
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			c.add(manifest.Error, "rollout", c.rolloutAt(s.Name, key), s.Name,
				"rollout.%s is %q; use a duration such as 1h", key, text)
		}
		return manifest.Duration(max(d, 0))
	}
	s.RolloutDeadline = span("deadline", x.Deadline)
	s.Update.Deadline = span("progressDeadline", x.ProgressDeadline)
	s.Rollback.Deadline = s.Update.Deadline
	switch {
	case x.Canary != nil && x.BlueGreen != nil, *x == rolloutExtension{} && (s.Name == "" || c.usual == nil):
		c.add(manifest.Error, "rollout", c.rolloutAt(s.Name), s.Name,
			"rollout needs exactly one of canary and blueGreen; set one, or remove rollout")
	case x.BlueGreen != nil:
		s.BlueGreen = c.blueGreen(s.Name, x.BlueGreen)
	case x.Canary != nil:
		c.canary(s, x.Canary)
	}
}

// rollouts gives the services that say nothing of it the rollout of the stack, as far as they can have it.
func (c *converter) rollouts(parts map[string]*part) {
	for i := range c.out.Services {
		s := &c.out.Services[i]
		if c.usual != nil && parts[s.Name].extension.Rollout == nil {
			c.usualRollout(s)
		}
		if len(s.Canary) > 0 && s.Mode == manifest.Replicated && s.Replicas == 1 && s.Autoscale == nil &&
			!s.AddsCanaryTask() {
			c.notice(s.Name, extensionKey+".rollout",
				"with 1 replica the canary replaces the whole service; add replicas or use blueGreen")
		}
	}
}

// usualRollout gives a service the rollout of the stack.
func (c *converter) usualRollout(s *manifest.Service) {
	with := *s
	with.Canary, with.BlueGreen = slices.Clone(c.usual.Canary), c.usual.BlueGreen
	if c.once[s.Name] {
		with.Mode = manifest.ReplicatedJob
	}
	why := ""
	if o := c.out.Obstacles(&with); len(o) > 0 {
		why = o[0].Why
	} else if s.Mode == manifest.Global {
		why = "a global service must define its own rollout"
	}
	if !with.Job() {
		s.RolloutDeadline, s.Update.Deadline, s.Rollback.Deadline = c.usual.RolloutDeadline, c.usual.Update.Deadline, c.usual.Rollback.Deadline
	}
	switch {
	case len(with.Canary) == 0 && with.BlueGreen == nil:
		return
	case why != "":
		c.notice(s.Name, extensionKey+".rollout", "this service uses update_config instead of the stack's rollout: "+
			"%s; set rollout: {} in its x-gitops to silence this notice", why)
		return
	}
	s.Canary, s.BlueGreen = with.Canary, with.BlueGreen
	c.out.Origins[s.Name+".blueGreen"] = c.rolloutAt("")
	for k := range s.Canary {
		c.out.Origins[s.Name+".canary["+strconv.Itoa(k)+"]"] = c.rolloutAt("", "canary", "steps", strconv.Itoa(k))
		if s.Mode == manifest.Replicated && s.Autoscale == nil { // it was not written for the number that this one has
			s.Canary[k].Replicas = min(s.Canary[k].Replicas, s.Replicas)
		}
	}
}

// keepOld is how long old tasks of a blue-green rollout run on where nobody says it; Argo Rollouts' scaleDownDelaySeconds is the same.
const keepOld = manifest.Duration(30 * time.Second)

func (c *converter) blueGreen(service string, in *blueGreenExtension) *manifest.BlueGreen {
	out := &manifest.BlueGreen{Promote: in.Pause == untilPromoted, Keep: keepOld}
	out.Analysis = c.analysis(service, in.Analysis, "blueGreen", "analysis")
	span := func(key, text, or string, into *manifest.Duration) {
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 {
			c.add(manifest.Error, "rollout", c.rolloutAt(service, "blueGreen", key), service,
				"blueGreen.%s is %q; use a duration such as 10m%s", key, text, or)
		}
		*into = manifest.Duration(max(d, 0))
	}
	if in.Pause != "" && !out.Promote {
		span("pause", in.Pause, ", or "+untilPromoted, &out.Pause)
	}
	if in.Keep != "" {
		span("keep", in.Keep, "", &out.Keep)
	}
	return out
}

// canary reads the steps of a canary. One that is wrong stays as an empty one, so that the numbers of the others are those of the file.
func (c *converter) canary(s *manifest.Service, x *canaryExtension) {
	if len(x.Steps) == 0 {
		c.add(manifest.Error, "rollout", c.rolloutAt(s.Name, "canary", "steps"), s.Name,
			"canary has no steps; add steps such as setWeight: 20 and pause: 10m, or remove rollout")
		return
	}
	for i, in := range x.Steps {
		if in == nil {
			in = &canaryStep{}
		}
		path := []string{"canary", "steps", strconv.Itoa(i)}
		pos := c.rolloutAt(s.Name, path...)
		c.out.Origins[s.Name+".canary["+strconv.Itoa(i)+"]"] = pos
		step, keys := manifest.CanaryStep{Weight: in.Weight, Replicas: in.Replicas, Promote: in.Pause == untilPromoted}, 0
		for _, set := range []bool{in.Weight != 0, in.Replicas != 0, in.Pause != "", len(in.Analysis) > 0} {
			if set {
				keys++
			}
		}
		if keys != 1 {
			c.add(manifest.Error, "rollout", pos, s.Name, "canary step %d needs exactly one of setWeight, "+
				"setReplicas, pause and analysis; use a separate step for each", i+1)
			step = manifest.CanaryStep{}
		} else if in.Pause != "" && !step.Promote {
			d, err := time.ParseDuration(in.Pause)
			if err != nil || d <= 0 {
				c.add(manifest.Error, "rollout", pos, s.Name,
					"canary step %d has pause: %q; use a duration such as 10m, or %s", i+1, in.Pause, untilPromoted)
			}
			step.Pause = manifest.Duration(max(d, 0))
		}
		if step.Analysis = c.analysis(s.Name, in.Analysis, append(path, "analysis")...); keys == 1 && i == 0 && len(in.Analysis) > 0 {
			c.add(manifest.Error, "analysis", pos, s.Name,
				"the first canary step has no new tasks to analyze; add setWeight or setReplicas before it")
		}
		s.Canary = append(s.Canary, step)
	}
}
