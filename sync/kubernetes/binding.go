package kubernetes

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives each PersistentVolume to at most one claim.

// claimRequest is a PersistentVolumeClaim, or a claim template of a StatefulSet with one pod.
type claimRequest struct {
	name     string
	template string // the name of the template, if it is one
	spec     node

	matches    []*object // see matchVolumes
	isExplicit bool
	isLocal    bool    // it is deployed with a local volume
	pv         *object // nil unless it is bound
}

func (r *claimRequest) volumeName() string { return r.spec.obj.namespace + "_" + r.name }

// matchVolumes returns the PersistentVolumes that have the class and labels that a claim asks for. isExplicit is set if
// one of the two names the other.
func (c *converter) matchVolumes(spec node, name string) (matches []*object, isExplicit bool) {
	wanted, class := spec.get("volumeName").str(), spec.get("storageClassName").str()
	for _, pv := range c.objects {
		if pv.kind != "PersistentVolume" {
			continue
		}
		ref := pv.top().get("spec.claimRef").whole()
		reserved, namespace := ref.get("name").str(), ref.get("namespace").str()
		isOfClass := pv.top().get("spec.storageClassName").str() == class
		isForOther := c.claimExists(namespace, name) && namespace != spec.obj.namespace
		if pv.name == wanted || wanted == "" && reserved == name && !isForOther {
			return []*object{pv}, true
		}
		if wanted+reserved == "" && isOfClass && spec.get("selector").selector().matches(pv.top().get("metadata.labels").stringMap()) {
			matches = append(matches, pv)
		}
	}
	return matches, false
}

// listRequests fills c.requests, and returns the claims followed by the templates.
func (c *converter) listRequests() (all []*claimRequest) {
	c.requests = map[reference]*claimRequest{}
	add := func(r *claimRequest) {
		if key := r.spec.obj.ref("", r.name); c.requests[key] == nil {
			r.matches, r.isExplicit = c.matchVolumes(r.spec, r.name)
			c.requests[key] = r
			all = append(all, r)
		}
	}
	for _, o := range c.objects {
		if o.isOneOf("/PersistentVolumeClaim") {
			add(&claimRequest{name: o.name, spec: o.top().get("spec")})
		}
	}
	for _, o := range c.objects {
		if !o.isOneOf("apps/StatefulSet") || o.top().get("spec.replicas").count(1) > 1 {
			continue
		}
		for _, template := range o.top().get("spec.volumeClaimTemplates").items() {
			if name := template.get("metadata.name").str(); !slices.Contains(c.deployed[c.names[o]].Claims, name) {
				add(&claimRequest{name: name + "-" + o.name + "-0", template: name, spec: template.get("spec")})
			}
		}
	}
	return all
}

// bindClaims binds the deployed claims first, then those that name their volume, and then the rest.
func (c *converter) bindClaims(deployed *manifest.DeployedStack) {
	all := c.listRequests()
	owners := map[*object]string{}
	bind := func(r *claimRequest, pv *object) {
		r.pv = pv
		owners[pv] = r.name
		c.bound[pv] = true
	}
	for _, r := range all {
		pv := c.deployedBinding(r, deployed)
		if c.bound[pv] {
			r.spec.add(manifest.Warn, RuleIgnored, "shares PersistentVolume %s with claim %s, as it was deployed; to "+
				"separate them, give one a storageClassName of its own and copy its data", pv.name, owners[pv])
		}
		if pv != nil {
			bind(r, pv)
		}
	}
	for _, r := range all {
		if r.pv != nil || !r.isExplicit {
			continue
		}
		pv := r.matches[0]
		if c.bound[pv] {
			r.spec.refuse("needs PersistentVolume %s, which is bound to claim %s; mount that claim, or add "+
				"another PersistentVolume", pv.name, owners[pv])
		}
		bind(r, pv)
	}
	c.keepReleased(deployed, all)
	for _, r := range all {
		if r.pv != nil || r.isLocal {
			continue
		}
		if pv := c.chooseVolume(r); pv != nil {
			bind(r, pv)
		}
	}
	for _, r := range all {
		c.reportUnbound(r)
	}
}

// keepReleased keeps the PersistentVolumes bound whose claims have left Git, so that no other claim finds their files.
func (c *converter) keepReleased(deployed *manifest.DeployedStack, all []*claimRequest) {
	c.released = map[*object]string{}
	for _, name := range slices.Sorted(maps.Keys(deployed.Claims)) {
		record := deployed.Claims[name]
		at := slices.IndexFunc(c.objects, func(o *object) bool { return o.kind == "PersistentVolume" && o.name == record.BoundTo })
		isInGit := slices.ContainsFunc(all, func(r *claimRequest) bool { return r.volumeName() == name })
		if at >= 0 && !isInGit && !c.bound[c.objects[at]] {
			_, c.released[c.objects[at]], _ = strings.Cut(name, "_")
			c.recordClaim(name, record)
		}
	}
}

// chooseVolume returns the one free PersistentVolume that satisfies a claim, or nil.
func (c *converter) chooseVolume(r *claimRequest) *object {
	usable := slices.DeleteFunc(slices.Clone(r.matches), func(pv *object) bool { return c.bindingObstacle(r, pv) != "" })
	if len(usable) == 1 {
		return usable[0]
	}
	if len(usable) > 1 && r.template == "" { // readClaimTemplate reports the others
		r.spec.refuse("matches several PersistentVolumes; set volumeName")
	}
	return nil
}

// hasDefaultClass reports whether the claim asks for a new volume of the cluster's default class.
func (r *claimRequest) hasDefaultClass() bool {
	return !r.spec.get("storageClassName").exists() && !r.spec.get("selector").exists()
}

// bindingObstacle returns why a claim does not get a matching PersistentVolume, or "".
func (c *converter) bindingObstacle(r *claimRequest, pv *object) string {
	offer := pv.top().get("spec")
	capacity := offer.get("capacity").whole().get("storage")
	modes := offer.get("accessModes").strings()
	isMissing := func(mode string) bool { return len(modes) > 0 && !slices.Contains(modes, mode) }
	switch {
	case c.bound[pv]:
		return "another claim has it"
	case c.released[pv] != "":
		return "it has the files of the former claim " + c.released[pv]
	case r.isLocal:
		return "the claim is already deployed"
	case r.hasDefaultClass():
		return "a claim without storageClassName has the default class"
	case capacity.exists() && capacity.quantity(1) < r.spec.get("resources").whole().get("requests.storage").quantity(1):
		return "it is too small"
	case slices.ContainsFunc(r.spec.get("accessModes").strings(), isMissing):
		return "it lacks an access mode"
	}
	return ""
}

// reportUnbound warns about a claim that gets a local volume, although a PersistentVolume may be meant for it.
func (c *converter) reportUnbound(r *claimRequest) {
	for _, pv := range r.matches {
		isUnrelated := c.bound[pv] && (r.hasDefaultClass() || r.template != "")
		if r.pv != nil || isUnrelated {
			continue
		}
		if why := c.bindingObstacle(r, pv); why != "" {
			r.spec.add(manifest.Warn, RuleIgnored, "gets a local volume instead of PersistentVolume %s, because %s; "+
				"set volumeName to use a PersistentVolume", pv.name, why)
			return
		}
	}
}

// deployedBinding returns the matching PersistentVolume that a claim is deployed with, or nil, and sets r.isLocal.
// Releases before log format 8 recorded no claims, so their mounts are the evidence.
func (c *converter) deployedBinding(r *claimRequest, deployed *manifest.DeployedStack) *object {
	record, isRecorded := deployed.Claims[r.volumeName()]
	isOwn, isDeclared := deployed.Volumes[r.volumeName()]
	r.isLocal = isOwn || isRecorded && record.BoundTo == ""
	for _, pv := range r.matches {
		wasShare := isDeclared && !isOwn && len(r.matches) == 1
		if record.BoundTo == pv.name || wasShare || c.wasHostPath(r, pv) {
			return pv
		}
	}
	return nil
}

// wasHostPath reports whether a deployed workload has the path of a PersistentVolume where it now mounts the claim.
func (c *converter) wasHostPath(r *claimRequest, pv *object) bool {
	source := path.Clean(pv.top().get("spec.hostPath.path").str() + pv.top().get("spec.local.path").str())
	for _, o := range c.objects {
		for _, mount := range c.deployed[c.names[o]].HostPaths {
			target, from, _ := strings.Cut(mount, ":")
			if strings.HasPrefix(from+"/", source+"/") && r.isMountedAt(o, target) {
				return true
			}
		}
	}
	return false
}

// isMountedAt reports whether a container of a workload mounts the claim at a path.
func (r *claimRequest) isMountedAt(o *object, target string) bool {
	pod := o.top().get("spec")
	if o.kind == "CronJob" {
		pod = pod.get("jobTemplate.spec")
	}
	if o.kind != "Pod" {
		pod = pod.get("template.spec")
	}
	isClaim := func(volume string) bool {
		return r.name == volume+"-"+o.name+"-0" || slices.ContainsFunc(pod.get("volumes").items(), func(v node) bool {
			return v.get("name").str() == volume && v.get("persistentVolumeClaim.claimName").str() == r.name
		})
	}
	for _, container := range slices.Concat(pod.get("containers").items(), pod.get("initContainers").items()) {
		for _, m := range container.get("volumeMounts").items() {
			if path.Join("/", m.get("mountPath").str()) == target && isClaim(m.get("name").str()) {
				return o.namespace == r.spec.obj.namespace
			}
		}
	}
	return false
}
