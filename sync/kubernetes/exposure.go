package kubernetes

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// In Kubernetes, an ingress class, a gateway or a load balancer decides who can connect. Here every node serves
// everything, so this file gives each of them the clients that allowFrom in gitops.yaml lists for it.

// exposure is an ingress class, gateway or load balancer through which clients reach a route or a port.
type exposure struct {
	name     string // its key under allowFrom
	at       node
	isPublic bool // evidently, so that it needs no key
}

var (
	privateName = regexp.MustCompile(`(?i)intern(al|e\b)|intranet|private|no[nt]?-?public|tailscale|tailnet|wireguard|netbird|vpn|admin|` +
		`\b(lan|local|int|wg|office|home|mgmt)\b`)
	publicName     = regexp.MustCompile(`(?i)extern|public|internet`)
	controllerName = regexp.MustCompile(`^(ingress-)?(nginx|traefik|haproxy|contour|caddy|cilium|istio|kong|apisix|envoy|` +
		`ambassador|gce|openshift-default|azure[/-]application-gateway|webapprouting\.kubernetes\.azure\.com|` +
		`cloudflare-tunnel)(-ingress)?$`)
)

func isPublic(name string) bool {
	return publicName.MatchString(name) && !privateName.MatchString(name)
}

// ingressExposures returns the exposures of an Ingress.
func (c *converter) ingressExposures(o *object) (out []exposure) {
	class := o.top().get("spec.ingressClassName")
	if class.str() == "" {
		class = o.annotation("kubernetes.io/ingress.class")
	}
	for _, other := range c.objects {
		isDefault := other.kind == "IngressClass" && other.annotation("ingressclass.kubernetes.io/is-default-class").isTrue()
		if class.str() == "" && isDefault {
			class = other.top().get("metadata.name")
		}
	}
	scheme, points := o.annotation("alb.ingress.kubernetes.io/scheme"), o.annotation(traefikEntryPoints)
	e := exposure{class.str(), class, class.str() == "" || controllerName.MatchString(class.str()) || isPublic(class.str())}
	if scheme.exists() {
		e = exposure{scheme.str(), scheme, isPublic(scheme.str())}
	}
	for _, name := range o.top().get("metadata.annotations").keys() {
		if n := o.annotation(name); e.isPublic && controllerAnnotation.MatchString(name) && isPrivateSwitch(name, n.str()) {
			e = exposure{name: "private", at: n}
		}
	}
	for name := range strings.FieldsFuncSeq(points.str(), func(r rune) bool { return r == ',' || r == ' ' }) {
		if !e.isPublic || isPublic(name) || slices.Contains([]string{"web", "websecure", "http", "https"}, name) {
			out = append(out, e)
		} else {
			out = append(out, exposure{name: name, at: points})
		}
	}
	if out == nil {
		return []exposure{e}
	}
	return out
}

const traefikEntryPoints = "traefik.ingress.kubernetes.io/router.entrypoints"

// gatewayExposures returns the exposures of an HTTPRoute. One without a parent has only the default one.
func gatewayExposures(parents []node) (out []exposure) {
	for _, parent := range parents {
		name := parent.get("name").str()
		if section := parent.get("sectionName").str(); privateName.MatchString(section) && !privateName.MatchString(name) {
			name += "/" + section
		}
		out = append(out, exposure{name, parent, isPublic(name)})
	}
	if out == nil {
		return []exposure{{isPublic: true}}
	}
	return out
}

var (
	addressAnnotation  = regexp.MustCompile(`(?i)loadBalancerIPs?$|cilium[./].*ips$|address-pool$`)
	balancerAnnotation = regexp.MustCompile(`(?i)load-?balancer|address-pool$|^service\.(beta\.)?kubernetes\.io/`)
	// limitAnnotation matches the ways in which clouds limit the clients of a load balancer.
	limitAnnotation = regexp.MustCompile(`(?i)source-ranges|allowed-|(allow|white|deny|black)-?list|\bacl\b|firewall|security-groups?$`)
	privateSwitch   = regexp.MustCompile(`(?i)/.*(internal|private|disable-public)`)
)

const (
	sourceRangesAnnotation = "service.beta.kubernetes.io/load-balancer-source-ranges"
	awsAnnotation          = "service.beta.kubernetes.io/aws-load-balancer-"
)

// isPrivateSwitch reports whether an annotation turns on something whose name says private.
func isPrivateSwitch(name, value string) bool {
	return privateSwitch.MatchString(name) && value != "false"
}

// serviceExposure returns the exposure of a Service that publishes its ports.
func serviceExposure(o *object) exposure {
	e := exposure{"Service/" + o.name, o.top().get("spec.type"), true}
	class, controller := o.top().get("spec.loadBalancerClass"), o.annotation(awsAnnotation+"type")
	isInternalByDefault := !o.annotation(awsAnnotation + "scheme").exists() // for AWS's own controller
	if privateName.MatchString(class.str()) || isInternalByDefault && class.str() == "service.k8s.aws/nlb" {
		e.at, e.isPublic = class, false
	} else if isInternalByDefault && (controller.str() == "external" || controller.str() == "nlb-ip") {
		e.at, e.isPublic = controller, false
	}
	for _, name := range o.top().get("metadata.annotations").keys() {
		n := o.annotation(name)
		mayLimit := isPrivateSwitch(name, n.str()) || privateName.MatchString(n.str()) || limitAnnotation.MatchString(name)
		switch {
		case name == sourceRangesAnnotation || strings.Contains(name, "hostname"):
		case balancerAnnotation.MatchString(name) && mayLimit:
			e.at, e.isPublic = n, false
		case addressAnnotation.MatchString(name) && hasPrivateAddress(n.str()):
			e.at = n
			e.isPublic = false
		case addressAnnotation.MatchString(name):
			n.notice("%s", findPassive(passiveFields, "Service.spec.loadBalancerIP").reason)
		}
	}
	if pinned := o.top().get("spec.loadBalancerIP"); hasPrivateAddress(pinned.str()) {
		e.at = pinned
		e.isPublic = false
	} else if pinned.str() != "" {
		pinned.notice("%s", findPassive(passiveFields, "Service.spec.loadBalancerIP").reason)
	}
	return e
}

// sharedAddresses is the range of carrier-grade NAT, which Tailscale uses.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// hasPrivateAddress reports whether a list of addresses has one that is private, or sealed and so unknown.
func hasPrivateAddress(list string) bool {
	return len(manifest.Placeholders(list)) > 0 || slices.ContainsFunc(strings.Split(list, ","), func(text string) bool {
		addr, err := netip.ParseAddr(strings.TrimSpace(text))
		return err == nil && (addr.IsPrivate() || addr.IsLoopback() || sharedAddresses.Contains(addr))
	})
}

// clients is a set of addresses.
type clients struct {
	isAll    bool
	networks []netip.Prefix
}

func parseClients(texts []string) (out clients, invalid string) {
	for _, text := range texts {
		if prefix, ok := extension.ParseClients(text); ok {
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

// admit returns the clients that reach a host or a published port through any of its exposures.
func (c *converter) admit(exposures []exposure, what string) (out clients) {
	var unmapped []exposure
	for _, e := range exposures {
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

// guardedPort is a container port that is published, with its clients.
type guardedPort struct {
	manifest.PortRange
	clients
	at node
}

// publishFor publishes a port of a Service for the clients of its exposure, if there are any.
func (c *converter) publishFor(w *workload, p manifest.Port, e exposure) {
	o := e.at.obj
	allowed, ranges := c.admit([]exposure{e}, fmt.Sprintf("%d/%s", p.Published, p.Proto())), o.top().get("spec.loadBalancerSourceRanges")
	listed := ranges.strings()
	if len(listed) == 0 {
		ranges = o.annotation(sourceRangesAnnotation)
		listed = strings.Fields(strings.ReplaceAll(ranges.str(), ",", " "))
	}
	if own, invalid := parseClients(listed); invalid != "" {
		ranges.refuse("has %.80q; use a network such as 10.0.0.0/8", invalid)
	} else if len(listed) > 0 {
		allowed = allowed.intersect(own)
	}
	if allowed.isNobody() {
		return
	}
	w.publish(p)
	port := manifest.PortRange{First: p.Target, Last: p.Target, Protocol: p.Proto()}
	switch i := slices.IndexFunc(w.guarded, func(g guardedPort) bool { return g.PortRange == port }); {
	case i < 0:
		w.guarded = append(w.guarded, guardedPort{port, allowed, e.at})
	case !slices.Equal(slices.Sorted(slices.Values(w.guarded[i].texts())), slices.Sorted(slices.Values(allowed.texts()))):
		o.top().refuse("leads to port %s of %s for other clients than %s, but a limit applies to that port as a whole; "+
			"give both the same clients, or list one Service under skip: in gitops.yaml", port, w.obj, w.guarded[i].at.obj)
	}
}

// guardPorts narrows a service's network policy, so that only the listed addresses reach its guarded ports.
func (w *workload) guardPorts() {
	if w.guarded = slices.DeleteFunc(w.guarded, func(g guardedPort) bool { return g.isAll }); len(w.guarded) == 0 {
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
