// Package podpolicy resolves the NetworkPolicies of Kubernetes stacks to the allow lists of services. A policy selects
// pods by namespace and labels, so its targets and peers may be in any stack of the source.
package podpolicy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Stack has the pods and policies of one stack.
type Stack struct {
	Name     string
	Pods     []Pod
	Policies []Policy
}

// Pod describes the pods of one service.
type Pod struct {
	Service   string
	Namespace string
	Labels    map[string]string
	Ports     []manifest.FrontendPort // of its containers
	IsExempt  bool                    // no policy applies to it
}

// Policy is one direction of a NetworkPolicy.
type Policy struct {
	IsEgress bool
	Selects  func(*Pod) bool
	Rules    []Rule
}

// Rule admits its peers to its ports, or to all if it has none.
type Rule struct {
	Peers []Peer
	Ports []manifest.PodPort
}

// Peer is a network, or a selection of pods.
type Peer struct {
	CIDR     string
	Selector *manifest.PodSelector
	// Stack is admitted as a whole if the source has no such pod. It is the name of a namespace, which may stand for a
	// stack of another format or source.
	Stack string
}

// allow returns the rule with the ports that it has for some destinations, or nothing if they have none of them.
func (r Rule) allow(out manifest.AllowRule, destinations []Pod) []manifest.AllowRule {
	var ports [][]manifest.FrontendPort
	for _, pod := range destinations {
		ports = append(ports, pod.Ports)
	}
	return out.WithPorts(r.Ports, ports...)
}

// Describe returns a pod with the selectors of all policies that apply to it.
func Describe(pod *Pod, all []*Stack) manifest.Pod {
	out := manifest.Pod{Namespace: pod.Namespace, Labels: pod.Labels, Ports: pod.Ports}
	for _, from := range all {
		for _, p := range from.Policies {
			if !pod.IsExempt && p.Selects(pod) {
				out.Peers = append(out.Peers, p.podPeers()...)
			}
		}
	}
	return out
}

func (p Policy) podPeers() (out []manifest.PodPeer) {
	for _, r := range p.Rules {
		for _, peer := range r.Peers {
			if peer.Selector != nil {
				out = append(out, manifest.PodPeer{IsEgress: p.IsEgress, Selector: *peer.Selector, Ports: r.Ports})
			}
		}
	}
	return out
}

// Within returns the rules for a pod that admit networks, and the pods of its own stack.
func (p Policy) Within(target *Pod, pods []Pod) []manifest.AllowRule {
	return p.rules(target, pods, "")
}

// rules admits the pods of one stack. prefix is empty for the target's own, which also admits the networks.
func (p Policy) rules(target *Pod, pods []Pod, prefix string) (out []manifest.AllowRule) {
	destinations := []Pod{*target}
	if p.IsEgress {
		destinations = pods
	}
	for _, r := range p.Rules {
		for _, peer := range r.Peers {
			if peer.CIDR != "" && prefix == "" {
				out = append(out, r.allow(manifest.AllowRule{CIDR: peer.CIDR}, destinations)...)
			}
			isMatched := false
			for i := range pods {
				if peer.Selector != nil && peer.Selector.Matches(pods[i].Namespace, pods[i].Labels) {
					isMatched = true
					out = append(out, r.allow(manifest.AllowRule{Service: prefix + pods[i].Service}, destinations)...)
				}
			}
			if !isMatched && peer.Stack != "" && prefix == "" {
				out = append(out, r.allow(manifest.AllowRule{Service: peer.Stack + "/*"}, destinations)...)
			}
		}
	}
	return out
}

// isResolved reports whether a rule admits a whole stack in place of a namespace that has pods.
func isResolved(rule manifest.AllowRule, all []*Stack) bool {
	namespace, isWhole := strings.CutSuffix(rule.Service, "/*")
	return isWhole && slices.ContainsFunc(all, func(s *Stack) bool {
		return slices.ContainsFunc(s.Pods, func(pod Pod) bool { return pod.Namespace == namespace })
	})
}

// Across adds to a pod's policy, which has the rules of [Policy.Within] for the policies of its own stack, everything
// that involves another stack. It does not modify allow.
func Across(allow *manifest.Allow, own *Stack, target *Pod, all []*Stack) *manifest.Allow {
	for _, from := range all {
		for _, p := range from.Policies {
			if target.IsExempt || !p.Selects(target) {
				continue
			}
			var rules []manifest.AllowRule
			for _, peers := range all {
				if peers != own {
					rules = append(rules, p.rules(target, peers.Pods, peers.Name+"/")...)
				} else if from != own {
					rules = append(rules, p.Within(target, own.Pods)...)
				}
			}
			allow = extend(allow, p.IsEgress, rules)
			list := allow.Ingress
			if p.IsEgress {
				list = allow.Egress
			}
			list.Rules = slices.DeleteFunc(slices.Clone(list.Rules), func(r manifest.AllowRule) bool {
				return isResolved(r, all)
			})
		}
	}
	return allow
}

// extend returns a policy that restricts a direction, and has some more rules for it.
func extend(allow *manifest.Allow, isEgress bool, rules []manifest.AllowRule) *manifest.Allow {
	out := *cmp.Or(allow, &manifest.Allow{})
	list := &out.Ingress
	if isEgress {
		list = &out.Egress
	}
	*list = &manifest.AllowList{Rules: slices.Clone(cmp.Or(*list, &manifest.AllowList{}).Rules)}
	for _, rule := range rules {
		if !slices.ContainsFunc((*list).Rules, func(o manifest.AllowRule) bool { return o.String() == rule.String() }) {
			(*list).Rules = append((*list).Rules, rule)
		}
	}
	return &out
}

// Keep adds a deployed policy to the next one, for as long as some pods or policies of the source are unknown.
func Keep(next, deployed *manifest.Allow) *manifest.Allow {
	if deployed != nil && deployed.Ingress != nil {
		next = extend(next, false, deployed.Ingress.Rules)
	}
	if deployed != nil && deployed.Egress != nil {
		next = extend(next, true, deployed.Egress.Rules)
	}
	return next
}

// KeepPeers adds some rules of a deployed policy to the directions that the next one still restricts.
func KeepPeers(next, deployed *manifest.Allow, keeps func(manifest.AllowRule) bool) *manifest.Allow {
	if next == nil || deployed == nil {
		return next
	}
	kept := func(list *manifest.AllowList) []manifest.AllowRule {
		return slices.DeleteFunc(slices.Clone(list.Rules), func(r manifest.AllowRule) bool { return !keeps(r) })
	}
	if next.Ingress != nil && deployed.Ingress != nil {
		next = extend(next, false, kept(deployed.Ingress))
	}
	if next.Egress != nil && deployed.Egress != nil {
		next = extend(next, true, kept(deployed.Egress))
	}
	return next
}
