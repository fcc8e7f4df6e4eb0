package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The most that names may have. A task's id is stack/service.slot.generation and is a label's value and a file's name; a service's name is a
// DNS label.
const (
	MaxStackName   = 63
	MaxServiceName = 63
	MaxObjectName  = 200 // of a volume, whose directory has it, a network and an external secret
)

var (
	stackName   = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`)
	serviceName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]*$`)
)

// Validate finds what does not fit together in one stack, in a fixed order: references to nothing, ports and mounts taken twice, addresses
// outside of their network, circles of dependencies, and values that no file could have. Each Problem has its place in a file, as far
// as Origins knows it; all are errors except shared host ports and start-first on local data, which are warnings.
func Validate(s *Stack) []Problem {
	v := &validator{stack: s, networks: map[string]*Network{}, volumes: map[string]bool{}, secrets: map[string]bool{}}
	v.names()
	for i := range s.Services {
		v.service(&s.Services[i])
	}
	v.ports()
	v.circles()
	v.hooks()
	v.sizes()
	return v.out
}

// maxObject is the most that a service, or all of a stack but its services, may have in its canonical form, in bytes. Either is kept in one entry of the log, of 256 KiB, with what is
// resolved into it later and the names of all services.
const maxObject = 128 << 10

// MaxServiceSize is the size limit of a service in its canonical form, in bytes.
const MaxServiceSize = maxObject

func (v *validator) sizes() {
	const wayOut = "move long values into repository files and mount them as configs"
	rest := *v.stack
	rest.Services = nil
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		if n := len(Canonical(s)); n > maxObject {
			v.add("limit", s.Name, s.Name,
				"the service definition has %d bytes, more than the limit of %s; %s", n, Bytes(maxObject), wayOut)
		}
	}
	if n := len(Canonical(&rest)); n > maxObject {
		v.add("limit", "", "", "the stack definition has %d bytes without its services, more than the limit of %s; %s",
			n, Bytes(maxObject), wayOut)
	}
}

type validator struct {
	stack    *Stack
	networks map[string]*Network
	volumes  map[string]bool
	secrets  map[string]bool
	out      []Problem
}

func (v *validator) add(rule, service, path, format string, args ...any) {
	pos := v.stack.Origin(path)
	v.out = append(v.out, Problem{Severity: Error, Rule: rule, Stack: v.stack.Name, Service: service, File: pos.File, Line: pos.Line,
		Message: fmt.Sprintf(format, args...)})
}

func (v *validator) names() {
	s := v.stack
	if !stackName.MatchString(s.Name) || len(s.Name) > MaxStackName {
		v.add("stack-name", "", "",
			"invalid stack name %.80q; use at most %d lowercase letters, digits, - and _, "+
				"starting with a letter or digit",
			s.Name, MaxStackName)
	}
	for i := range s.Networks {
		n := &s.Networks[i]
		v.networks[n.Name] = n
		v.object("network", "networks."+n.Key, n.Name)
		v.network(n)
	}
	for _, vol := range s.Volumes {
		v.volumes[vol.Name] = true
		v.object("volume", "volumes."+vol.Key, vol.Name)
	}
	for _, sec := range s.Secrets {
		v.secrets[sec.Name] = true
		if sec.External && sec.Name != s.Name+"/"+sec.Key {
			v.object("secret", "secrets."+sec.Key, sec.Name)
		}
	}
}

// object checks the real name of what is kept outside of the stack, where a / or .. in it would lead to what is not the stack's.
func (v *validator) object(kind, at, name string) {
	if !serviceName.MatchString(name) || len(name) > MaxObjectName {
		v.add("object-name", "", at,
			"%q is not a valid %s name; use at most %d letters, digits, ., - and _, starting with a letter or digit",
			name, kind, MaxObjectName)
	}
}

// privateRanges are nobody's on the internet: RFC 1918, 6598 (shared), 2544 (benchmarks) and 5737 (documentation).
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("203.0.113.0/24"),
}

func (v *validator) network(n *Network) {
	at := "networks." + n.Key
	if n.Subnet == "" {
		if n.Gateway != "" {
			v.add("network-subnet", "", at,
				"network %s has a gateway but no subnet; give it a subnet under ipam.config", n.Key)
		}
		return
	}
	subnet, err := netip.ParsePrefix(n.Subnet)
	switch {
	case err != nil || !subnet.Addr().Is4():
		v.add("network-subnet", "", at,
			"subnet %q of network %s is not an IPv4 network such as 10.5.0.0/24", n.Subnet, n.Key)
		return
	case subnet.Masked() != subnet:
		v.add("network-subnet",
			"", at, "subnet %s of network %s has host bits set; did you mean %s?", n.Subnet, n.Key, subnet.Masked())
	case subnet.Bits() > 29:
		v.add("network-subnet", "", at, "subnet %s of network %s is too small; use /29 or larger", n.Subnet, n.Key)
	case !slices.ContainsFunc(privateRanges, func(r netip.Prefix) bool { return r.Contains(subnet.Addr()) && r.Bits() <= subnet.Bits() }):
		v.add("network-subnet", "", at, "subnet %s of network %s is not private and would hide public addresses; "+
			"use part of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16",
			n.Subnet, n.Key)
	}
	if n.Gateway != "" {
		if gw, err := netip.ParseAddr(n.Gateway); err != nil || !subnet.Contains(gw) {
			v.add("network-subnet", "", at,
				"gateway %q of network %s must be an address in subnet %s", n.Gateway, n.Key, n.Subnet)
		}
	}
}

func (v *validator) service(s *Service) {
	name := s.Name
	if !serviceName.MatchString(name) || len(name) > MaxServiceName {
		v.add("service-name", name,
			name, "invalid service name %.80q; use at most %d letters, digits, ., - and _, "+
				"starting with a letter or digit",
			name, MaxServiceName)
	}
	if s.Replicas < 0 {
		v.add("replicas", name, name+".replicas", "replicas is %d; use 0 or more", s.Replicas)
	}
	if s.Job() && s.Restart.Condition == RestartAny {
		v.add("job-restart", name, name+".restart", "a job cannot restart after every exit; use on-failure or none")
	}
	if len(s.Containers) == 0 {
		v.add("service-empty", name, name, "the service has no container")
	}
	for i := range s.Containers {
		v.container(s, &s.Containers[i])
	}
	v.order(s)
	for _, a := range s.Networks {
		v.attachment(s, a)
	}
	v.lookups(s)
	if s.NetworkMode != "" && len(s.Networks) > 0 {
		v.add("network-mode", name, name+".networkMode",
			"network_mode %s and networks are mutually exclusive; keep one of them", s.NetworkMode)
	}
	if s.NetworkMode == "none" && len(s.Ports) > 0 {
		v.add("network-mode", name, name+".ports",
			"a service without a network cannot publish ports; remove ports: or network_mode: none")
	}
	if s.NetworkMode == "none" && slices.ContainsFunc(s.Containers, func(c Container) bool { return c.Probe != nil || c.Readiness != nil }) { // the machine itself would be asked
		v.add("network-mode", name, name+".probe",
			"probes require a network; use a healthcheck command, or remove network_mode: none")
	}
	for _, d := range s.DependsOn {
		switch dep := v.stack.Service(d.Service); {
		case d.Service == name:
			v.add("depends-on-circle", name, name+".dependsOn", "the service depends on itself; remove the dependency")
		case dep == nil && !d.Optional:
			v.add("depends-on-unknown", name, name+".dependsOn",
				"depends_on: unknown service %q; define it or remove the dependency", d.Service)
		case dep != nil && dep.Schedule != nil:
			v.add("schedule", name, name+".dependsOn",
				"depends_on: %q runs only on a schedule; remove the dependency", d.Service)
		case dep != nil && d.Condition == Completed && dep.Restart.Condition == RestartAny && !dep.Job():
			v.add("depends-on-never", name, name+".dependsOn",
				"depends_on: %q never completes, because it always restarts; set its restart to on-failure or \"no\"",
				d.Service)
		}
	}
	v.update(s)
	v.startFirst(s)
	v.job(s)
	v.autoscale(s)
	if s.Schedule == nil {
		v.apart(s)
		v.rollout(s)
		v.stateful(s)
		v.disruption(s)
	}
}

// job checks what only jobs have, and what a service that runs by a schedule can't have: each tick makes one task, and never a second one.
func (v *validator) job(s *Service) {
	if s.JobLimit != (JobLimit{}) && !s.Job() {
		v.add("job", s.Name, s.Name+".jobLimit",
			"x-gitops job applies only to jobs; remove it, or set deploy.mode: replicated-job")
	}
	if s.Schedule == nil {
		if s.JobLimit.Parallelism > 0 && s.Mode == GlobalJob {
			v.add("job", s.Name, s.Name+".jobLimit",
				"mode %s runs one task on each node, all at once; remove parallelism", s.Mode)
		}
		return
	}
	never := func(is bool, why string) {
		if is {
			v.add("schedule", s.Name, s.Name+".schedule", "a scheduled job %s", why)
		}
	}
	never(s.Mode == Global || s.Mode == GlobalJob,
		"runs one task, not one per node; remove mode "+string(s.Mode)+" or the schedule")
	never(s.Replicas != 1 && s.Mode != Global && s.Mode != GlobalJob,
		"runs one task; remove replicas, or define several services")
	never(len(s.Canary) > 0 || s.BlueGreen != nil,
		"uses the new version for its next run, without a rollout; remove rollout")
	never(s.JobLimit.Parallelism > 0, "runs one task; remove parallelism")
	never(s.Exclusive, "is never rescheduled; remove exclusive (concurrency: forbid prevents overlapping runs)")
	never(s.Disconnect != KeepReplacement, "is not replaced when its node is lost; remove disconnect")
	never(s.Stateful, "has no stable slots; remove stateful")
	never(s.FixedAddress(), "cannot have a fixed address, because finished runs keep theirs; remove ipv4_address")
}

// apart checks what is to hold while nodes can't reach each other.
func (v *validator) apart(s *Service) {
	global := s.Mode == Global || s.Mode == GlobalJob
	at := s.Name + ".disconnect"
	if s.Disconnect != KeepReplacement && global {
		v.add("disconnect", s.Name, at,
			"tasks of mode %s are never replaced on another node; remove disconnect", s.Mode)
	}
	if !s.Exclusive {
		return
	}
	at = s.Name + ".exclusive"
	if global {
		v.add("exclusive", s.Name, at, "exclusive does not apply to mode %s; remove exclusive", s.Mode)
	}
	if s.Disconnect != KeepReplacement {
		v.add("exclusive", s.Name, at,
			"an exclusive task is killed before it is replaced, so it cannot be kept; remove disconnect")
	}
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		if what := [...]string{"update", "rollback"}[i]; u.StartFirst {
			v.add("exclusive", s.Name, s.Name+"."+what, "%s_config has order: start-first, "+
				"but an exclusive service cannot run two tasks at once; use stop-first", what)
		}
	}
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			if !v.stack.localData(m) {
				continue
			}
			what := cmp.Or(m.Source, m.Target)
			v.add("exclusive", s.Name, s.Containers[i].Name+".mounts["+m.Target+"]", "%s is local data and pins the "+
				"task to its node, so exclusive has no effect; remove exclusive, or set x-gitops storage: "+
				"shared if all nodes see the same data", what)
		}
	}
}

// stateful checks that there are slots that can be told apart.
func (v *validator) stateful(s *Service) {
	if s.Stateful && s.Mode != Replicated {
		v.add("stateful", s.Name, s.Name+".stateful",
			"stateful requires mode replicated, not %s; remove stateful or mode", s.Mode)
	}
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		if what := [...]string{"update", "rollback"}[i]; s.Stateful && u.StartFirst {
			v.add("stateful", s.Name, s.Name+"."+what,
				"%s_config has order: start-first, but stateful tasks cannot share a name and volume; use stop-first",
				what)
		}
	}
	most := s.Replicas
	if s.Autoscale != nil {
		_, most = s.Autoscale.Bounds()
	}
	if s.Mode == Replicated && (s.Partition < 0 || s.Partition > most) {
		v.add("stateful", s.Name, s.Name+".partition",
			"partition %d is out of range for %d replicas; use 0 to %d", s.Partition, most, most)
	}
}

// disruption checks that something may be done to the service.
func (v *validator) disruption(s *Service) {
	fewest := s.Replicas
	if s.Autoscale != nil {
		fewest, _ = s.Autoscale.Bounds()
		fewest = max(fewest, 1)
	}
	if d := s.Disruption; (!s.Update.StartFirst || s.Single()) && s.Mode == Replicated && fewest > 0 && d.Least(fewest) >= fewest {
		way := "allow one unavailable task, or set order: start-first in update_config"
		if s.Single() {
			way = "allow one unavailable task"
		}
		v.add("disruption", s.Name, s.Name+".disruption",
			"the disruption budget requires %d of %d tasks, so none can be replaced; %s", d.Least(fewest), fewest, way)
	}
}

// localData says whether a mount holds data of one node, with what its volume says of itself.
func (s *Stack) localData(m Mount) bool {
	return m.Local() && (m.Kind != MountVolume || slices.ContainsFunc(s.Volumes, func(v Volume) bool { return v.Name == m.Source && v.Local() }))
}

// Obstacle is why a service can't have two versions side by side for long, and the way out.
type Obstacle struct {
	Why, Out string
	Step     int // of the canary that it is about, from 1; 0 = all of the rollout
}

// Obstacles are what keeps the service from its canary or blue-green rollout; empty = nothing does.
func (s *Stack) Obstacles(service *Service) []Obstacle {
	if service.Job() {
		return []Obstacle{{Why: "a job has no old tasks that keep running during a rollout", Out: "remove rollout"}}
	}
	out := service.trafficObstacles()
	if service.NetworkMode == "host" {
		out = append(out, Obstacle{Why: "with network_mode: host, old and new tasks would conflict over host ports",
			Out: "remove rollout, and use update_config"})
	}
	if service.BlueGreen != nil && service.Single() {
		out = append(out, Obstacle{Why: "blueGreen needs two tasks per slot, which exclusive, " +
			"stateful and fixed-address services do not allow",
			Out: "remove rollout, and use update_config"})
	}
	// A canary of a global service replaces the one task of a machine, so that the port is never shared.
	if (service.BlueGreen != nil || service.Mode != Global) && slices.ContainsFunc(service.Ports, func(p Port) bool { return p.Mode == "host" && p.Published != 0 }) {
		out = append(out,
			Obstacle{Why: "old and new tasks cannot share a port with mode: host", Out: "remove mode or rollout"})
	}
	for i := range service.Containers {
		for _, m := range service.Containers[i].Mounts {
			perTask := service.Stateful && m.Kind == MountAnonymous
			if s.localData(m) && !perTask && !service.ShareData {
				out = append(out,
					Obstacle{Why: cmp.Or(m.Source, m.Target) + " is local data that both versions would write to",
						Out: "remove rollout, or set x-gitops shareData: true if that is safe"})
			}
		}
	}
	if step := service.incomparable(); step > 0 {
		out = append(out,
			Obstacle{fmt.Sprintf("canary step %d compares against stable tasks, but none remain by then", step),
				"compare against a number, add replicas, or lower the previous step", step})
	}
	return out
}

// incomparable is the first step of the canary, from 1, that measures stable tasks when all are new ones already; 0 = there is none.
func (s *Service) incomparable() int {
	total := s.mostTasks()
	if s.Mode == Global {
		total = 1e6 // nodes are not known here: it takes all of them to leave no stable task
	}
	if s.AddsCanaryTask() {
		total++
	}
	if total == 0 || s.Partition > 0 { // that keeps some
		return 0
	}
	fresh := 0
	for i, c := range s.Canary {
		if c.Weight > 0 || c.Replicas > 0 {
			fresh = c.NewTasks(total)
		}
		if fresh >= total && slices.ContainsFunc(c.Analysis, func(m Metric) bool { return m.Relative() }) {
			return i + 1
		}
	}
	return 0
}

// mostTasks is how many tasks a replicated service has, or may be scaled to.
func (s *Service) mostTasks() int {
	if s.Autoscale == nil {
		return s.Replicas
	}
	_, most := s.Autoscale.Bounds()
	return most
}

// tasks is how many of all tasks the step gives the new version.
func (c CanaryStep) tasks(total int) int { return max(min(c.Replicas, total), (c.Weight*total+99)/100) }

// rollout checks that tasks of the old and the new version can run side by side for long, and that the steps lead from the one to the other, in time.
func (v *validator) rollout(s *Service) {
	at := s.Name + ".canary"
	if s.BlueGreen != nil {
		at = s.Name + ".blueGreen"
	}
	if s.BlueGreen != nil || len(s.Canary) > 0 {
		for _, o := range v.stack.Obstacles(s) {
			where := at
			if o.Step > 0 {
				where = fmt.Sprintf("%s.canary[%d]", s.Name, o.Step-1)
			}
			v.add("rollout", s.Name, where, "%s; %s", o.Why, o.Out)
		}
	}
	if !s.Job() {
		v.steps(s)
	}
	v.lasts(s)
}

// maxWait is how long a rollout may wait by itself, in all its steps and for one task: 30 days. Trials take minutes to days. What is longer is a slip of the pen, or is for a
// person to end, which has a word of its own.
const maxWait = Duration(30 * 24 * time.Hour)

// wait is how long the step takes at least; of what is longer than maxWait only that it is.
func (c CanaryStep) wait() Duration {
	longest := c.Pause
	for _, m := range c.Analysis { // all are measured at the same time
		if n := Duration(max(m.Count, 1)); m.Interval > maxWait/n {
			longest = maxWait + 1
		} else {
			longest = max(longest, m.Interval*n)
		}
	}
	return min(longest, maxWait+1)
}

// lasts checks that a rollout comes to its end by itself, and before its deadline.
func (v *validator) lasts(s *Service) {
	if s.Update.Deadline > maxWait {
		v.add("rollout", s.Name, s.Name+".rolloutDeadline",
			"progressDeadline is %s, more than the limit of 30 days; use 720h or less", s.Update.Deadline)
	}
	steps, at := s.Canary, func(i int) (string, string) {
		return fmt.Sprintf("%s.canary[%d]", s.Name, i), fmt.Sprintf("canary step %d", i+1)
	}
	if b := s.BlueGreen; b != nil {
		steps = []CanaryStep{{Analysis: b.Analysis}, {Pause: b.Pause}, {Pause: b.Keep}}
		at = func(i int) (string, string) {
			return s.Name + ".blueGreen", [...]string{"analysis", "pause", "keep"}[i] + " of blueGreen"
		}
	}
	total := Duration(0)
	for i, c := range steps {
		total += c.wait()
		path, what := at(i)
		if total > maxWait {
			v.add("rollout", s.Name, path,
				"with %s the rollout waits more than 30 days in total; shorten it, or use pause: until promoted", what)
			return
		}
		if limit := s.RolloutDeadline; limit > 0 && total >= limit && c.wait() > 0 {
			v.add("rollout", s.Name, path, "with %s the rollout takes at least %s and always misses its deadline of "+
				"%s; raise deadline or shorten the steps",
				what, total, limit)
			return
		}
	}
}

// steps checks the numbers of a canary. How many tasks a global service has is not known here, so there only steps of one kind are compared.
func (v *validator) steps(s *Service) {
	total := s.mostTasks()
	before := -1
	for i, c := range s.Canary {
		if c.Weight == 0 && c.Replicas == 0 {
			continue
		}
		at := fmt.Sprintf("%s.canary[%d]", s.Name, i)
		if s.Mode == Replicated && total > 0 && c.Replicas > total {
			v.add("rollout", s.Name, at,
				"canary step %d has setReplicas: %d, but the service has %d; lower it or use setWeight",
				i+1, c.Replicas, total)
		}
		if before >= 0 {
			b := s.Canary[before]
			sameKind := (b.Weight > 0) == (c.Weight > 0)
			if sameKind && c.Weight+c.Replicas < b.Weight+b.Replicas || !sameKind && c.tasks(total) < b.tasks(total) {
				v.add("rollout", s.Name, at,
					"canary step %d has fewer new tasks than step %d; raise it or remove it", i+1, before+1)
			}
		}
		before = i
	}
}

// lookups checks what ends up in a container's resolv.conf, hosts file and host name.
func (v *validator) lookups(s *Service) {
	if n := s.Hostname; n != "" && !strings.Contains(n, "{{") && (!serviceName.MatchString(n) || len(n) > 64) {
		v.add("container-value", s.Name, s.Name+".hostname",
			"invalid hostname %.80q; use at most 64 letters, digits, ., - and _", n)
	}
	for _, w := range slices.Concat(s.DNS.Search, s.DNS.Options) {
		if strings.ContainsFunc(w, blank) {
			v.add("container-value", s.Name, s.Name+".dns",
				"invalid resolv.conf entry %q; use one word per search domain or option", w)
		}
	}
	for _, h := range s.ExtraHosts {
		if name, _, _ := strings.Cut(h, "="); name == "" || strings.ContainsFunc(name, blank) {
			v.add("container-value", s.Name, s.Name+".extraHosts",
				"invalid extra host %q; use a name and an address, such as db=10.0.0.5", h)
		}
	}
}

// blank finds what separates words in the files of a container, and bytes that end them.
func blank(r rune) bool { return r <= ' ' || r == 0x7f }

func (v *validator) update(s *Service) {
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		what := [...]string{"update", "rollback"}[i]
		if u.MaxFailures < 0 || u.MaxFailures > 1_000_000 {
			v.add("update-ratio", s.Name, s.Name+"."+what, "max_failure_ratio must be from 0 to 1")
		}
		if u.Parallelism < 0 || u.Delay < 0 || u.Monitor < 0 {
			v.add("update-value", s.Name, s.Name+"."+what, "%s_config has a negative value; use 0 or more", what)
		}
	}
	if s.Rollback.FailureAction == ActionRollback {
		v.add("update-value",
			s.Name, s.Name+".rollback",
			"a rollback cannot be rolled back; set failure_action to pause or continue in rollback_config")
	}
}

// startFirst warns about local data that an old and a new task would write at the same time.
func (v *validator) startFirst(s *Service) {
	overlaps := (s.Update.StartFirst || s.Rollback.StartFirst) && !s.Single()
	if !overlaps || s.ShareData || s.Job() {
		return
	}
	var targets []string
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			if !m.ReadOnly && v.stack.localData(m) {
				targets = append(targets, m.Target)
			}
		}
	}
	if len(targets) == 0 {
		return
	}
	at := s.Name + ".update"
	if !s.Update.StartFirst {
		at = s.Name + ".rollback"
	}
	v.add("start-first-data", s.Name, at, "start-first lets two tasks of %s write to %s at once (an anonymous volume "+
		"or an image VOLUME forces stop-first instead); use order: stop-first, or set x-gitops shareData: "+
		"true if that is safe", s.Name, strings.Join(targets, ", "))
	v.out[len(v.out)-1].Severity = Warn
}

func (v *validator) container(s *Service, c *Container) {
	if c.Image == "" {
		v.add("image", s.Name, c.Name+".image", "container %s has no image", c.Name)
	}
	targets := map[string]bool{}
	for _, m := range c.Mounts {
		at := c.Name + ".mounts[" + m.Target + "]"
		if targets[m.Target] {
			v.add("mount-twice", s.Name, at, "two mounts have the target %s; remove one of them", m.Target)
		}
		targets[m.Target] = true
		if !strings.HasPrefix(m.Target, "/") || m.Target == "/" {
			v.add("mount-target", s.Name, at,
				"mount target %q must be an absolute path inside the container, other than /", m.Target)
		}
		if m.Kind == MountVolume && !v.volumes[m.Source] {
			v.add("volume-unknown", s.Name, at, "undefined volume %q; declare it under the top-level volumes", m.Source)
		}
	}
	v.process(s, c)
	secrets := map[string]bool{}
	for _, u := range c.Secrets {
		at := c.Name + ".secrets[" + u.Target + "]"
		if !strings.HasPrefix(u.Target, "/") || strings.Contains(u.Target+"/", "/../") {
			v.add("mount-target", s.Name, at,
				"secret target %q must be a name or an absolute path without ..", u.Target)
		}
		if secrets[u.Target] || targets[u.Target] {
			v.add("mount-twice", s.Name, at, "two mounts have the target %s; remove one of them", u.Target)
		}
		secrets[u.Target] = true
		if !v.secrets[u.Secret] {
			v.add("secret-unknown", s.Name, at, "undefined secret %q; declare it under the top-level secrets", u.Secret)
		}
	}
	v.resources(s, c)
}

// process checks what the kernel or the runtime would refuse only when the container is made.
func (v *validator) process(s *Service, c *Container) {
	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(c.Env[name], "\x00") {
			v.add("container-value", s.Name, c.Name+".env["+name+"]",
				"invalid variable %q; the name must be non-empty and without =, and NUL bytes are not allowed", name)
		}
	}
	if strings.ContainsFunc(c.User, blank) || strings.Count(c.User, ":") > 1 {
		v.add("container-value", s.Name, c.Name+".user",
			"invalid user %q; use USER or USER:GROUP, as names or IDs", c.User)
	}
	if c.WorkingDir != "" && !strings.HasPrefix(c.WorkingDir, "/") {
		v.add("container-value", s.Name, c.Name+".workingDir",
			"working directory %q must be an absolute path", c.WorkingDir)
	}
	if n := c.ContainerName; n != "" && (!serviceName.MatchString(n) || len(n) > MaxServiceName) {
		v.add("container-value", s.Name, c.Name+".containerName",
			"invalid container_name %.80q; use at most %d letters, digits, ., - and _, starting with a letter or digit",
			n, MaxServiceName)
	}
	const least = Duration(1e6) // as in Docker
	if h := c.Health; h != nil && (h.Interval != 0 && h.Interval < least || h.Timeout != 0 && h.Timeout < least || h.StartInterval != 0 && h.StartInterval < least) {
		v.add("container-value", s.Name, c.Name+".health", "healthcheck intervals and timeout must be at least 1ms")
	}
}

func (v *validator) resources(s *Service, c *Container) {
	r, at := c.Resources, c.Name+".resources"
	const least = 6 << 20 // as in Docker: below it no container starts
	switch {
	case r.Memory < 0:
		v.add("resources", s.Name, at+".memory",
			"the memory limit of %s is negative or too large; use a size such as 512m", c.Name)
	case r.CPU < 0:
		v.add("resources", s.Name, at+".cpu", "the CPU limit of %s must not be negative", c.Name)
	case r.ReserveMemory < 0 || r.ShmSize < 0 || r.ReserveCPU < 0 || r.Pids < -1:
		v.add("resources", s.Name, at, "limits and reservations of %s must not be negative", c.Name)
	case r.Memory > 0 && r.Memory < least:
		v.add("resources", s.Name, at+".memory", "the memory limit is %s; containers need at least %s", r.Memory, Bytes(least))
	case r.Memory > 0 && r.ReserveMemory > r.Memory:
		v.add("resources", s.Name, at+".memory",
			"the memory reservation (%s) exceeds the limit (%s); lower it or raise the limit",
			r.ReserveMemory, r.Memory)
	case r.MemorySwap > 0 && r.Memory == 0:
		v.add("resources", s.Name, at+".memorySwap", "memswap_limit needs a mem_limit")
	case r.MemorySwap > 0 && r.MemorySwap < r.Memory:
		v.add("resources",
			s.Name, at+".memorySwap",
			"memswap_limit counts memory and swap together, so it cannot be below mem_limit (%s)", r.Memory)
	case r.CPU > 0 && r.ReserveCPU > r.CPU:
		v.add("resources", s.Name, at+".cpu",
			"the CPU reservation (%s) exceeds the limit (%s); lower it or raise the limit", r.ReserveCPU, r.CPU)
	}
	for _, u := range c.Ulimits {
		if u.Hard >= 0 && (u.Soft > u.Hard || u.Soft < 0) {
			v.add("ulimit", s.Name, c.Name+".ulimits", "the soft limit of %s exceeds its hard limit; lower it", u.Name)
		}
	}
}

func (v *validator) attachment(s *Service, a Attachment) {
	at := s.Name + ".networks[" + a.Network + "]"
	n := v.networks[a.Network]
	if n == nil {
		v.add("network-unknown", s.Name, at, "undefined network %q; declare it under the top-level networks", a.Network)
		return
	}
	for _, alias := range a.Aliases {
		if !serviceName.MatchString(alias) {
			v.add("container-value", s.Name, at,
				"invalid alias %q; use letters, digits, ., - and _, starting with a letter or digit", alias)
		}
	}
	if a.IPv4 == "" {
		return
	}
	addr, err := netip.ParseAddr(a.IPv4)
	if err != nil || !addr.Is4() {
		v.add("address", s.Name, at, "%q is not an IPv4 address", a.IPv4)
		return
	}
	if s.Mode != Replicated || s.Replicas > 1 {
		v.add("address", s.Name, at,
			"fixed address %s requires a replicated service with one task; remove ipv4_address", a.IPv4)
	}
	if n.External {
		return // its subnet is another stack's
	}
	subnet, err := netip.ParsePrefix(n.Subnet)
	if n.Subnet == "" || err != nil {
		v.add("address", s.Name, at,
			"fixed address %s needs a network with a subnet; give %s one under ipam.config", a.IPv4, n.Key)
		return
	}
	if !subnet.Contains(addr) || addr == subnet.Masked().Addr() || a.IPv4 == n.Gateway {
		v.add("address", s.Name, at,
			"fixed address %s is not assignable in network %s (%s); choose another in that subnet",
			a.IPv4, n.Key, n.Subnet)
	}
	for i := range v.stack.Services {
		other := &v.stack.Services[i]
		for _, b := range other.Networks {
			if other.Name < s.Name && b.Network == a.Network && b.IPv4 == a.IPv4 {
				v.add("address", s.Name, at,
					"fixed address %s is already used by service %s; choose another", a.IPv4, other.Name)
			}
		}
	}
}

// ports finds host ports that two services of the stack publish, or one service with two targets.
func (v *validator) ports() {
	type key struct {
		port  uint16
		proto string
	}
	type use struct{ service, ip string }
	taken := map[key][]use{}
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		for _, p := range s.Ports {
			at := s.Name + ".ports"
			if p.Target == 0 {
				v.add("port", s.Name, at, "a container port must be from 1 to 65535")
			}
			if !slices.Contains([]string{"tcp", "udp", "sctp"}, p.Proto()) {
				v.add("port", s.Name, at, "protocol %q of port %d is not tcp, udp or sctp", p.Protocol, p.Target)
			}
			if p.Published == 0 {
				continue
			}
			k := key{p.Published, p.Proto()}
			for _, u := range taken[k] {
				if u.ip == "" || p.HostIP == "" || u.ip == p.HostIP {
					if u.service == s.Name {
						v.add("port-twice",
							s.Name, at,
							"host port %d/%s is published twice; remove one of the entries", p.Published, p.Proto())
						break
					}
					v.add("port-shared", s.Name, at, "port %d/%s is also published by service %s, "+
						"so it stays node-local and the two cannot share a node; use different ports",
						p.Published, p.Proto(), u.service)
					v.out[len(v.out)-1].Severity = Warn // on different nodes both work
					break
				}
			}
			taken[k] = append(taken[k], use{s.Name, p.HostIP})
		}
	}
}

// graph says which services each one depends on.
func (v *validator) graph() map[string][]string {
	graph := map[string][]string{}
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		for _, d := range s.DependsOn {
			if d.Service != s.Name {
				graph[s.Name] = append(graph[s.Name], d.Service)
			}
		}
	}
	return graph
}

func (v *validator) circles() {
	if circle := Cycle(v.graph()); circle != nil {
		v.add("depends-on-circle", circle[0], circle[0]+".dependsOn",
			"dependency cycle between services: %s; remove a depends_on entry or a wave",
			strings.Join(circle, " -> "))
	}
}

// order checks that the containers of a task can start one after the other.
func (v *validator) order(s *Service) {
	graph := map[string][]string{}
	for i := range s.Containers {
		for _, d := range s.Containers[i].DependsOn {
			graph[s.Containers[i].Name] = append(graph[s.Containers[i].Name], d.Service)
		}
	}
	if circle := Cycle(graph); circle != nil {
		v.add("depends-on-circle", circle[0], circle[0]+".dependsOn",
			"dependency cycle between the containers of a task: %s; remove a depends_on entry",
			strings.Join(circle, " -> "))
	}
}

// Cycle finds a circle in a graph of names: a, b, a. The result is the same for the same graph; nil when there is none.
func Cycle(graph map[string][]string) []string {
	const visiting, done = 1, 2
	state := map[string]int{}
	var stack []string
	var visit func(n string) []string
	visit = func(n string) []string {
		switch state[n] {
		case done:
			return nil
		case visiting:
			return append(slices.Clone(stack[slices.Index(stack, n):]), n)
		}
		state[n] = visiting
		stack = append(stack, n)
		for _, next := range slices.Sorted(slices.Values(graph[n])) {
			if c := visit(next); c != nil {
				return c
			}
		}
		stack = stack[:len(stack)-1]
		state[n] = done
		return nil
	}
	for _, n := range slices.Sorted(maps.Keys(graph)) {
		if c := visit(n); c != nil {
			return c
		}
	}
	return nil
}
