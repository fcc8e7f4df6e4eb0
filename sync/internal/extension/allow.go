package extension

import (
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of a network policy.
const (
	maxAllowRules = 100 // in each direction
	maxAllowPorts = 32  // in each rule
)

const allowKey = Key + ".allow"

var serviceSelector = regexp.MustCompile(`^([a-z0-9][a-z0-9_-]{0,62}/)?(\*|[A-Za-z0-9][\w.-]{0,62})$`)

// allow is the network policy of a service.
type allow struct {
	Ingress []*allowEntry `yaml:"ingress" doc:"Allowed incoming connections. [] denies all. Default: all are allowed."`
	Egress  []*allowEntry `yaml:"egress" doc:"Allowed outgoing connections. [] denies all. Default: all are allowed."`
}

type allowEntry struct {
	Service string            `yaml:"service" doc:"Peer service: NAME or STACK/NAME. A NAME of * selects the whole stack."`
	CIDR    string            `yaml:"cidr" doc:"Peer IPv4 address or network. Excludes service."`
	Ports   []yamlfile.Scalar `yaml:"ports" doc:"Destination ports, such as 5432, 53/udp or 8000-8100. Default: all."`
}

// applyAllow reads the network policy of a service whose networks are known.
func (c *Converter) applyAllow(s *manifest.Service, x *allow) {
	if x == nil {
		return
	}
	if pos, ok := c.Locate("services", s.Name, Key, "allow"); ok {
		c.Out.Origins[s.Name+".allow"] = pos
	}
	s.Allow = &manifest.Allow{
		Ingress: c.allowList(s.Name, "ingress", x.Ingress),
		Egress:  c.allowList(s.Name, "egress", x.Egress),
	}
	switch {
	case s.NetworkMode == "host":
		c.Refuse(s.Name, allowKey, "cannot be enforced on the host network; remove it or network_mode: host")
	case slices.ContainsFunc(s.Networks, c.IsMacvlan):
		c.Refuse(s.Name, allowKey, "cannot be enforced on a macvlan network; remove it or use a bridge network")
	case *s.Allow == manifest.Allow{}:
		c.Refuse(s.Name, allowKey, "restricts nothing; set ingress or egress to a list of rules, or to [] to deny all")
	}
}

func (c *Converter) allowList(service, direction string, entries []*allowEntry) *manifest.AllowList {
	key := allowKey + "." + direction
	if entries == nil {
		if c.IsWritten("services", service, Key, "allow", direction) {
			c.Refuse(service, key, "has no value; use [] to deny all, or remove the key to allow all")
			return &manifest.AllowList{}
		}
		return nil
	}
	out := &manifest.AllowList{}
	if len(entries) > maxAllowRules {
		c.Refuse(service, key, "has more than %d rules; combine them", maxAllowRules)
		return out
	}
	for i, entry := range entries {
		out.Rules = append(out.Rules, c.allowRule(service, key+"."+strconv.Itoa(i), entry))
	}
	return out
}

func (c *Converter) allowRule(service, key string, in *allowEntry) (out manifest.AllowRule) {
	// An unset variable must not widen a rule to every peer or port.
	isBlank := func(name string, length int) bool {
		return length == 0 && c.IsWritten(slices.Concat([]string{"services", service}, strings.Split(key+name, "."))...)
	}
	switch {
	case in == nil || len(in.Service)+len(in.CIDR)+len(in.Ports) == 0:
		c.Refuse(service, key, "the rule is empty; set service, cidr or ports")
		return out
	case isBlank(".service", len(in.Service)), isBlank(".cidr", len(in.CIDR)), isBlank(".ports", len(in.Ports)):
		c.Refuse(service, key, "a key has no value; set it, or remove it to match everything")
	case in.Service != "" && in.CIDR != "":
		c.Refuse(service, key, "service and cidr are mutually exclusive; use a rule for each")
	case len(in.Ports) > maxAllowPorts:
		c.Refuse(service, key, "has more than %d ports; use ranges or several rules", maxAllowPorts)
		return out
	case in.Service != "":
		out.Service = in.Service
		c.checkSelector(service, key, in.Service)
	case in.CIDR != "":
		out.CIDR = c.allowCIDR(service, key, in.CIDR)
	}
	for _, text := range in.Ports {
		ports, err := manifest.ParsePortRange(string(text))
		if err != nil {
			c.Refuse(service, key, "%v", err)
		}
		out.Ports = append(out.Ports, ports)
	}
	return out
}

func (c *Converter) checkSelector(service, key, selector string) {
	name := strings.TrimPrefix(selector, c.Out.Name+"/")
	peer, known := c.LookupService(name)
	switch {
	case !serviceSelector.MatchString(selector):
		c.Refuse(service, key, "invalid service %.80q; use NAME, STACK/NAME or STACK/*", selector)
	case strings.ContainsAny(name, "/*") || peer.IsDisabled:
	case !known:
		c.Refuse(service, key, "unknown service %q; for one in another stack, use STACK/NAME", name)
	case peer.SharedNetwork != "":
		c.Refuse(service, key, "%s uses the network of %s; name that service instead", name, peer.SharedNetwork)
	}
}

func (c *Converter) allowCIDR(service, key, text string) string {
	prefix, err := netip.ParsePrefix(text)
	if err != nil {
		prefix, err = netip.ParsePrefix(text + "/32")
	}
	if err != nil || !prefix.Addr().Is4() {
		c.Refuse(service, key, "invalid cidr %.80q; use an IPv4 address or a network such as 192.0.2.0/24", text)
	} else if prefix != prefix.Masked() {
		c.Refuse(service, key, "cidr %s has host bits set; did you mean %s?", prefix, prefix.Masked())
	}
	return prefix.String()
}

// IsMacvlan reports whether an attachment is to a macvlan network of the stack.
func (c *Converter) IsMacvlan(a manifest.Attachment) bool {
	return slices.ContainsFunc(c.Out.Networks, func(n manifest.Network) bool {
		return n.Name == a.Network && n.Macvlan != nil
	})
}
