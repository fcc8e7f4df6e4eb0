package nomad

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts ports, services and checks. Unless a Docker task asks for the host's network, a group has its own
// network namespace, as in Nomad's bridge mode.

// port is a named port of a group.
type port struct {
	label      string
	static, to uint16 // to is 0 for a dynamic port on the host's network
	at         *fields.Node
}

// firstInnerPort numbers the dynamic ports that name no port in the group's own namespace.
const firstInnerPort = 20000

var portLabel = regexp.MustCompile(`^[\w-]{1,63}$`)

func (g *group) readNetwork() {
	network := g.node.Get("network")
	network.Get("mode").OneOf("host", "bridge")
	g.Hostname = g.hostname(network.Get("hostname"))
	dns := network.Get("dns")
	g.DNS = manifest.DNS{Servers: dns.Strings("servers"), Search: dns.Strings("searches"), Options: dns.Strings("options")}
	g.readPorts(network)
}

func (g *group) hostname(n *fields.Node) string {
	name := strings.NewReplacer("${NOMAD_ALLOC_INDEX}", "{{.Pod.Ordinal}}", "${NOMAD_JOB_NAME}", g.job.Label(),
		"${attr.unique.hostname}", "{{.Node.Hostname}}", "${node.unique.name}", "{{.Node.Hostname}}").Replace(n.Str())
	if strings.Contains(name, "${") {
		n.Refuse("can use only NOMAD_ALLOC_INDEX, NOMAD_JOB_NAME and the node's name")
	}
	return name
}

func (g *group) readPorts(network *fields.Node) {
	for _, n := range network.All("port") {
		p := &port{label: n.Label(), static: n.Get("static").Port(), at: n}
		if to := n.Get("to"); to.Str() != "-1" {
			p.to = to.Port()
		}
		if !portLabel.MatchString(p.label) || g.findPort(p.label) != nil {
			n.Refuse("needs a name of letters, digits, _ and - that no other port has")
		}
		g.ports = append(g.ports, p)
	}
}

func (g *group) findPort(label string) *port {
	if i := slices.IndexFunc(g.ports, func(p *port) bool { return p.label == label }); i >= 0 {
		return g.ports[i]
	}
	return nil
}

// chooseNetwork reads what a task says about the network of its group.
func (t *task) chooseNetwork(isFirst bool) {
	former := t.at.Get("resources").Get("network") // its place before Nomad 0.12
	former.Get("mode").OneOf("host", "bridge")
	t.readPorts(former)
	config := t.at.Get("config")
	for _, entry := range config.Entries("port_map") {
		if p := t.findPort(entry.Key); p != nil {
			p.to = entry.Port()
		}
	}
	mode := t.stack.Track(t.Name+".networkMode", config.Get("network_mode"))
	if name := strings.TrimPrefix(mode.OneOf("bridge", "host", "none"), "bridge"); isFirst {
		t.NetworkMode = name
	} else if name != t.NetworkMode {
		mode.Refuse("must be the same for all tasks of a group, because they share one network namespace")
	}
}

func (g *group) publishPorts() {
	slices.SortFunc(g.ports, func(a, b *port) int { return strings.Compare(a.label, b.label) })
	for i, p := range g.ports {
		if p.to = cmp.Or(p.to, p.static, uint16(firstInnerPort+i)); g.NetworkMode == "host" {
			p.to = p.static
		} else if slices.ContainsFunc(g.ports[:i], func(o *port) bool { return o.to == p.to }) && len(g.node.All("task")) > 1 {
			p.at.Refuse("leads to the same port as another one, but the tasks share one network namespace; give each its own group")
		}
		if p.to != 0 {
			g.Expose = append(g.Expose, strconv.Itoa(int(p.to)))
		}
		if g.stack.Track(g.Name+".ports", p.at); p.static == 0 {
			g.DynamicPorts = append(g.DynamicPorts, manifest.DynamicPort{Name: p.label, Target: p.to})
			continue
		}
		for _, protocol := range []string{"", "udp"} {
			g.Ports = append(g.Ports, manifest.Port{Published: p.static, Target: p.to, Protocol: protocol, Mode: manifest.PortModeHost})
		}
	}
}

// portOf resolves the label or the number of a port. It returns nil if there is none.
func (t *task) portOf(n *fields.Node) *port {
	p := t.findPort(n.Str())
	if number, err := strconv.ParseUint(n.Str(), 10, 16); p == nil && err == nil {
		return &port{to: uint16(number)}
	}
	if p == nil && n.Exists() {
		n.Refuse("is %.80q, which is neither a number nor a port of the group's network", n.Text)
	}
	return p
}

var serviceName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// readService gives the group the name NAME.service.consul, and converts the checks.
func (t *task) readService(n *fields.Node) {
	name, p := strings.ToLower(t.constant(n.Get("name"))), t.portOf(n.Get("port"))
	if !n.Get("name").Exists() {
		name = strings.ToLower(notInName.ReplaceAllString(t.job.Label()+"-"+t.node.Label()+"-"+t.at.Label(), "-"))
	}
	if !serviceName.MatchString(name) {
		n.Get("name").Refuse("is %.80q; use up to 63 letters, digits and -", name)
	}
	f := manifest.Frontend{Name: name + manifest.DiscoveryDomain}
	for i, own := range append([]*port{p}, t.ports...) { // the first is the one that templates list
		if own != nil && (i == 0 || own != p && own.static != 0 && own.static != own.to) {
			f.Ports = append(f.Ports, manifest.FrontendPort{Name: own.label, Port: cmp.Or(own.static, own.to), Target: own.to, Protocol: "tcp"})
		}
	}
	if t.stack.Track(t.Name+".frontends", n); !slices.ContainsFunc(t.Frontends, func(o manifest.Frontend) bool { return o.Name == f.Name }) {
		t.Frontends = append(t.Frontends, f)
	}
	if t.NetworkMode == "host" {
		n.Notice("is listed in templates, but DNS lacks %s, because the task is on the host's network", f.Name)
	}
	t.readTags(n, name, p)
	for _, check := range n.All("check") {
		t.readCheck(check, n, p)
	}
	n.Get("check_restart").Ignore() // even without a check
	t.readConnect(n.Get("connect"), name)
}

// readTags keeps the tags for Traefik, which `gitopsctl init --routes` converts.
func (t *task) readTags(n *fields.Node, name string, p *port) {
	block, hasFabio := manifest.TaggedPort{Service: t.Name, Name: name, Port: cmp.Or(p, &port{}).to, Pos: n.Get("tags").Pos()}, false
	for _, tag := range n.Sealables("tags") {
		hasFabio = hasFabio || strings.HasPrefix(tag, "urlprefix-")
		if strings.HasPrefix(tag, "traefik.") {
			block.Tags = append(block.Tags, reference.ReplaceAllStringFunc(tag, func(written string) string {
				if _, value, ok := t.lookUp(written); ok && t.stack.Charge(diag.Weight{Bytes: len(value)}, block.Pos) {
					return value
				}
				return written
			}))
		}
	}
	if block.Tags != nil {
		t.stack.Out.Tagged = append(t.stack.Out.Tagged, block)
	}
	switch {
	case t.stack.HasRoutes(t.Name):
	case block.Tags != nil:
		n.Get("tags").Notice("configure a proxy that cannot read them; run `gitopsctl init --routes` to convert them to routes")
	case hasFabio:
		n.Get("tags").Notice("configure a proxy that cannot read them; set route for %s under services: in gitops.yaml", t.Name)
	}
}

// noteSharedPorts reports Docker tasks that run side by side and that have a network namespace each in Nomad.
func (g *group) noteSharedPorts(tasks []*task) {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t *task) bool { return t.k.InitContainer || t.k.Image == manifest.ScratchImage })
	if len(tasks) > 1 && g.NetworkMode == "" && g.node.Get("network").Get("mode").Str() != "bridge" {
		tasks[1].at.Notice("%s shares one network namespace with %s here, so they cannot listen on the same port; if they do, "+
			"give each its own group, and otherwise set mode = \"bridge\" in the group's network", tasks[1].at.Label(), tasks[0].at.Label())
	}
}

// readCheck makes a check decide about traffic, and with check_restart also about restarts.
func (t *task) readCheck(n, service *fields.Node, p *port) {
	probe := &manifest.Probe{Timing: manifest.Health{
		Interval: n.Get("interval").Duration(10 * time.Second), Timeout: n.Get("timeout").Duration(10 * time.Second),
		Retries: max(1, n.Get("failures_before_critical").Number(1, maxCount)),
	}}
	if p = cmp.Or(t.portOf(n.Get("port")), p); p != nil {
		probe.Port = p.to
		if p.to == 0 {
			probe.PortName = p.label
		}
	}
	kind, path, protocol := n.Get("type").OneOf("tcp", "http", "grpc", "script"), t.constant(n.Get("path")), n.Get("protocol").OneOf("http", "https")
	n.Get("method").OneOf("GET")
	for _, header := range n.Entries("header") {
		if probe.Headers == nil {
			probe.Headers = map[string]string{}
		}
		probe.Headers[header.Key] = cmp.Or(append(header.Children, header)...).Text
	}
	command, grpc := append(n.All("command"), n.All("args")...), n.Get("grpc_service").Str()
	switch {
	case kind == "script" && len(command) > 0:
		probe.Port, probe.PortName = 0, ""
		for _, word := range command {
			probe.Exec = append(probe.Exec, t.constant(word))
		}
	case kind == "script" || p == nil:
		n.Refuse("needs a port, or for a script a command")
	case kind == "http":
		probe.HTTP, probe.HTTPS = "/"+strings.TrimPrefix(path, "/"), protocol == "https"
	case kind == "grpc":
		probe.GRPC = &grpc
	default:
		probe.TCP = true
	}
	if name := n.Get("task"); name.Exists() && name.Str() != t.at.Label() {
		name.Refuse("must be the group's main task; move the service into the task")
	}
	restart := n.Get("check_restart")
	if !restart.Exists() {
		restart = service.Get("check_restart")
	}
	limit, grace := restart.Get("limit").Number(0, maxCount), restart.Get("grace").Duration(time.Second)
	if limit > 0 && t.k.Probe == nil {
		t.k.Probe = new(*probe)
		t.k.Probe.Timing.Retries, t.k.Probe.Timing.StartPeriod = limit, grace
	} else if t.k.Readiness != nil {
		n.Notice("has no effect; only the first check of a task decides whether it gets traffic")
	}
	t.k.Readiness = cmp.Or(t.k.Readiness, probe)
}
