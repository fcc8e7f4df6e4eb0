package manifest

import (
	"slices"
)

// Pod is what NetworkPolicies know and say about the pods of a service. It is no part of the spec, whose [Allow] names
// the peers that the selectors matched when it was rendered.
type Pod struct {
	Namespace string            `json:"namespace"`
	Labels    map[string]string `json:"labels,omitempty"`
	Ports     []FrontendPort    `json:"ports,omitempty"` // of its containers
	Peers     []PodPeer         `json:"peers,omitempty"`
	// IsPartial is set if a stack that may have further policies does not render.
	IsPartial bool `json:"-"`
}

// PodPeer admits the pods that it selects to some ports, or to all if it has none.
type PodPeer struct {
	IsEgress bool        `json:"egress,omitzero"`
	Selector PodSelector `json:"selector"`
	Ports    []PodPort   `json:"ports,omitempty"`
}

// PodPort is a range, or the port with a name in the destination pod.
type PodPort struct {
	PortRange
	Name string `json:"name,omitempty"`
}

// WithPorts returns the rule for some ports, whose names are those of the destinations. It returns no rule if they have
// none of the ports.
func (r AllowRule) WithPorts(ports []PodPort, destinations ...[]FrontendPort) []AllowRule {
	add := func(p PortRange) {
		if !slices.Contains(r.Ports, p) {
			r.Ports = append(r.Ports, p)
		}
	}
	for _, port := range ports {
		if port.Name == "" {
			add(port.PortRange)
			continue
		}
		for _, own := range destinations {
			isNamed := func(p FrontendPort) bool { return p.Name == port.Name && p.Protocol == port.Protocol }
			if at := slices.IndexFunc(own, isNamed); at >= 0 {
				add(PortRange{First: own[at].Target, Last: own[at].Target, Protocol: port.Protocol})
			}
		}
	}
	if len(ports) > 0 && len(r.Ports) == 0 {
		return nil
	}
	return []AllowRule{r}
}

// NamespaceLabel is the only label of a namespace. It has its name.
const NamespaceLabel = "kubernetes.io/metadata.name"

// PodSelector selects pods by their labels and their namespace.
type PodSelector struct {
	Namespaces LabelSelector `json:"namespaces,omitempty"`
	Pods       LabelSelector `json:"pods,omitempty"`
}

// Matches reports whether a pod is selected.
func (s PodSelector) Matches(namespace string, labels map[string]string) bool {
	return s.Pods.Matches(labels) && s.Namespaces.Matches(map[string]string{NamespaceLabel: namespace})
}

// LabelSelector is a Kubernetes label selector. An empty one matches everything.
type LabelSelector []LabelRequirement

// LabelRequirement is one condition of a [LabelSelector].
type LabelRequirement struct {
	Key      string   `json:"key"`
	Operator string   `json:"operator"` // In, NotIn, Exists or DoesNotExist
	Values   []string `json:"values,omitempty"`
}

// Matches reports whether the labels meet all requirements.
func (s LabelSelector) Matches(labels map[string]string) bool {
	for _, r := range s {
		value, has := labels[r.Key]
		if r.Operator == "In" || r.Operator == "NotIn" {
			has = has && slices.Contains(r.Values, value)
		}
		if has != (r.Operator == "In" || r.Operator == "Exists") {
			return false
		}
	}
	return true
}
