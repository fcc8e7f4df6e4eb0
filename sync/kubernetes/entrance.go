package kubernetes

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// In Kubernetes, an ingress class, a gateway or a load balancer decides who can connect. Here every node serves
// everything, so this file gives each of them the clients that allowFrom in gitops.yaml lists for it.

// entrance is one way in which clients reach a route or a port.
type entrance struct {
	name     string // its key under allowFrom
	at       node
	isPublic bool // evidently, so that it needs no key
}

var (
	privateName = regexp.MustCompile(`(?i)intern(al|e\b)|intranet|private|tailscale|tailnet|wireguard|netbird|vpn|admin|` +
		`\b(lan|local|int|wg|office|home|mgmt)\b`)
	publicName     = regexp.MustCompile(`(?i)extern|public|internet`)
	controllerName = regexp.MustCompile(`^(ingress-)?(nginx|traefik|haproxy|contour|caddy|cilium|istio|kong|apisix|envoy|` +
		`ambassador|gce|openshift-default|azure[/-]application-gateway|webapprouting\.kubernetes\.azure\.com|` +
		`cloudflare-tunnel)(-ingress)?$`)
)

func isPublic(name string) bool {
	return publicName.MatchString(name) && !privateName.MatchString(name)
}

// ingressEntrances returns the entrances of an Ingress.
func ingressEntrances(o *object) (out []entrance) {
	class := o.top().get("spec.ingressClassName")
	if class.str() == "" {
		class = o.annotation("kubernetes.io/ingress.class")
	}
	scheme, points := o.annotation("alb.ingress.kubernetes.io/scheme"), o.annotation(traefikEntryPoints)
	e := entrance{class.str(), class, class.str() == "" || controllerName.MatchString(class.str()) || isPublic(class.str())}
	if scheme.exists() {
		e = entrance{scheme.str(), scheme, isPublic(scheme.str())}
	}
	for name := range strings.FieldsFuncSeq(points.str(), func(r rune) bool { return r == ',' || r == ' ' }) {
		if !e.isPublic || isPublic(name) || slices.Contains([]string{"web", "websecure", "http", "https"}, name) {
			out = append(out, e)
		} else {
			out = append(out, entrance{name: name, at: points})
		}
	}
	if out == nil {
		return []entrance{e}
	}
	return out
}

const traefikEntryPoints = "traefik.ingress.kubernetes.io/router.entrypoints"

// gatewayEntrances returns the entrances of an HTTPRoute. One without a parent has only the default one.
func gatewayEntrances(parents node) (out []entrance) {
	for _, parent := range parents.whole().items() {
		name := parent.get("name").str()
		if section := parent.get("sectionName").str(); privateName.MatchString(section) && !privateName.MatchString(name) {
			name += "/" + section
		}
		out = append(out, entrance{name, parent, isPublic(name)})
	}
	if out == nil {
		return []entrance{{isPublic: true}}
	}
	return out
}

var (
	addressAnnotation = regexp.MustCompile(`(?i)loadBalancerIPs?$|cilium[./].*ips$|address-pool$`)
	schemeAnnotation  = regexp.MustCompile(`(?i)load-?balancer|address-pool$`)
)

// serviceEntrance returns the entrance of a Service that publishes its ports.
func serviceEntrance(o *object) entrance {
	e := entrance{"Service/" + o.name, o.top().get("spec.type"), true}
	if class := o.top().get("spec.loadBalancerClass"); privateName.MatchString(class.str()) {
		e.at, e.isPublic = class, false
	}
	for _, name := range o.top().get("metadata.annotations").keys() {
		n := o.annotation(name)
		isInternal := strings.Contains(name, "internal") && n.str() != "false" || privateName.MatchString(n.str())
		if schemeAnnotation.MatchString(name) && isInternal && !strings.Contains(name, "hostname") {
			e.at, e.isPublic = n, false
		} else if addressAnnotation.MatchString(name) {
			n.notice("%s", findPassive(passiveFields, "Service.spec.loadBalancerIP").reason)
		}
	}
	return e
}

// clients is a set of addresses.
type clients struct {
	isAll    bool
	networks []netip.Prefix
}

func parseClients(texts []string) (out clients, invalid string) {
	for _, text := range texts {
		if prefix, ok := settings.ParseClients(text); ok {
			out.networks = append(out.networks, prefix)
		} else if text == settings.AllClients {
			out.isAll = true
		} else {
			invalid = text
		}
	}
	return out, invalid
}

func (c clients) isNobody() bool { return !c.isAll && len(c.networks) == 0 }

func (c clients) union(other clients) clients {
	return clients{c.isAll || other.isAll, slices.Concat(c.networks, other.networks)}
}

func (c clients) intersect(other clients) (out clients) {
	switch {
	case c.isAll:
		return other
	case other.isAll:
		return c
	}
	for _, a := range c.networks {
		for _, b := range other.networks {
			if a.Overlaps(b) && a.Bits() >= b.Bits() {
				out.networks = append(out.networks, a)
			} else if a.Overlaps(b) {
				out.networks = append(out.networks, b)
			}
		}
	}
	return out
}

// texts returns the networks in order and without repetitions, or nil for all clients.
func (c clients) texts() (out []string) {
	for _, network := range c.networks {
		if !c.isAll && !slices.Contains(out, network.String()) {
			out = append(out, network.String())
		}
	}
	return out
}

// admit returns the clients that reach a host or a published port through any of its entrances.
func (c *converter) admit(entrances []entrance, what string) (out clients) {
	var unmapped []entrance
	for _, e := range entrances {
		switch listed, isMapped := c.in.Settings.AllowFrom(e.name); {
		case isMapped:
			own, _ := parseClients(listed) // gitops.yaml is valid
			out = out.union(own)
		case e.isPublic:
			out.isAll = true
		default:
			unmapped = append(unmapped, e)
		}
	}
	if out.isAll || len(unmapped) == 0 {
		return out
	}
	e := unmapped[0]
	rule, effect := manifest.RuleClosed, "is not served through it"
	if slices.Contains(c.open, what) {
		rule, effect, out.isAll = manifest.RuleExposed, "is still served to everyone", true
	}
	e.at.add(manifest.Warn, rule, "may be private, and %s %s; list its clients in gitops.yaml, as in "+
		"allowFrom: {%s: [192.168.0.0/16]}, or [%s] if it is public", what, effect, e.name, settings.AllClients)
	return out
}

// guardedPort is a container port that is published for some clients only.
type guardedPort struct {
	manifest.PortRange
	clients
	at node
}

// publishFor publishes a port of a Service for the clients of its entrance, if there are any.
func (c *converter) publishFor(w *workload, p manifest.Port, e entrance) {
	allowed := c.admit([]entrance{e}, fmt.Sprintf("%d/%s", p.Published, p.Proto()))
	if ranges := e.at.obj.top().get("spec.loadBalancerSourceRanges"); len(ranges.strings()) > 0 {
		own, invalid := parseClients(ranges.strings())
		if allowed = allowed.intersect(own); invalid != "" {
			ranges.refuse("has %.80q; use a network such as 10.0.0.0/8", invalid)
		}
	}
	if !allowed.isNobody() {
		w.publish(p)
	}
	if !allowed.isAll && !allowed.isNobody() {
		port := manifest.PortRange{First: p.Target, Last: p.Target, Protocol: p.Proto()}
		w.guarded = append(w.guarded, guardedPort{port, allowed, e.at})
	}
}

// guardPorts narrows a service's network policy, so that only the listed addresses reach its guarded ports.
func (w *workload) guardPorts() {
	if len(w.guarded) == 0 {
		return
	}
	if w.NetworkMode != "" {
		w.guarded[0].at.refuse("limits the clients of %s, which is on the host's network; use the host's firewall", w.obj)
		return
	}
	w.Allow = cmp.Or(w.Allow, &manifest.Allow{})
	rules := cmp.Or(w.Allow.Ingress, &manifest.AllowList{Rules: []manifest.AllowRule{{}}}).Rules
	for _, g := range w.guarded {
		var narrowed []manifest.AllowRule
		for _, rule := range rules {
			narrowed = append(narrowed, g.narrow(rule)...)
		}
		rules = narrowed
		g.at.notice("limits port %s to %s and the stack's own pods; for those of other stacks, set allow under services: "+
			"in gitops.yaml", g.PortRange, strings.Join(g.texts(), ", "))
	}
	w.Allow.Ingress = &manifest.AllowList{Rules: rules}
}

// narrow splits a rule that admits addresses to the port into one for its other ports and those for the port's clients.
func (g guardedPort) narrow(rule manifest.AllowRule) (out []manifest.AllowRule) {
	ports := rule.Ports
	for _, protocol := range []string{"tcp", "udp", "sctp"} {
		if len(rule.Ports) == 0 {
			ports = append(ports, manifest.PortRange{First: 1, Last: 1<<16 - 1, Protocol: protocol})
		}
	}
	var rest []manifest.PortRange
	for _, p := range ports {
		if !p.Contains(g.Protocol, g.First) {
			rest = append(rest, p)
			continue
		}
		if p.First < g.First {
			rest = append(rest, manifest.PortRange{First: p.First, Last: g.First - 1, Protocol: p.Protocol})
		}
		if p.Last > g.First {
			rest = append(rest, manifest.PortRange{First: g.First + 1, Last: p.Last, Protocol: p.Protocol})
		}
	}
	if rule.Service != "" || slices.Equal(rest, ports) {
		return []manifest.AllowRule{rule}
	}
	if len(rest) > 0 {
		out = append(out, manifest.AllowRule{CIDR: rule.CIDR, Ports: rest})
	}
	port := []manifest.PortRange{g.PortRange}
	before, _ := parseClients([]string{cmp.Or(rule.CIDR, "0.0.0.0/0")})
	for _, network := range g.intersect(before).texts() {
		out = append(out, manifest.AllowRule{CIDR: network, Ports: port})
	}
	if before.networks[0].Bits() == 0 {
		out = append(out, manifest.AllowRule{Service: "*", Ports: port})
	}
	return out
}

// replacePorts applies the key ports of a workload's entry under services:, which no other format has.
func (c *converter) replacePorts(w *workload) {
	value, isSet := w.keys["ports"]
	if !isSet {
		return
	}
	delete(w.keys, "ports")
	items, isValid := value.([]any)
	w.Ports, c.out.Origins[w.Name+".ports"] = nil, c.entryPos()
	for _, item := range items {
		published, target, _ := strings.Cut(fmt.Sprint(item), ":")
		from, errFrom := manifest.ParsePortRange(published)
		to, errTo := manifest.ParsePortRange(target)
		isValid = isValid && cmp.Or(errFrom, errTo) == nil && from.First == from.Last && to.First == to.Last
		w.publish(manifest.Port{Published: from.First, Target: to.First, Protocol: to.Protocol})
	}
	if !isValid {
		c.report.Errorf("settings-value", c.entryPos(), `services.%s.ports must be a list such as ["8080:80", "5353:53/udp"], `+
			"or [] to publish nothing", w.Name)
	}
}
