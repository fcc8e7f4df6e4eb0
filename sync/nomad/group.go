package nomad

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// group is a service that is being built.
type group struct {
	*render.Draft
	stack     *render.Builder
	job, node *fields.Node
	ports     []*port //inplace:ok they are collected for one group
	volumes   map[string]manifest.Mount
	isSticky  bool
}

const (
	maxCount        = 10000
	defaultPriority = 50
)

var notInName = regexp.MustCompile(`[^\w.-]+`)

// groupBareTasks gives each task that is directly in a job a group of the same name, as Nomad does.
func groupBareTasks(root *fields.Node) {
	for _, job := range root.Children {
		for i, n := range job.Children {
			if job.Key == "job" && n.Key == "task" {
				job.Children[i] = &fields.Node{Key: "group", Line: n.Line, Labels: n.Labels, IsObject: true, Children: []*fields.Node{n}}
			}
		}
	}
}

func readJob(b *render.Builder, job *fields.Node) {
	groups := job.All("group")
	if len(groups) == 0 {
		job.Refuse("is missing, or has no group; if the file is no job, list the stack's files under files: in gitops.yaml")
		return
	}
	job.Label()
	if centers := job.Sealables("datacenters"); len(centers) > 0 && !slices.Contains(centers, "*") && !slices.Contains(centers, "dc1") {
		job.Get("datacenters").Notice("has no effect; to select nodes, add a constraint on ${node.datacenter} and label them")
	}
	for _, n := range groups {
		g := &group{Draft: b.AddService(notInName.ReplaceAllString(n.Label(), "-"), n), stack: b, job: job, node: n}
		g.readMode()
		g.readNetwork()
		g.readVolumes()
		g.readConstraints(job)
		g.readConstraints(n)
		if g.readTasks() {
			g.readUpdate()
		}
	}
}

// inherit returns a field of the group's block, or else of the job's.
func (g *group) inherit(block, key string) *fields.Node {
	outer, own := g.job.Get(block).Get(key), g.node.Get(block).Get(key)
	if own.Exists() {
		return own
	}
	return outer
}

func (g *group) readMode() {
	kind := g.job.Get("type").OneOf("service", "batch", "system", "sysbatch")
	g.Mode = map[string]manifest.Mode{"batch": manifest.ReplicatedJob, "system": manifest.Global, "sysbatch": manifest.GlobalJob}[kind]
	count := g.node.Get("count").Number(1, maxCount)
	if !g.IsGlobal() {
		g.Replicas = count
	}
	g.Keys["priority"] = g.job.Get("priority").Number(defaultPriority, manifest.MaxPriority) - defaultPriority
	restart := g.node.Get("restart")
	attempts := restart.Get("attempts").Number(3, maxCount)
	g.Restart.Delay = restart.Get("delay").Duration(0)
	if g.Job() {
		g.Restart.Condition, g.Restart.MaxAttempts = manifest.RestartOnFailure, attempts
		if attempts == 0 {
			g.Restart = manifest.RestartPolicy{Condition: manifest.RestartNever}
		}
	}
	if g.job.Get("all_at_once").Bool(false) && g.Mode == manifest.ReplicatedJob {
		g.Keys["job"] = map[string]any{"gang": g.job.Label()}
	}
	periodic := g.job.Get("periodic")
	times := slices.Concat(periodic.Strings("cron"), periodic.Strings("crons"))
	schedule := map[string]any{
		"timezone": periodic.Get("time_zone").Str(), "suspend": !periodic.Get("enabled").Bool(true), "concurrency": "allow",
	}
	if periodic.Get("prohibit_overlap").Bool(false) {
		schedule["concurrency"] = "forbid"
	}
	switch {
	case !periodic.Exists():
	case kind != "batch" || len(times) != 1:
		periodic.Refuse("needs type = \"batch\" and one cron expression; write a job for each")
	case g.Replicas > 1:
		g.node.Get("count").Refuse("must be 1 in a periodic job; write a group for each task")
	default:
		parts := strings.Fields(times[0])
		if len(parts) == 7 && parts[0] == "0" { // seconds
			parts = parts[1:]
		}
		if len(parts) == 6 && parts[5] == "*" { // years
			parts = parts[:5]
		}
		schedule["cron"] = strings.Join(parts, " ")
		g.Keys["schedule"] = schedule
	}
}

func (g *group) readUpdate() {
	get := func(key string) *fields.Node { return g.inherit("update", key) }
	parallel, canaries := get("max_parallel").Number(1, maxCount), get("canary").Number(0, maxCount)
	watched, deadline := get("min_healthy_time").Duration(10*time.Second), get("healthy_deadline").Duration(5*time.Minute)
	reverts, promotes, stagger := get("auto_revert").Bool(false), get("auto_promote").Bool(false), get("stagger").Duration(0)
	if get("health_check").OneOf("checks", "task_states"); g.Job() {
		g.Update.Parallelism = 0
		return
	}
	g.Update.Parallelism, g.Update.Monitor = parallel, max(watched, 1)
	if !reverts {
		g.Update.FailureAction = manifest.ActionPause
	}
	if g.IsGlobal() {
		g.Update.Delay = stagger
	}
	rollout, pause := map[string]any{"progressDeadline": max(deadline, manifest.Duration(time.Second)).String()}, "until promoted"
	if promotes {
		pause = max(watched, manifest.Duration(time.Second)).String()
	}
	switch {
	case canaries == 0 || g.Replicas == 0:
	case g.IsGlobal() || !g.stack.CanOverlap(g.Draft):
		get("canary").Notice("has no effect, because two versions cannot share the group's nodes, static ports or data")
	case canaries >= g.Replicas:
		rollout["blueGreen"] = map[string]any{"pause": pause}
	default:
		g.Update.StartFirst = true
		rollout["canary"] = map[string]any{"steps": []any{map[string]any{"setReplicas": canaries}, map[string]any{"pause": pause}}}
	}
	g.Keys["rollout"] = rollout
}

var (
	nodeAttributes = map[string]string{
		"attr.kernel.name": "node.platform.os", "attr.cpu.arch": "node.platform.arch", "attr.unique.hostname": "node.hostname",
		"node.unique.name": "node.hostname", "attr.unique.network.ip-address": "node.ip", "node.class": "node.labels.class",
		"node.datacenter": "node.labels.datacenter", "node.pool": "node.labels.pool",
	}
	alternatives = regexp.MustCompile(`^\^\(?([\w|-]+)\)?\$$`)
)

var architectures = []string{"386", "amd64", "arm", "arm64", "ppc64le", "riscv64", "s390x"}

// matchingArchitectures returns those that a regular expression finds, separated by |.
func matchingArchitectures(expression string) string {
	pattern, err := regexp.Compile(expression)
	return strings.Join(slices.DeleteFunc(slices.Clone(architectures), func(arch string) bool {
		return err != nil || !pattern.MatchString(arch)
	}), "|")
}

// nodeKey returns the key of a constraint for one of Nomad's node attributes, or "".
func nodeKey(attribute string) string {
	name := strings.TrimSuffix(strings.TrimPrefix(attribute, "${"), "}")
	if label, ok := strings.CutPrefix(name, "meta."); ok {
		return "node.labels." + label
	}
	return nodeAttributes[name]
}

func (g *group) readConstraints(owner *fields.Node) {
	for _, n := range owner.All("constraint") {
		attribute, value := n.Get("attribute").Str(), n.Get("value").Str()
		key, operator := nodeKey(attribute), cmp.Or(n.Get("operator").Str(), "=")
		for _, short := range []string{"regexp", "set_contains", "set_contains_any", "version", "semver"} {
			if operand := n.Get(short); operand.Exists() {
				operator, value = short, operand.Str()
			}
		}
		add := func(text string) {
			if g.stack.Track(g.Name+".placement", n); !slices.Contains(g.Placement.Constraints, key+text) {
				g.Placement.Constraints = append(g.Placement.Constraints, key+text)
			}
		}
		switch names := alternatives.FindStringSubmatch(value); {
		case n.Get("distinct_hosts").Bool(false) || operator == "distinct_hosts":
			if value != "false" && !g.IsGlobal() {
				g.Placement.MaxPerNode = 1
			}
		case strings.HasPrefix(attribute, "${attr.driver."): // every node runs every task
		case key == "":
			n.Get("attribute").Refuse("is %.80q, which nodes do not have; label them, and use ${meta.LABEL}", attribute)
		case slices.Contains([]string{"=", "==", "is"}, operator):
			add("==" + value)
		case operator == "!=" || operator == "not":
			add("!=" + value)
		case operator == "set_contains_any":
			add(" in " + strings.ReplaceAll(strings.ReplaceAll(value, " ", ""), ",", "|"))
		case operator == "regexp" && names != nil:
			add(" in " + names[1])
		case operator == "regexp" && key == "node.platform.arch" && matchingArchitectures(value) != "":
			add(" in " + matchingArchitectures(value))
		case operator == "set_contains":
			n.Refuse("uses set_contains, but a label has one value; give the nodes a label for each item, and compare those with =")
		default:
			n.Get("operator").Refuse("is %.80q, which is not supported here; use =, !=, set_contains_any, or a regexp such as ^(a|b)$", operator)
		}
	}
	for _, n := range owner.All("spread") {
		if key := nodeKey(n.Get("attribute").Str()); strings.HasPrefix(key, "node.labels.") {
			g.Placement.Spread = append(g.Placement.Spread, key)
		} else if key != "node.hostname" {
			n.Notice("has no effect; tasks are spread over the nodes, or over a ${meta.LABEL}")
		}
	}
}

func (g *group) readVolumes() {
	g.isSticky, g.volumes = g.node.Get("ephemeral_disk").Get("sticky").Bool(false), map[string]manifest.Mount{}
	for _, n := range g.node.All("volume") {
		n.Get("type").OneOf("host", "csi")
		name := n.Get("source").Str()
		m := g.stack.AddVolume(manifest.Volume{Key: name, Name: name, External: true}, n)
		if n.Get("per_alloc").Bool(false) {
			n.Get("per_alloc").Refuse("is not supported; use ephemeral_disk with sticky = true, which gives each task a volume")
		}
		n.Notice("is the external volume %s, because the job does not say where its data is; put the data there first", name)
		m.ReadOnly, m.NoCopy = n.Get("read_only").Bool(false), true
		g.volumes[n.Label()] = m
	}
}

// readTasks converts the tasks, with the leader or the first main one as the main container.
func (g *group) readTasks() (ok bool) {
	hook := func(n *fields.Node) string { return n.Get("lifecycle").Get("hook").OneOf("", "prestart", "poststart") }
	nodes := g.node.All("task")
	main := slices.IndexFunc(nodes, func(n *fields.Node) bool { return n.Get("leader").Bool(false) })
	hasLeader := main >= 0
	if !hasLeader {
		main = slices.IndexFunc(nodes, func(n *fields.Node) bool { return hook(n) == "" })
	}
	if main < 0 {
		g.node.Refuse("needs a task without a lifecycle block; remove that of its main task")
		for _, key := range []string{"region", "namespace", "name", "meta", "update"} { // only tasks read them
			g.job.Get(key).Ignore()
		}
		return false
	}
	nodes[0], nodes[main] = nodes[main], nodes[0]
	var tasks []*task
	var first []manifest.Dependency
	for i, n := range nodes {
		t := &task{group: g, at: n}
		t.k.Name = g.Name
		if i > 0 {
			t.k.Name += "-" + notInName.ReplaceAllString(n.Label(), "-")
		}
		n.Get("leader").Bool(false)
		t.chooseNetwork(i == 0)
		switch isSidecar := n.Get("lifecycle").Get("sidecar").Bool(false); {
		case hook(n) == "prestart" && isSidecar:
			first = append(first, manifest.Dependency{Service: t.k.Name, Condition: manifest.Started})
		case hook(n) == "prestart":
			t.k.InitContainer, first = true, append(first, manifest.Dependency{Service: t.k.Name, Condition: manifest.Completed})
		case i > 0 && g.Job() && !isSidecar && !hasLeader:
			n.Refuse("would be stopped when the group's first task completes; give it its own group, or set a leader")
		case hook(n) == "poststart":
			t.k.DependsOn = []manifest.Dependency{{Service: g.Name, Condition: manifest.Started}}
			if !isSidecar {
				t.k.Restart = &manifest.RestartPolicy{Condition: manifest.RestartOnFailure}
			}
		}
		tasks = append(tasks, t)
	}
	g.publishPorts()
	for _, t := range tasks {
		if t.read(); hook(t.at) == "" {
			t.k.DependsOn = slices.Clone(first)
		}
	}
	for _, n := range g.node.All("service") {
		tasks[0].readService(n)
	}
	g.noteSharedPorts(tasks)
	for _, t := range tasks {
		g.Containers = append(g.Containers, t.k)
	}
	slices.SortFunc(g.Frontends, func(a, b manifest.Frontend) int { return strings.Compare(a.Name, b.Name) })
	return true
}
