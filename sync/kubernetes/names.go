package kubernetes

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file names the services of a stack's workloads. The name also identifies the volumes of a StatefulSet, so it
// depends on the workload's namespace, kind and name, never on the order of the files, and a deployed workload keeps it.

// The kinds that have pods. Those that keep running are converted first.
const (
	serviceKinds = "apps/Deployment extensions/Deployment apps/StatefulSet apps/DaemonSet extensions/DaemonSet " +
		"apps/ReplicaSet /ReplicationController"
	jobKinds = "/Pod batch/Job batch/CronJob"
)

func (o *object) isOneOf(kinds string) bool {
	return slices.Contains(strings.Fields(kinds), o.group+"/"+o.kind)
}

// possibleNames lists the names that a workload can have, shortest first.
func (o *object) possibleNames() []string {
	kind, qualified := "-"+strings.ToLower(o.kind), o.name+"-"+o.namespace
	return []string{o.name, o.name + kind, qualified, qualified + kind}
}

// nameWorkloads fills c.names.
func (c *converter) nameWorkloads() {
	var all []*object
	for _, kinds := range []string{serviceKinds, jobKinds} {
		all = append(all, slices.DeleteFunc(slices.Clone(c.objects), func(o *object) bool { return !o.isOneOf(kinds) })...)
	}
	c.names = map[*object]string{}
	taken := map[string]bool{}
	assign := func(o *object, name string) {
		if c.names[o] == "" && !taken[name] {
			c.names[o], taken[name] = name, true
		}
	}
	for choice := range 4 { // in the order of the files, as 0.3.0 did, where a deployed service fits several
		for _, o := range all {
			name := o.possibleNames()[choice]
			if was, isDeployed := c.deployed[name]; isDeployed && o.mayHaveBeen(was) {
				assign(o, name)
			}
		}
	}
	for name, was := range c.deployed {
		taken[name] = taken[name] || len(was.Claims) > 0 // no other workload may get its data
	}
	namespaces := map[string]map[string]bool{}
	for _, o := range all {
		if namespaces[o.name] == nil {
			namespaces[o.name] = map[string]bool{}
		}
		namespaces[o.name][o.namespace] = true
	}
	slices.SortStableFunc(all, func(a, b *object) int { return cmp.Compare(a.kindRank(), b.kindRank()) })
	for choice := range 4 {
		for _, o := range all {
			was := c.deployed[o.name]
			isAmbiguous := len(namespaces[o.name]) > 1 || len(was.Claims) > 0 && was.Namespace != o.namespace
			if choice > 1 || !isAmbiguous {
				assign(o, o.possibleNames()[choice])
			}
		}
	}
	for _, o := range all {
		if c.names[o] == "" {
			o.top().refuse("has the same name here as another workload, also with its namespace and kind; rename one")
		}
	}
}

// kindRank orders workloads with one name in one namespace.
func (o *object) kindRank() int {
	return slices.Index(strings.Fields(serviceKinds+" "+jobKinds), o.group+"/"+o.kind)
}

// mayHaveBeen reports whether a deployed service can have been made from the object.
func (o *object) mayHaveBeen(was manifest.DeployedWorkload) bool {
	return (was.Namespace == "" || was.Namespace == o.namespace) && (len(was.Claims) == 0 || o.kind == "StatefulSet")
}

// hostPrefix returns the start of the host names of the workload's pods, which leaves room for a number.
func (w *workload) hostPrefix() string {
	const longest = 56
	name := w.Name
	if slices.Index(w.obj.possibleNames(), name) > 1 { // the namespace is in the domain
		name = w.obj.name
	}
	return strings.ReplaceAll(name[:min(len(name), longest)], ".", "-")
}
