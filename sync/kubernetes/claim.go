package kubernetes

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts PersistentVolumeClaims, the claim templates of StatefulSets, and the PersistentVolumes behind them.

// claim is the storage that a claim stands for.
type claim struct {
	mount manifest.Mount
	pv    *object // nil unless it is bound to a PersistentVolume of the stack
}

func checkClaim(spec node) { spec.as("Claim").get("volumeMode").oneOf("Filesystem") }

// claimExists reports whether the stack has a PersistentVolumeClaim, or a StatefulSet whose first pod may create it.
func (c *converter) claimExists(namespace, name string) bool {
	return slices.ContainsFunc(c.objects, func(o *object) bool {
		isClaim := o.kind == "PersistentVolumeClaim" && o.name == name
		return o.namespace == namespace && (isClaim || o.kind == "StatefulSet" && strings.HasSuffix(name, "-"+o.name+"-0"))
	})
}

// keepsData reports whether an object's metadata tells Helm, Argo CD or Flux not to delete it.
func keepsData(object node) bool {
	metadata := object.get("metadata")
	annotation := func(name string) string { return metadata.get("annotations").key(name).str() }
	const fluxPrune = "kustomize.toolkit.fluxcd.io/prune"
	for option := range strings.SplitSeq(annotation("argocd.argoproj.io/sync-options"), ",") {
		if slices.Contains([]string{"Prune=false", "Delete=false", "Prune=confirm", "Delete=confirm"}, strings.TrimSpace(option)) {
			return true
		}
	}
	return strings.EqualFold(strings.TrimSpace(annotation("helm.sh/resource-policy")), "keep") ||
		strings.EqualFold(annotation(fluxPrune), "disabled") ||
		strings.EqualFold(metadata.get("labels").stringMap()[fluxPrune], "disabled")
}

// isRetainedByClass reports whether the stack defines a claim's StorageClass with the reclaim policy Retain.
func (c *converter) isRetainedByClass(claim node) bool {
	class := claim.get("spec.storageClassName")
	return slices.ContainsFunc(c.objects, func(o *object) bool {
		if o.kind != "StorageClass" || o.top().get("reclaimPolicy").str() != "Retain" {
			return false
		}
		isDefault := o.annotation("storageclass.kubernetes.io/is-default-class").str() == "true"
		return o.name == class.str() || isDefault && !class.exists()
	})
}

// isKept reports whether the data of a claim or a claim template outlives it.
func (c *converter) isKept(claim node) bool { return keepsData(claim) || c.isRetainedByClass(claim) }

func (c *converter) recordClaim(key string, record manifest.Claim) {
	if c.out.Claims == nil {
		c.out.Claims = map[string]manifest.Claim{}
	}
	c.out.Claims[key] = record
}

// readRetention records whether the claims of a StatefulSet's pods outlive it, which they do by default.
func (c *converter) readRetention(w *workload, spec node) {
	isRetained := spec.get("persistentVolumeClaimRetentionPolicy.whenDeleted").oneOf("Retain", "Delete") == "Retain"
	if templates := spec.get("volumeClaimTemplates").items(); len(templates) > 0 {
		c.recordClaim(w.Name+"/", manifest.Claim{Keep: isRetained || slices.ContainsFunc(templates, c.isKept)})
	}
}

// boundClaim returns the storage of the PersistentVolume that a request was given.
func (c *converter) boundClaim(r *claimRequest) claim {
	c.recordClaim(r.volumeName(), manifest.Claim{BoundTo: r.pv.name})
	return claim{c.readStorage(r.pv.top().get("spec"), r.name), r.pv}
}

// readClaim converts a claim to a named volume, or to the storage of its PersistentVolume.
func (c *converter) readClaim(o *object) {
	spec, key := o.top().get("spec"), o.ref("", o.name)
	checkClaim(spec)
	defer func() {
		if slices.Contains(spec.get("accessModes").strings(), "ReadWriteMany") {
			c.manyWriters = append(c.manyWriters, c.claims[key].mount)
		}
	}()
	switch r := c.requests[key]; {
	case r.pv != nil:
		c.claims[key] = c.boundClaim(r)
	case spec.get("volumeName").str() != "":
		m := c.declareVolume(o.top(), o.name, manifest.Volume{External: true})
		c.claims[key] = claim{mount: m}
		spec.get("volumeName").notice("names a PersistentVolume that the stack does not define, so the volume %s must "+
			"exist; copy the data there, or remove volumeName to start empty", m.Source)
	default:
		c.claims[key] = claim{mount: c.declareVolume(o.top(), o.name, manifest.Volume{})}
		c.recordClaim(r.volumeName(), manifest.Claim{Keep: c.isKept(o.top())})
	}
}

// findClaim returns the mount for a claim. One that the stack does not define must exist on the node.
func (c *converter) findClaim(w *workload, name node) manifest.Mount {
	found, ok := c.claims[name.obj.ref("", name.str())]
	if r := c.requests[name.obj.ref("", name.str())]; !ok && r != nil && r.pv != nil { // of a claim template
		return w.use(c.boundClaim(r))
	}
	if m, isOfSet := c.findSetClaim(w, name); isOfSet {
		return m
	}
	if !ok {
		found.mount = c.declareVolume(name, name.str(), manifest.Volume{External: true})
		name.notice("is not defined in this stack, so the volume %s must exist; add the claim to create it", found.mount.Source)
	}
	return w.use(found)
}

// findSetClaim returns the volume of the StatefulSet's pod that a name of the form TEMPLATE-SET-ORDINAL stands for. The
// set or its template may have left Git.
func (c *converter) findSetClaim(w *workload, name node) (manifest.Mount, bool) {
	at := strings.LastIndex(name.str(), "-")
	ordinal, err := strconv.Atoi(name.str()[at+1:])
	if at < 0 || err != nil || ordinal >= maxObjects {
		return manifest.Mount{}, false
	}
	_, isDefined := c.claims[name.obj.ref("", name.str())]
	source := c.findTemplate(name.obj.namespace, name.str()[:at], isDefined)
	if source == "" {
		return manifest.Mount{}, false
	}
	if slices.Contains(c.external, name.obj.namespace+"_"+name.str()) {
		name.add(manifest.Warn, RuleIgnored, "is a separate volume, as it was deployed, and not that of the StatefulSet's pod; "+
			"to use that one, remove this mount in one commit and add it again in the next")
		return manifest.Mount{}, false
	}
	m := manifest.Mount{Kind: manifest.MountAnonymous, Source: source, Slot: ordinal + 1, NoCopy: true, Mode: openMode}
	set, _, _ := strings.Cut(source, "/")
	if set == w.Name && ordinal == 0 && w.Replicas <= 1 {
		m.Slot = 0
	}
	isWithPod := func(o *object) bool { return c.names[o] == set && ordinal < o.top().get("spec.replicas").count(1) }
	if m.MustExist = m.Slot > 0 && !slices.ContainsFunc(c.objects, isWithPod); m.MustExist && ordinal > 0 {
		name.add(manifest.Warn, RuleIgnored, "is %s, but StatefulSet %s has no such pod now; its volume must exist already",
			name.str(), set)
	}
	if _, isRecorded := c.out.Claims[set+"/"]; !isRecorded {
		c.recordClaim(set+"/", manifest.Claim{Keep: true}) // unless the set is read later
	}
	return m, true
}

// findTemplate returns the claim template whose claims start with TEMPLATE-SET, as SERVICE/TEMPLATE, or "". Where Git
// defines such a claim, a template counts only if it is deployed with volumes of its own.
func (c *converter) findTemplate(namespace, prefix string, isDefined bool) string {
	for _, o := range c.objects {
		template, isOfSet := strings.CutSuffix(prefix, "-"+o.name)
		if !isOfSet || !o.isOneOf("apps/StatefulSet") || o.namespace != namespace {
			continue
		}
		isNamed := func(n node) bool { return n.get("metadata.name").str() == template }
		isInGit := slices.ContainsFunc(o.top().get("spec.volumeClaimTemplates").items(), isNamed)
		if isInGit && !isDefined || slices.Contains(c.deployed[c.names[o]].Claims, template) {
			return c.names[o] + "/" + template
		}
	}
	for _, service := range slices.Sorted(maps.Keys(c.deployed)) {
		was := c.deployed[service]
		sources := slices.Clone(was.Borrowed)
		for _, template := range was.Claims {
			sources = append(sources, service+"/"+template)
		}
		for _, source := range sources {
			set, template, _ := strings.Cut(source, "/")
			isInNamespace := was.Namespace == "" || was.Namespace == namespace
			if isInNamespace && template+"-"+strings.TrimSuffix(set, "-"+namespace) == prefix {
				return source
			}
		}
	}
	return ""
}

// shareClaims lets the old and new pods of a workload overlap if it writes only to claims that are ReadWriteMany.
func (c *converter) shareClaims(w *workload, s *manifest.Service) {
	hasShared := false
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			isShared := slices.ContainsFunc(c.manyWriters, func(o manifest.Mount) bool {
				return o.Kind == m.Kind && strings.HasPrefix(m.Source+"/", o.Source+"/")
			})
			if !isShared && !m.ReadOnly && c.out.IsLocalData(m) {
				return
			}
			hasShared = hasShared || isShared && !m.ReadOnly
		}
	}
	if _, isSet := w.keys["shareData"]; hasShared && !isSet {
		s.ShareData = true
		s.Update.StartFirst = w.wantedOrder[0]
		s.Rollback.StartFirst = w.wantedOrder[1]
		c.limitOverlap(s)
	}
}

// use keeps a workload on the nodes that can reach the storage of a claim.
func (w *workload) use(found claim) manifest.Mount {
	if found.pv != nil {
		w.requireNodes(nodeTerms(found.pv))
	}
	return found.mount
}

func nodeTerms(pv *object) node { return pv.top().get("spec.nodeAffinity.required.nodeSelectorTerms") }

// readClaimTemplate returns the mount for one of a StatefulSet's volumeClaimTemplates. As in Kubernetes, a pod uses
// the claim TEMPLATE-SET-ORDINAL if there is one, and otherwise a PersistentVolume that matches. All pods of a service
// have the same mounts, so that works only for a single pod.
func (c *converter) readClaimTemplate(w *workload, template node) manifest.Mount {
	name, spec := template.get("metadata").whole().get("name").str(), template.get("spec")
	checkClaim(spec)
	if !objectName.MatchString(name) {
		template.get("metadata.name").refuse("must consist of lowercase letters, digits, - and .")
	}
	local := manifest.Mount{Kind: manifest.MountAnonymous, Source: w.Name + "/" + name, NoCopy: true, Mode: openMode}
	hasLocalData := slices.Contains(c.deployed[w.Name].Claims, name)
	for ordinal := range min(max(1, w.Replicas), maxObjects) {
		claimName := name + "-" + w.obj.name + "-" + strconv.Itoa(ordinal)
		existing, exists := c.claims[w.obj.ref("", claimName)]
		if r := c.requests[w.obj.ref("", claimName)]; !exists && r != nil && r.pv != nil {
			return w.use(c.boundClaim(r))
		}
		matches, isExplicit := c.matchVolumes(spec, claimName)
		matches = slices.DeleteFunc(matches, func(pv *object) bool { return c.bound[pv] || c.released[pv] != "" })
		const fix = "give each pod a StatefulSet of its own, or mount the claim under volumes"
		switch {
		case !exists && len(matches) == 0:
			continue
		case hasLocalData:
			template.notice("keeps the local volume that it was deployed with, instead of the storage of claim %s; "+
				"to change that, copy the data there and mount the claim under volumes", claimName)
		case w.Replicas > 1 && (exists || isExplicit):
			template.refuse("would use the claim %s for only one of %d pods, which is not supported; %s", claimName, w.Replicas, fix)
		case exists:
			return w.use(existing)
		case w.Replicas > 1 || len(matches) > 1:
			template.add(manifest.Warn, RuleIgnored, "gets new, empty volumes, although PersistentVolume %s matches it; "+
				"only a single pod can use one, and only if a claim %s selects it", matches[0].name, claimName)
		}
		break
	}
	return local
}

// reportVolume reports the fields of a PersistentVolume that have no effect, or that nothing uses it.
func (c *converter) reportVolume(pv *object) {
	if former := c.released[pv]; former != "" {
		pv.top().notice("is not used, and has the files of the former claim %s; another claim gets it only through "+
			"volumeName or claimRef", former)
		return
	}
	if !c.bound[pv] {
		pv.top().notice("is not used: no claim of this stack is bound to it")
		return
	}
	new(workload).requireNodes(nodeTerms(pv)) // checks them, even if no pod mounts the claim
	reportUnread(pv)
}
