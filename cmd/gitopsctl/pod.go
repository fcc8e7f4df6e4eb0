package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file resolves the names that Kubernetes gives to pods and containers.

// resolvePod replaces STACK/POD with the name of its task's slot, or of the task itself if the pod is not replaced under
// that name. The name of a service wins.
func resolvePod(st api.Status, target string) (string, error) {
	if slices.Contains(serviceNames(st), target) {
		return target, nil
	}
	var found []string
	for _, t := range allTasks(st) {
		if t.Pod == "" || t.Stack+"/"+t.Pod != target {
			continue
		}
		name := fmt.Sprintf("%s.%d", t.Key(), t.Slot)
		if isSuccessor := func(o status.TaskStatus) bool {
			return o.Key() == t.Key() && o.Slot == t.Slot && o.Pod != t.Pod
		}; slices.ContainsFunc(allTasks(st), isSuccessor) {
			name = t.ID
		}
		if !slices.Contains(found, name) {
			found = append(found, name)
		}
	}
	if len(found) > 1 {
		return "", fmt.Errorf("several pods are named %s: specify %s", target, strings.Join(found, " or "))
	}
	return append(found, target)[0], nil
}

// podContainers returns the containers of a service by their names in its pod, or nil if it is no pod.
func podContainers(st api.Status, stack, service string) map[string]string {
	for _, s := range st.Stacks {
		for _, svc := range s.Services {
			if s.Name == stack && svc.Name == service {
				return svc.Containers
			}
		}
	}
	return nil
}

// resolveContainer returns the name that a container of a service has on its node.
func resolveContainer(st api.Status, stack, service, name string) (string, error) {
	containers := podContainers(st, stack, service)
	if name == "" || containers == nil || containers[name] != "" || slices.Contains(slices.Collect(maps.Values(containers)), name) {
		return cmp.Or(containers[name], name), nil
	}
	return "", api.NotFoundf("container", name, slices.Sorted(maps.Keys(containers)))
}

// containerLabel returns the name of a container within its pod, or "" if the pod has no other.
func containerLabel(containers map[string]string, container string) string {
	for label, name := range containers {
		if name == container && len(containers) > 1 {
			return label
		}
	}
	return ""
}
