package kubernetes

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles what objects say to other programs of a cluster: backup operators, Prometheus and network plugins.

const falcoAdvice = "is meant for Falco; write its rules in runtime.yaml of the policy source"

var (
	falcoRule  = regexp.MustCompile(`(?m)^- +(rule|macro|required_engine_version):`)
	backupName = regexp.MustCompile(`(?i)velero|volsync|k8up|kopi|restic|kasten|stash\.|backup|snapshot`)
	// podRange matches the pod networks of k3s and Flannel.
	podRange = regexp.MustCompile(`\b10\.(42|244)\.0\.0/16\b`)
	// taskRange matches the default pools, of new and of earlier clusters.
	taskRange = regexp.MustCompile(`\b(172\.16|10\.210)\.`)
)

func isBackupKind(group, kind string) bool {
	return backupName.MatchString(group + "/" + kind)
}

// offerSkip marks the last problem as one that an entry under skip: ends without exposing anything. `gitopsctl init`
// writes those entries.
func (n node) offerSkip(entry string) {
	if problems := n.obj.report.Problems; len(problems) > 0 {
		problems[len(problems)-1].Subject = "skip:" + entry
	}
}

// readNeighbors takes all objects, including the skipped ones.
func (c *converter) readNeighbors(all []*object) {
	c.noteEndedBackups(all)
	for _, o := range c.objects {
		switch o.kind {
		case "PersistentVolumeClaim":
			c.readDataSource(o.top().get("spec"))
		case "StatefulSet":
			for _, template := range o.top().get("spec.volumeClaimTemplates").items() {
				c.readDataSource(template.get("spec"))
			}
		case "Service":
			if s := c.services[o.ref("", o.name)]; s != nil {
				for _, w := range s.backends {
					c.labelForPrometheus(w, func(name string) string { return o.annotation(name).str() })
				}
			}
		}
	}
	for _, w := range c.workloads {
		c.labelForPrometheus(w, func(name string) string { return w.annotations[name] })
		w.notePodNetworks()
	}
}

// noteEndedBackups reports a skipped backup, until a service of the stack has one.
func (c *converter) noteEndedBackups(all []*object) {
	for _, keys := range c.entry.Services {
		if _, has := keys["backup"]; has {
			return
		}
	}
	if i := slices.IndexFunc(all, func(o *object) bool { return c.isSkipped(o) && isBackupKind(o.group, o.kind) }); i >= 0 {
		all[i].top().add(manifest.Warn, RuleIgnored, "is skipped, so the stack has no backups; "+
			"set backup under services: in gitops.yaml")
	}
}

// readDataSource accepts a claim whose first content would come from an object that is skipped.
func (c *converter) readDataSource(spec node) {
	for _, field := range []string{"dataSource", "dataSourceRef"} {
		source := spec.get(field).whole()
		from := &object{group: source.get("apiGroup").str(), kind: source.get("kind").str(), name: source.get("name").str()}
		switch {
		case from.kind == "":
		case c.isSkipped(from):
			source.notice("is skipped, so a new volume starts empty; copy the data there with `gitopsctl cp`")
		default:
			source.refuse("would fill the volume from elsewhere; to start empty, list %s/%s under skip: in gitops.yaml",
				from.kind, from.name)
			if isBackupKind(from.group, from.kind) {
				source.offerSkip(from.kind)
			}
		}
	}
}

// labelForPrometheus turns prometheus.io annotations into the labels that service discovery reads.
func (c *converter) labelForPrometheus(w *workload, annotation func(name string) string) {
	const prefix = "prometheus.io/"
	if annotation(prefix+"scrape") != "true" {
		return
	}
	labels := map[string]string{}
	for _, p := range slices.Backward(w.ports) {
		if strings.EqualFold(p.Protocol, "tcp") {
			labels[prefix+"port"] = strconv.Itoa(int(p.Target))
		}
	}
	for _, name := range []string{"scrape", "port", "path", "scheme"} {
		value := annotation(prefix + name)
		if value != "" && !c.hasGenerated(value) && len(manifest.Placeholders(value)) == 0 {
			labels[prefix+name] = value
		}
	}
	w.Labels = labels
}

// notePodNetworks reports what a pod expects of the cluster's network.
func (w *workload) notePodNetworks() {
	if w.annotations["k8s.v1.cni.cncf.io/networks"] != "" {
		w.obj.top().add(manifest.Warn, RuleIgnored, "gets no second network from k8s.v1.cni.cncf.io/networks; "+
			"use hostNetwork, or a Compose file with a macvlan network")
	}
	for _, k := range w.StartOrder() {
		for _, name := range slices.Sorted(maps.Keys(k.Env)) {
			if podRange.MatchString(k.Env[name]) && !taskRange.MatchString(k.Env[name]) {
				w.obj.top().notice("names a range of pod addresses in %s, but tasks have addresses in the cluster's pool, "+
					"which begins with 172.16.128.0/17 in a new cluster; add that range", name)
			}
		}
	}
}
