package kubernetes

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/sync/internal/podpolicy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// readNetworkPolicy adds the rules of a policy to the stack's workloads that it selects, and keeps the policy for the
// pods of other stacks. A peer that cannot be expressed is left out, so no connection is allowed that Kubernetes would deny.
func (c *converter) readNetworkPolicy(o *object) {
	spec := o.top().get("spec")
	types := spec.get("policyTypes").strings()
	if len(types) == 0 {
		types = []string{"Ingress"}
		if len(spec.get("egress").items()) > 0 {
			types = append(types, "Egress")
		}
	}
	namespace, targets := o.namespace, spec.get("podSelector").selector()
	for _, d := range []struct{ kind, key, peers string }{{"Ingress", "ingress", "from"}, {"Egress", "egress", "to"}} {
		if !slices.Contains(types, d.kind) {
			spec.get(d.key).whole()
			continue
		}
		policy := podpolicy.Policy{IsEgress: d.kind == "Egress"}
		policy.Selects = func(p *podpolicy.Pod) bool { return p.Namespace == namespace && targets.matches(p.Labels) }
		for _, rule := range spec.get(d.key).items() {
			policy.Rules = append(policy.Rules, readPolicyRule(rule, d.peers))
		}
		c.policies = append(c.policies, policy)
		pods := c.describePods().Pods
		for i, w := range c.workloads {
			if !policy.Selects(&pods[i]) || w.NetworkMode != "" { // as in Kubernetes
				continue
			}
			allow, _ := w.keys["allow"].(map[string]any)
			if allow == nil {
				allow = map[string]any{}
			}
			rules, _ := allow[d.key].([]any)
			for _, rule := range policy.Within(&pods[i], pods) {
				rules = append(rules, allowEntry(rule))
			}
			allow[d.key] = append([]any{}, rules...)
			w.set("allow", allow, spec)
		}
	}
}

// allowEntry returns a rule as x-gitops has it.
func allowEntry(rule manifest.AllowRule) map[string]any {
	entry := map[string]any{"cidr": rule.CIDR}
	if rule.Service != "" {
		entry = map[string]any{"service": rule.Service}
	}
	var ports []any
	for _, p := range rule.Ports {
		ports = append(ports, p.String())
	}
	if ports != nil {
		entry["ports"] = ports
	}
	return entry
}

// describePods returns what the policies of all stacks need to know of this one.
func (c *converter) describePods() *podpolicy.Stack {
	out := &podpolicy.Stack{Name: c.out.Name, Policies: c.policies}
	for _, w := range c.workloads {
		_, hasOwnRules := c.entry.Services[w.Name]["allow"]
		out.Pods = append(out.Pods, podpolicy.Pod{
			Service: w.Name, Namespace: w.obj.namespace, Labels: w.labels, Ports: w.ports,
			IsExempt: hasOwnRules || w.NetworkMode != "",
		})
	}
	return out
}

func readPolicyRule(n node, peersKey string) (rule podpolicy.Rule) {
	for _, item := range n.get("ports").items() {
		port := manifest.PodPort{PortRange: manifest.PortRange{First: 1, Last: 1<<16 - 1, Protocol: item.get("protocol").protocol()}}
		text, last := item.get("port").str(), item.get("endPort").port()
		if _, err := strconv.Atoi(text); err == nil {
			port.First = item.get("port").port()
			port.Last = cmp.Or(last, port.First)
		} else {
			port.Name = text
		}
		if port.Last < port.First {
			item.get("endPort").refuse("is less than port")
		}
		rule.Ports = append(rule.Ports, port)
	}
	peers := n.get(peersKey).items()
	if len(peers) == 0 {
		rule.Peers = []podpolicy.Peer{{CIDR: "0.0.0.0/0"}}
	}
	for _, peer := range peers {
		if !peer.get("ipBlock").exists() {
			rule.Peers = append(rule.Peers, readPeer(peer))
			continue
		}
		for _, prefix := range readBlock(peer.get("ipBlock")) {
			rule.Peers = append(rule.Peers, podpolicy.Peer{CIDR: prefix.String()})
		}
	}
	return rule
}

// readPeer converts a peer that selects pods. A namespace has only the label with its name.
func readPeer(n node) (peer podpolicy.Peer) {
	const nameLabel = manifest.NamespaceLabel
	pods, namespaces := n.get("podSelector").selector(), n.get("namespaceSelector")
	inNamespace := namespaces.selector()
	if !namespaces.exists() {
		inNamespace = equalLabels(map[string]string{nameLabel: n.obj.namespace})
	}
	peer.Selector = &manifest.PodSelector{Namespaces: manifest.LabelSelector(inNamespace), Pods: manifest.LabelSelector(pods)}
	if name := namespaces.get("matchLabels").key(nameLabel).str(); len(pods) == 0 && name != "kube-system" {
		peer.Stack = name
	}
	labels := namespaces.get("matchLabels").keys()
	for _, e := range namespaces.get("matchExpressions").items() {
		labels = append(labels, e.get("key").str())
	}
	isDNS := len(pods) > 0 && pods.matches(map[string]string{"k8s-app": "kube-dns"}) // which is always allowed
	if at := slices.IndexFunc(labels, func(l string) bool { return l != nameLabel }); at >= 0 && !isDNS {
		namespaces.add(manifest.Warn, RuleIgnored, "uses the label %s, but namespaces have only %s here; select by that one",
			labels[at], nameLabel)
	}
	return peer
}

// readBlock returns the IPv4 networks of an ipBlock, without its exceptions.
func readBlock(block node) []netip.Prefix {
	parse := func(n node) netip.Prefix {
		prefix, err := netip.ParsePrefix(n.str())
		if err != nil {
			n.refuse("is %q; use a network such as 10.0.0.0/8", n.str())
		}
		return prefix.Masked()
	}
	out := []netip.Prefix{parse(block.get("cidr"))}
	for _, n := range block.get("except").whole().items() {
		var rest []netip.Prefix
		for _, prefix := range out {
			rest = append(rest, subtract(prefix, parse(n))...)
		}
		out = rest
	}
	return slices.DeleteFunc(out, func(p netip.Prefix) bool { return !p.Addr().Is4() })
}

func subtract(from, hole netip.Prefix) []netip.Prefix {
	switch {
	case !from.Overlaps(hole) || !from.Addr().Is4():
		return []netip.Prefix{from}
	case hole.Bits() <= from.Bits():
		return nil
	}
	upper := from.Addr().As4()
	upper[from.Bits()/8] |= 0x80 >> (from.Bits() % 8)
	return slices.Concat(subtract(netip.PrefixFrom(from.Addr(), from.Bits()+1), hole),
		subtract(netip.PrefixFrom(netip.AddrFrom4(upper), from.Bits()+1), hole))
}
