package admission

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the selectors of deployed NetworkPolicies resolved against the pods that exist. A spec names its peers,
// but it stays as it is while its stack is held, waits for a hook or was rolled back.

// pods holds the labels and selectors of stored specs by STACK/HASH, for the sources that need them. They are
// kept out of the specs so that they never cause a deployment.
const pods state.Records[manifest.Pod] = "pod"

func init() { state.Declare(pods) }

// PodNamespace returns the namespace of a pod. Its spec shows that only if it uses the cluster's DNS. Until the leader
// has recorded any other pod, the result is the default, which is the name of the stack.
func PodNamespace(v *state.View, task *state.Task, spec *manifest.Service) string {
	workload, _ := spec.Workload()
	if workload.Namespace != "" {
		return workload.Namespace
	}
	recorded, _ := pods.Get(v, task.Stack+"/"+task.Spec)
	if recorded.Value.Namespace == "" { // a refresh or a new secret derives a spec that no revision has
		for record, e := range pods.Below(v, task.Stack+"/") {
			other := v.FindSpec(strings.TrimPrefix(record, task.Stack+"/"))
			if other != nil && other.Name == spec.Name && e.Version > recorded.Version {
				recorded = e
			}
		}
	}
	return cmp.Or(recorded.Value.Namespace, strings.ReplaceAll(task.Stack, "_", "-"))
}

// podChanges records the pods of an accepted revision.
func podChanges(v *state.View, b *manifest.Bundle) (items []state.Item) {
	if !needsPods(v, b) {
		return nil
	}
	for _, key := range state.Keys(b.Pods) {
		name, service, _ := strings.Cut(key, "/")
		e, _ := v.Stacks.Get(name)
		stack := &e.Value
		release, _ := v.Releases.Get(stack.Wanted.Release)
		hash := release.Value.Services[service]
		if stack.Source != b.Source || hash == "" {
			continue
		}
		record := name + "/" + hash
		_, isRecorded := pods.Get(v, record)
		followsGit := stack.Wanted.Decision == state.DecisionAccepted && stack.Suspended == nil && stack.Pinned == nil &&
			!release.Value.Stack.Suspended
		if isRecorded && !followsGit {
			continue
		}
		pod := b.Pods[key]
		if svc, _ := v.Services.Get(key); pod.IsPartial {
			deployed, _ := pods.Get(v, name+"/"+svc.Value.Target)
			pod.Peers = appendMissing(pod.Peers, deployed.Value.Peers...)
		}
		if !pods.Has(v, record, pod) && len(manifest.Canonical(pod)) <= maxMetadataRecord {
			items = append(items, state.Item{pods.Set(record, pod)})
		}
	}
	return items
}

// needsPods reports whether a source has selectors or a pod whose spec lacks its namespace, or has had either.
func needsPods(v *state.View, b *manifest.Bundle) bool {
	lacksNamespace := func(s manifest.Service) bool { return s.IsPod() && s.DNS.Domain == "" }
	for i := range b.Stacks {
		if slices.ContainsFunc(b.Stacks[i].Services, lacksNamespace) {
			return true
		}
	}
	for _, pod := range b.Pods {
		if len(pod.Peers) > 0 {
			return true
		}
	}
	for _, found := range b.Found {
		for range pods.Below(v, found.Name+"/") {
			return true
		}
	}
	return false
}

// appendMissing does not modify list.
func appendMissing[T any](list []T, more ...T) []T {
	list = slices.Clip(list)
	for _, item := range more {
		if !slices.ContainsFunc(list, func(other T) bool { return reflect.DeepEqual(item, other) }) {
			list = append(list, item)
		}
	}
	return list
}

// RunPodRules is the controller that keeps [endpoints.PodRules] current.
func (rv *Reviewer) RunPodRules(ctx context.Context, leader control.Leader) error {
	return periodic.Follow(ctx, leader, func(v *state.View, seen uint64) error {
		if control.TablesChanged(v, seen, "stacks", "services", "tasks", "specs") || pods.Changed(v, seen) {
			return control.ProposeAll(ctx, leader, "leader", podRuleChanges(v, rv.renderedAllow))
		}
		return nil
	})
}

// renderedAllow returns the policy of a service in the newest revision, if this node has rendered it.
func (rv *Reviewer) renderedAllow(pod *livePod) *manifest.Allow {
	if h := rv.latestOf(pod.source).stack(pod.stack); h != nil && h.spec.Service(pod.spec.Name) != nil {
		return cmp.Or(h.spec.Service(pod.spec.Name).Allow, &manifest.Allow{})
	}
	return nil
}

// livePod is a version of a service that has tasks, or is about to get some.
type livePod struct {
	manifest.Pod
	record, source, stack string
	spec                  *manifest.Service
}

func (p *livePod) key() string { return state.ServiceKey(p.stack, p.spec.Name) }

func isLive(v *state.View, stack *state.Stack, service, hash string) bool {
	key := state.ServiceKey(stack.Name, service)
	for _, t := range v.TasksOf(key) {
		if t.Value.Spec == hash && t.Value.Ended.IsZero() {
			return true
		}
	}
	svc, _ := v.Services.Get(key)
	applied := v.AppliedRelease(stack)
	isNext := applied != nil && applied.Services[service] == hash && svc.Value.Bad != hash
	return isNext || svc.Value.Target == hash
}

// podRuleChanges resolves the selectors of all live pods, and deletes the records that are no longer needed.
func podRuleChanges(v *state.View, inGit func(*livePod) *manifest.Allow) (items []state.Item) {
	var live []*livePod
	for record, e := range pods.All(v) {
		name, hash, _ := strings.Cut(record, "/")
		switch stack, spec := v.Stacks.Ref(name), v.FindSpec(hash); {
		case stack == nil || spec == nil:
			items = append(items, state.Item{pods.Delete(record, e.Version)})
		case isLive(v, &stack.Value, spec.Name, hash):
			live = append(live, &livePod{e.Value, record, stack.Value.Source, name, spec})
		}
	}
	isNeeded := map[string]bool{}
	for _, pod := range live {
		if pod.spec.Allow == nil || len(pod.Peers) == 0 {
			continue
		}
		enforced := pod.spec.Allow
		if stored, exists := endpoints.PodRules.Get(v, pod.record); exists {
			enforced = &stored.Value
		}
		newest := cmp.Or(inGit(pod), enforced)
		allow := manifest.Allow{
			Ingress: pod.resolve(false, pod.spec.Allow.Ingress, newest.Ingress, live),
			Egress:  pod.resolve(true, pod.spec.Allow.Egress, newest.Egress, live),
		}
		isNeeded[pod.record] = manifest.Hash(allow) != manifest.Hash(pod.spec.Allow)
		if isNeeded[pod.record] && !endpoints.PodRules.Has(v, pod.record, allow) {
			items = append(items, state.Item{endpoints.PodRules.Set(pod.record, allow)})
		}
	}
	for record, e := range endpoints.PodRules.All(v) {
		if !isNeeded[record] {
			items = append(items, state.Item{endpoints.PodRules.Delete(record, e.Version)})
		}
	}
	return items
}

// resolve returns one direction of a pod's policy. It adds the pods that its selectors match. It drops a pod that they
// do not match only if the newest policy does not admit it either, so that a commit can rename a label on both sides.
func (p *livePod) resolve(isEgress bool, rendered, newest *manifest.AllowList, live []*livePod) *manifest.AllowList {
	if rendered == nil {
		return nil
	}
	var selected []manifest.AllowRule
	exists := map[string]bool{}
	for _, other := range live {
		if other.source == p.source {
			exists[other.key()] = true
			selected = append(selected, p.rulesFor(isEgress, other)...)
		}
	}
	kept := slices.DeleteFunc(slices.Clone(rendered.Rules), func(r manifest.AllowRule) bool {
		isSame := func(o manifest.AllowRule) bool { return reflect.DeepEqual(o, r) }
		hasPeer := func(o manifest.AllowRule) bool { return o.Service == r.Service }
		isAdmitted := slices.ContainsFunc(selected, isSame) || newest == nil || slices.ContainsFunc(newest.Rules, hasPeer)
		return exists[r.Selector(p.stack)] && !isAdmitted
	})
	return &manifest.AllowList{Rules: appendMissing(kept, selected...)}
}

// rulesFor returns the rules by which the pod's selectors admit another pod.
func (p *livePod) rulesFor(isEgress bool, other *livePod) (rules []manifest.AllowRule) {
	destination := p
	if isEgress {
		destination = other
	}
	rule := manifest.AllowRule{Service: strings.TrimPrefix(other.key(), p.stack+"/")}
	for _, peer := range p.Peers {
		if peer.IsEgress == isEgress && peer.Selector.Matches(other.Namespace, other.Labels) {
			rules = append(rules, rule.WithPorts(peer.Ports, destination.Ports)...)
		}
	}
	return rules
}
