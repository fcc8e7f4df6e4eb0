package manifest

import (
	"slices"
	"strings"
)

// DeployedStack is what rendering must know to keep the identity of a running stack.
type DeployedStack struct {
	Name string `json:"name"`
	Dir  string `json:"dir"`
	// Node and Project are those of the applied [Stack].
	Node    string `json:"node,omitempty"`
	Project string `json:"project,omitempty"`
	// Ignores lists the [ProjectSettings] that the stack was deployed without.
	Ignores []string `json:"ignores,omitempty"`
	// Workloads describes the services that were made from Kubernetes objects, by name.
	Workloads map[string]DeployedWorkload `json:"workloads,omitempty"`
	// IsEmpty is set if its applied release has no services, as with a stack of only NetworkPolicies.
	IsEmpty bool `json:"empty,omitzero"`
	// ExternalVolumes lists the real names of its external volumes.
	ExternalVolumes []string `json:"externalVolumes,omitempty"`
	// Open lists the hosts and published ports, such as 1883/tcp, that an earlier version opened to all clients.
	Open []string `json:"open,omitempty"`
	// StableServices and StableReleases name the workloads and the Helm releases of its last successful deployment.
	StableServices []string `json:"stableServices,omitempty"`
	StableReleases []string `json:"stableReleases,omitempty"`
	// Built lists the images that it builds because they could not be pulled.
	Built []string `json:"built,omitempty"`
	// Installs holds [Chart.Install] of the applied Helm releases that have one.
	Installs map[string]string `json:"installs,omitempty"`
	// Claims is [Stack.Claims] of the applied release.
	Claims map[string]Claim `json:"claims,omitempty"`
	// DataPaths lists the sources of the data mounts of the applied release.
	DataPaths []string `json:"dataPaths,omitempty"`
	// Ciphertext identifies the SOPS files that its mounted directories have in encrypted form: by the names of its
	// [InputSOPSKey] and [InputPlaintext], or by the digest of their directory.
	Ciphertext []string `json:"ciphertext,omitempty"`
	// Volumes has the named volumes of an applied release that recorded no claims, and whether each is the stack's own.
	Volumes map[string]bool `json:"volumes,omitempty"`
}

// Rules of the problems that say what stays as an earlier version deployed it.
const (
	RuleKept    = "upgrade-kept"
	RuleExposed = "route-exposed"
)

// RuleClosed is the rule of a route or port that serves nobody until gitops.yaml lists its clients.
const RuleClosed = "route-closed"

// DeployedWorkload is what a service's spec says about the Kubernetes object that it was made from.
type DeployedWorkload struct {
	Namespace string   `json:"namespace,omitempty"` // empty if its pods do not use the cluster's DNS
	Claims    []string `json:"claims,omitempty"`    // its volumeClaimTemplates that are local volumes
	// HostPaths has its mounts of host paths, as TARGET:SOURCE, if its release recorded no claims.
	HostPaths []string `json:"hostPaths,omitempty"`
	// Main is the name of its main container in the pod.
	Main string `json:"main,omitempty"`
	// Borrowed lists the claim templates of other StatefulSets that it mounts a volume of, as SERVICE/TEMPLATE.
	Borrowed []string `json:"borrowed,omitempty"`
	Allow    *Allow   `json:"allow,omitempty"`
}

// Workload describes a service, and reports whether it was evidently made from a Kubernetes object.
func (s *Service) Workload() (w DeployedWorkload, ok bool) {
	if s.DNS.Domain != "" && len(s.DNS.Search) > 0 {
		w.Namespace, _, _ = strings.Cut(s.DNS.Search[0], ".")
	}
	w.Allow = s.Allow
	for _, c := range s.Containers {
		for _, m := range c.Mounts {
			if m.Kind == MountBind && !s.IsPod() {
				w.HostPaths = append(w.HostPaths, m.Target+":"+m.Source)
			}
			if m.Slot > 0 && !slices.Contains(w.Borrowed, m.Source) {
				w.Borrowed = append(w.Borrowed, m.Source)
			}
			claim, isOwn := strings.CutPrefix(m.Source, s.Name+"/")
			if m.Kind == MountAnonymous && isOwn && !slices.Contains(w.Claims, claim) {
				w.Claims = append(w.Claims, claim)
			}
		}
	}
	return w, len(s.Containers) > 0 && s.Main().ScratchVolumes
}
