package render

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/podpolicy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file resolves what the Kubernetes objects of one stack say about those of another.

// linkPods applies the NetworkPolicies of all stacks. While a deployed stack that may have pods or policies fails to
// render, those are unknown, so the other services also keep the rules that they have. So do the peers that are leaving.
func (l *Loader) linkPods(b *manifest.Bundle, rendered []*Rendering) {
	var all []*podpolicy.Stack
	for _, r := range rendered {
		if r.Stack != nil && r.Pods != nil {
			all = append(all, r.Pods)
		}
	}
	if len(all) == 0 {
		return
	}
	deployed := map[string]manifest.DeployedStack{}
	for _, d := range l.deployed() {
		deployed[d.Name] = d
	}
	isUnknown := slices.ContainsFunc(rendered, func(r *Rendering) bool {
		d := deployed[r.Found.Name]
		return r.Stack == nil && (len(d.Workloads) > 0 || d.IsEmpty)
	})
	stacks := map[string]*manifest.Stack{}
	for i := range b.Stacks {
		stacks[b.Stacks[i].Name] = &b.Stacks[i]
	}
	isLeaving := func(peer string) bool { // its pods serve until their successors do
		stack, service, _ := strings.Cut(peer, "/")
		isInGit := stacks[stack] != nil && stacks[stack].Service(service) != nil
		return !isInGit && slices.Contains(deployed[stack].StableServices, service)
	}
	b.Pods = map[string]manifest.Pod{}
	for _, own := range all {
		for i := 0; stacks[own.Name] != nil && i < len(own.Pods); i++ {
			pod := &own.Pods[i]
			s := stacks[own.Name].Service(pod.Service)
			described := podpolicy.Describe(pod, all)
			described.IsPartial = isUnknown
			b.Pods[own.Name+"/"+pod.Service] = described
			if pod.IsExempt {
				continue
			}
			s.Allow = podpolicy.Across(s.Allow, own, pod, all)
			if was := deployed[own.Name].Workloads[s.Name].Allow; isUnknown {
				s.Allow = podpolicy.Keep(s.Allow, was)
			} else {
				s.Allow = podpolicy.KeepPeers(s.Allow, was, func(r manifest.AllowRule) bool { return isLeaving(r.Selector(own.Name)) })
			}
		}
	}
}

// checkClaimsOfOtherStacks warns about an external volume that has the name of a claim of another stack's StatefulSet.
func checkClaimsOfOtherStacks(b *manifest.Bundle) (problems []manifest.Problem) {
	owners := map[string]string{} // by NAMESPACE_TEMPLATE-SET
	for i := range b.Stacks {
		for k := range b.Stacks[i].Services {
			if s := &b.Stacks[i].Services[k]; s.Kind == "StatefulSet" {
				w, _ := s.Workload()
				for _, template := range w.Claims {
					owners[w.Namespace+"_"+template+"-"+strings.TrimSuffix(s.Name, "-"+w.Namespace)] = b.Stacks[i].Name
				}
			}
		}
	}
	for i := 0; i < len(b.Stacks) && len(owners) > 0; i++ {
		s := &b.Stacks[i]
		for _, v := range s.Volumes {
			at := max(0, strings.LastIndex(v.Name, "-"))
			_, err := strconv.Atoi(v.Name[at+1:])
			if owner := owners[v.Name[:at]]; v.External && err == nil && owner != "" && owner != s.Name {
				problems = append(problems, problemAt(manifest.Warn, manifest.RuleDataUnseen, s.Name, s.Origin("volumes."+v.Key),
					"claim %s does not show the data of the StatefulSet in stack %s, because each stack keeps its own; "+
						"move this workload to that stack", v.Key, owner))
			}
		}
	}
	return problems
}
