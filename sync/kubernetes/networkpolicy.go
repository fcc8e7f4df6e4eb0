package kubernetes

import (
	"net/netip"
	"slices"
	"strconv"
)

// readNetworkPolicy adds the rules of a policy to the workloads that it selects. A peer that cannot be expressed is left
// out, so no connection is allowed that Kubernetes would deny.
func (c *converter) readNetworkPolicy(o *object) {
	spec := o.top().get("spec")
	types := spec.get("policyTypes").strings()
	if len(types) == 0 {
		types = []string{"Ingress"}
		if len(spec.get("egress").items()) > 0 {
			types = append(types, "Egress")
		}
	}
	targets := c.selected(o.namespace, spec.get("podSelector").selector())
	for _, d := range []struct{ kind, key, peers string }{{"Ingress", "ingress", "from"}, {"Egress", "egress", "to"}} {
		if !slices.Contains(types, d.kind) || len(targets) == 0 {
			spec.get(d.key).whole()
			continue
		}
		for _, w := range targets {
			allow, _ := w.keys["allow"].(map[string]any)
			if allow == nil {
				allow = map[string]any{}
			}
			rules, _ := allow[d.key].([]any)
			for _, rule := range spec.get(d.key).items() {
				rules = append(rules, c.readPolicyRule(w, rule, d.peers)...)
			}
			allow[d.key] = append([]any{}, rules...)
			if w.NetworkMode == "" { // as in Kubernetes
				w.set("allow", allow, spec)
			}
		}
	}
}

func (c *converter) readPolicyRule(w *workload, rule node, peersKey string) (out []any) {
	var ports []any
	items := rule.get("ports").items()
	for _, n := range items {
		protocol, name := n.get("protocol").protocol(), n.get("port").str()
		owners := c.workloads // a name belongs to the destination
		if peersKey == "from" {
			owners = []*workload{w}
		}
		for _, owner := range owners {
			text := strconv.Itoa(int(owner.findPort(name, protocol)))
			if last := n.get("endPort"); name == "" {
				text = "1-65535"
			} else if last.exists() {
				text += "-" + last.str()
			}
			if text != "0" && !slices.Contains(ports, any(text+"/"+protocol)) {
				ports = append(ports, text+"/"+protocol)
			}
		}
	}
	add := func(key, value string) {
		entry := map[string]any{key: value}
		if ports != nil {
			entry["ports"] = ports
		}
		if len(items) == 0 || ports != nil {
			out = append(out, entry)
		}
	}
	peers := rule.get(peersKey).items()
	if len(peers) == 0 {
		add("cidr", "0.0.0.0/0")
	}
	for _, peer := range peers {
		if block := peer.get("ipBlock"); block.exists() {
			for _, prefix := range readBlock(block) {
				add("cidr", prefix.String())
			}
			continue
		}
		for _, service := range c.readPeer(peer) {
			add("service", service)
		}
	}
	return out
}

// readPeer returns the services that a peer selects. Of other stacks, only whole namespaces can be selected.
func (c *converter) readPeer(peer node) (out []string) {
	const nameLabel = "kubernetes.io/metadata.name"
	pods, namespaces := peer.get("podSelector").selector(), peer.get("namespaceSelector")
	inNamespace := namespaces.selector()
	for _, w := range c.workloads {
		isInNamespace := w.obj.namespace == peer.obj.namespace
		if namespaces.exists() {
			isInNamespace = inNamespace.matches(map[string]string{nameLabel: w.obj.namespace})
		}
		if isInNamespace && pods.matches(w.labels) {
			out = append(out, w.Name)
		}
	}
	other := namespaces.get("matchLabels").key(nameLabel).str()
	switch isWhole := len(pods) == 0; {
	case len(out) == 0 && isWhole && other != "" && other != "kube-system":
		return []string{other + "/*"}
	case other == "kube-system" || pods.matches(map[string]string{"k8s-app": "kube-dns"}) && !isWhole: // DNS is always allowed
	case len(out) == 0 || namespaces.exists() && other == "":
		peer.notice("allows only pods of this stack; to allow others, set allow under services: in gitops.yaml")
	}
	return out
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
