package kubernetes

import (
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides about the kinds and fields that the converter does not read.

type handling string

const (
	needless handling = "Not needed" // nothing has to be done for it here
	noticed  handling = "Notice"
	refused  handling = "Refused"
)

// passive describes fields or kinds, separated by spaces. The reason of a field continues a sentence that begins with
// its path.
type passive struct {
	names    string
	handling handling
	reason   string
}

const usesAPI = "needs the Kubernetes API, which gitopsd does not provide"

var storageDrivers = func() (names string) {
	for driver := range strings.FieldsSeq("awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker " +
		"gcePersistentDisk glusterfs iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume") {
		names += "Volume." + driver + " PersistentVolume.spec." + driver + " "
	}
	return strings.TrimSpace(names)
}()

// passiveFields begin with a kind, or with a type that several kinds have. * stands for any kind.
var passiveFields = []passive{
	{"*.status *.sops *.metadata.labels *.metadata.annotations *.metadata.uid *.metadata.resourceVersion " +
		"*.metadata.generation *.metadata.creationTimestamp *.metadata.managedFields *.metadata.selfLink " +
		"*.metadata.finalizers *.metadata.ownerReferences *.metadata.generateName *.immutable " +
		"*.metadata.deletionTimestamp *.metadata.deletionGracePeriodSeconds " +
		"PodTemplate.metadata.name PodTemplate.metadata.namespace " +
		"CronJob.spec.jobTemplate.metadata", needless, "only describes the object"},
	{"*.spec.selector *.spec.revisionHistoryLimit JobSpec.selector JobSpec.manualSelector " +
		"JobSpec.ttlSecondsAfterFinished JobSpec.podReplacementPolicy CronJob.spec.failedJobsHistoryLimit",
		needless, "is bookkeeping that gitopsd does itself"},
	{"PodSpec.automountServiceAccountToken PodSpec.enableServiceLinks", needless,
		"changes nothing: pods get no token and no variables for Services"},
	{"PodSpec.tolerations PodSpec.preemptionPolicy PodSpec.overhead PodSpec.securityContext.fsGroupChangePolicy " +
		"PodSpec.securityContext.supplementalGroupsPolicy Container.resizePolicy Container.terminationMessagePath " +
		"Container.terminationMessagePolicy Container.stdinOnce " +
		"Service.spec.ipFamilyPolicy Service.spec.ipFamilies Service.spec.clusterIPs Service.spec.healthCheckNodePort " +
		"Service.spec.allocateLoadBalancerNodePorts Service.spec.trafficDistribution Service.spec.loadBalancerSourceRanges " +
		"Claim.resources Claim.accessModes Claim.storageClassName Claim.selector PersistentVolume.spec.capacity " +
		"PersistentVolume.spec.accessModes PersistentVolume.spec.persistentVolumeReclaimPolicy " +
		"PersistentVolume.spec.volumeMode PodDisruptionBudget.spec.unhealthyPodEvictionPolicy " +
		"*.spec.scaleTargetRef.apiVersion HTTPRoute.spec.rules[].name GRPCRoute.spec.rules[].name " +
		"ExternalSecret.spec.refreshInterval ExternalSecret.spec.refreshPolicy ExternalSecret.spec.secretStoreRef " +
		"ExternalSecret.spec.target.creationPolicy ExternalSecret.spec.target.deletionPolicy " +
		"ExternalSecret.spec.target.template.engineVersion ExternalSecret.spec.target.template.metadata " +
		"ExternalSecret.spec.target.template.type ExternalSecret.spec.data[].sourceRef " +
		"ExternalSecret.spec.dataFrom[].sourceRef RemoteRef.conversionStrategy RemoteRef.metadataPolicy Secret.type " +
		"SealedSecret.spec.template.metadata SealedSecret.spec.template.type SealedSecret.spec.template.immutable " +
		"StatefulSet.spec.volumeClaimTemplates[].apiVersion StatefulSet.spec.volumeClaimTemplates[].kind " +
		"StatefulSet.spec.volumeClaimTemplates[].status",
		needless, "has no counterpart here"},
	{"Flux.interval Flux.retryInterval Flux.timeout Flux.install Flux.upgrade Flux.rollback Flux.uninstall Flux.test " +
		"Flux.driftDetection Flux.maxHistory Flux.storageNamespace Flux.serviceAccountName Flux.persistentClient " +
		"Flux.prune Flux.wait Flux.waitStrategy Flux.force Flux.healthChecks Flux.healthCheckExprs Flux.decryption " +
		"Flux.deletionPolicy Flux.commonMetadata Flux.chart.metadata Flux.chart.spec.interval " +
		"Flux.chart.spec.reconcileStrategy Flux.layerSelector Flux.type Flux.provider Flux.ignore Flux.insecure " +
		"Flux.accessFrom Flux.passCredentials Flux.buildMetadata",
		needless, "configures Flux itself"},
	{"Flux.dependsOn", noticed, "has no effect: a stack's workloads start together; to order them, make two stacks with dependsOn " +
		"in gitops.yaml"},
	{"Flux.suspend", noticed, "has no effect; set it for the stack in gitops.yaml"},
	{"Flux.secretRef", noticed, "has no effect; store the login with `gitopsctl registry login`"},
	{"Flux.verify Flux.chart.spec.verify", noticed, "has no effect; the chart is pinned by its digest, and no signature is checked"},
	{"Flux.certSecretRef", noticed, "has no effect; put the certificates into the directory of --registry-certs-dir"},
	{"Flux.ignoreMissingComponents Flux.chart.spec.ignoreMissingValuesFiles", noticed, "has no effect; a missing file is an error"},
	{"Flux.kubeConfig", refused, "deploys to another cluster; remove it, and choose the cluster with only in gitops.yaml"},
	{"Flux.ref.semver", refused, "is not supported in a GitRepository; set ref.tag or ref.commit"},
	{"Flux.include Flux.proxySecretRef Flux.recurseSubmodules Flux.sparseCheckout Flux.ref.semverFilter " +
		"Flux.postRenderStrategy *.spec.useDefaultGateways HTTPRoute.spec.rules[].filters[].requestRedirect.port " +
		"HTTPRoute.spec.rules[].filters[].urlRewrite.hostname HTTPRoute.spec.rules[].filters[].urlRewrite.path.replaceFullPath " +
		"*.spec.rules[].filters[].requestMirror ExternalSecret.spec.dataFrom[].rewrite[].transform", refused,
		"is not supported; remove it"},
	{"*.spec.rules[].matches[].method HTTPRoute.spec.rules[].matches[].queryParams", refused,
		"is not supported; match by path or headers"},
	{"*.spec.rules[].filters[].extensionRef HTTPRoute.spec.rules[].filters[].externalAuth HTTPRoute.spec.rules[].filters[].cors",
		refused, "is not supported, and may restrict access; write it as route under services: in gitops.yaml"},
	{"VirtualService.spec.http[].name IstioMatch.name IstioMatch.statPrefix", needless, "only labels Istio's logs and metrics"},
	{"VirtualService.spec.http[].retries.backoff VirtualService.spec.http[].retries.retryRemoteLocalities " +
		"VirtualService.spec.http[].retries.retryIgnorePreviousHosts TrafficPolicy.retryBudget " +
		"TrafficPolicy.loadBalancer.warmup TrafficPolicy.loadBalancer.warmupDurationSecs " +
		"ConnectionPool.tcp.connectTimeout ConnectionPool.tcp.tcpKeepalive ConnectionPool.tcp.idleTimeout " +
		"ConnectionPool.tcp.maxConnectionDuration ConnectionPool.http.http2MaxRequests ConnectionPool.http.maxRetries " +
		"ConnectionPool.http.maxRequestsPerConnection ConnectionPool.http.idleTimeout " +
		"ConnectionPool.http.maxConcurrentStreams OutlierDetection.interval OutlierDetection.minHealthPercent " +
		"OutlierDetection.consecutiveGatewayErrors OutlierDetection.consecutiveLocalOriginFailures " +
		"OutlierDetection.splitExternalLocalOriginErrors", noticed, "only tunes Istio's proxy, and has no effect"},
	{"ConnectionPool.http.h2UpgradePolicy ConnectionPool.http.useClientProtocol", noticed,
		"has no effect; the name or appProtocol of the Service's port selects HTTP/2"},
	{"IstioMatch.method IstioMatch.scheme IstioMatch.authority IstioMatch.port IstioMatch.queryParams " +
		"IstioMatch.withoutHeaders IstioMatch.ignoreUriCase IstioMatch.sourceLabels IstioMatch.sourceNamespace " +
		"IstioMatch.gateways", refused, "is not supported; match by uri or headers"},
	{"VirtualService.spec.http[].rewrite VirtualService.spec.http[].redirect VirtualService.spec.http[].headers " +
		"VirtualService.spec.http[].corsPolicy VirtualService.spec.http[].route[].headers " +
		"TrafficPolicy.loadBalancer.consistentHash TrafficPolicy.portLevelSettings", refused,
		"is not supported; " + writeRoutesAdvice},
	{"VirtualService.spec.tls VirtualService.spec.http[].fault VirtualService.spec.http[].mirror " +
		"VirtualService.spec.http[].mirrors VirtualService.spec.http[].mirrorPercent " +
		"VirtualService.spec.http[].mirrorPercentage VirtualService.spec.http[].delegate " +
		"VirtualService.spec.http[].directResponse DestinationRule.spec.workloadSelector TrafficPolicy.tunnel " +
		"TrafficPolicy.proxyProtocol TrafficPolicy.loadBalancer.localityLbSetting", refused, "needs Istio; remove it"},
	{"RemoteRef.version RemoteRef.property ExternalSecret.spec.dataFrom[].find", refused,
		"is not supported here; store the values, and name them by their key"},
	{"ExternalSecret.spec.target.template.templateFrom", refused, "is not supported; write the template under data"},
	{"ExternalSecret.spec.target.immutable", noticed, "has no effect; the Secret follows its stored values"},
	{"SealedSecret.spec.data", refused, "is a former format; seal the values again, which gives encryptedData"},
	{"SealedSecret.spec.template.data", noticed, "has no effect; the Secret has only the keys of encryptedData"},
	{"PodSpec.priorityClassName PodSpec.priority PodSpec.schedulerName", noticed,
		"has no effect; set priority under services: in gitops.yaml"},
	{"PodSpec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution " +
		"PodSpec.affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution", noticed,
		"has no effect; only required affinity is applied"},
	{"PodSpec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution", needless,
		"is the default: tasks are spread over the nodes"},
	{"PodSpec.securityContext.seLinuxOptions PodSpec.securityContext.seLinuxChangePolicy " +
		"Container.securityContext.seLinuxOptions PodSpec.securityContext.appArmorProfile " +
		"Container.securityContext.appArmorProfile PodSpec.securityContext.windowsOptions " +
		"Container.securityContext.windowsOptions", noticed, "has no effect; the node's default confinement applies"},
	{"PodSpec.imagePullSecrets", noticed, "has no effect; store the login with `gitopsctl registry login`"},
	{"PodSpec.readinessGates PodSpec.setHostnameAsFQDN Container.lifecycle.preStop.httpGet " +
		"Container.lifecycle.postStart.sleep Probe.terminationGracePeriodSeconds JobSpec.podFailurePolicy " +
		"Service.spec.sessionAffinityConfig Service.spec.externalIPs " +
		"Ingress.spec.defaultBackend.resource HTTPRoute.spec.rules[].retry " +
		"HTTPRoute.spec.rules[].timeouts.backendRequest", noticed, "has no effect"},
	{"Service.spec.loadBalancerIP", noticed,
		"has no effect; the ports are published on every node, and on each floating address"},
	{"StatefulSet.spec.persistentVolumeClaimRetentionPolicy.whenScaled", noticed,
		"has no effect; the volumes of removed pods are kept"},
	{"Deployment.spec.paused", refused, "is not supported; remove it, and set suspend or approval for the stack in gitops.yaml"},
	{"Service.spec.externalName Service.spec.loadBalancerClass", needless, "applies only to its type of Service"},
	{"Ingress.spec.rules[].host", needless, "serves nothing in a rule without paths"},
	{"PodSpec.resources", noticed, "has no effect; set the resources of each container"},
	{"Claim.volumeAttributesClassName PersistentVolume.spec.volumeAttributesClassName PersistentVolume.spec.local.fsType " +
		"HorizontalPodAutoscaler.spec.behavior.scaleUp.tolerance HorizontalPodAutoscaler.spec.behavior.scaleDown.tolerance " +
		"Container.lifecycle.preStop.tcpSocket JobSpec.backoffLimitPerIndex JobSpec.maxFailedIndexes", noticed, "has no effect"},
	{storageDrivers, refused, "needs a storage driver of Kubernetes; use a claim, hostPath or nfs"},
	{"JobSpec.managedBy JobSpec.scheduling JobSpec.successPolicy PodSpec.ephemeralContainers PodSpec.evictionResponders " +
		"PodSpec.hostnameOverride PodSpec.schedulingGates PodSpec.schedulingGroup PodSpec.activeDeadlineSeconds " +
		"PodSpec.securityContext.seccompProfile.localhostProfile Container.securityContext.seccompProfile.localhostProfile " +
		"Container.restartPolicy Container.restartPolicyRules Container.env[].valueFrom.fileKeyRef " +
		"Container.lifecycle.postStart.httpGet Container.lifecycle.postStart.tcpSocket Probe.grpc.mode Probe.httpGet.protocol " +
		"Container.volumeMounts[].bindMountOptions Container.volumeMounts[].recursiveReadOnly " +
		"PersistentVolume.spec.mountOptions Ingress.spec.rules[].http.paths[].backend.resource " +
		"Volume.gitRepo Volume.image Volume.emptyDir.mode Volume.configMap.defaultUser Volume.secret.defaultUser " +
		"Volume.downwardAPI.defaultUser Volume.projected.defaultUser Volume.projected.sources[].clusterTrustBundle " +
		"Volume.projected.sources[].podCertificate VolumeItem.user VolumeItem.resourceFieldRef " +
		"NodeSelectorTerm.matchFields PodAffinityTerm.matchLabelKeys PodAffinityTerm.mismatchLabelKeys " +
		"Deployment.spec.scheduling PodSpec.podNetwork PodSpec.securityContext.seccompProfile.oci Container.hostCgroupNamespace " +
		"Container.securityContext.cgroupOptions Container.securityContext.seccompProfile.oci " +
		"PodAffinityTerm.namespaceSelector", refused, "is not supported; remove it"},
	{"Claim.dataSource Claim.dataSourceRef", refused,
		"would fill the volume from elsewhere; to start empty, list the kind that it names under skip: in gitops.yaml"},
	{"PodSpec.runtimeClassName", refused, "selects a runtime by a name that only Kubernetes knows; remove it"},
	{"PodSpec.resourceClaims Container.resources.claims Container.volumeDevices", refused,
		"needs Kubernetes' device allocation; mount the device as a hostPath in a privileged container"},
}

// passiveKinds are the kinds that are not converted. All others are refused as custom resources.
var passiveKinds = []passive{
	{"Namespace ServiceAccount Role ClusterRole RoleBinding ClusterRoleBinding IngressClass StorageClass PriorityClass " +
		"ReferenceGrant", needless, "describes Kubernetes itself. A role that a pod's account has is refused"},
	{"PodSecurityPolicy", noticed, "has no effect; enforce the restricted rules in the policy source instead"},
	{"AuthorizationPolicy PeerAuthentication RequestAuthentication ServiceEntry Sidecar", refused, "needs Istio, and may " +
		"restrict access; write it as allow, or as a route's forwardAuth, under services: in gitops.yaml"},
	{"ServiceMonitor PodMonitor PodMonitoring Probe ScrapeConfig PrometheusRule AlertmanagerConfig GrafanaDashboard " +
		"GrafanaFolder GrafanaDatasource VMServiceScrape VMPodScrape VMRule VerticalPodAutoscaler", noticed,
		"has no effect; see the monitoring guide"},
	{"Certificate Issuer ClusterIssuer", noticed, "has no effect; routes get their own certificates"},
	{"Gateway GatewayClass", noticed, "has no effect; every node serves the routes, to the clients under allowFrom in gitops.yaml"},
	{"DNSEndpoint", noticed, "has no effect; gitopsd can keep the DNS records of routes itself"},
	{"SecretStore ClusterSecretStore", noticed, "has no effect; an ExternalSecret reads stored variables"},
	{"ResourceQuota LimitRange", noticed, "has no effect; set a quota in the policy source"},
	{"IngressRoute Route HTTPProxy", refused,
		"is a route of another proxy, and may restrict access; write it as route under services: in gitops.yaml"},
	{"ScaledObject", refused, "needs KEDA; write it as autoscale or scaleToZero under services: in gitops.yaml"},
	{"HelmChart HelmChartConfig", refused, "needs k3s; write it as a stack with format: helm and chart in gitops.yaml"},
	{"Endpoints EndpointSlice", refused, "is not supported; use a Service of type ExternalName"},
	{"CustomResourceDefinition APIService MutatingWebhookConfiguration ValidatingWebhookConfiguration " +
		"ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding CSIDriver", refused, usesAPI},
}

func findPassive(table []passive, name string) *passive {
	for i := range table {
		if strings.Contains(" "+table[i].names+" ", " "+name+" ") {
			return &table[i]
		}
	}
	return nil
}

var guardKind = regexp.MustCompile(`Policy|Middleware|Auth|Security|Firewall|Filter|Access|Plugin|RateLimit|TLSOption`)

// reportKind handles an object that is not converted.
func reportKind(o *object) {
	top, skip := o.top().get("kind"), "; remove it, or list "+o.kind+" under skip: in gitops.yaml"
	top.segments = nil
	switch p := findPassive(passiveKinds, o.kind); {
	case p == nil && isBackupKind(o.group, o.kind):
		top.add(manifest.Error, RuleKind, "belongs to a backup operator, which does not run here; set backup under services: "+
			"in gitops.yaml to keep having backups, and list %s under skip:", o.kind)
		top.offerSkip(o.kind)
	case p == nil && strings.HasSuffix(o.group, "kubefed.io"):
		top.add(manifest.Error, RuleKind, "needs KubeFed; commit its template as an ordinary object, and write its placement "+
			"and overrides as only and clusters: in gitops.yaml")
	case p == nil && strings.Contains(o.group, "falco"):
		top.add(manifest.Error, RuleKind, "%s, and list %s under skip: in gitops.yaml", falcoAdvice, o.kind)
	case p == nil && guardKind.MatchString(o.kind):
		top.add(manifest.Error, RuleKind, "may restrict access, and is not supported; set the same limits under services: in "+
			"gitops.yaml, with allow or a route's allowFrom, basicAuth or forwardAuth, and only then list %s under skip:", o.kind)
	case p == nil:
		top.add(manifest.Error, RuleKind, "is unknown, or a custom resource whose operator %s%s", usesAPI, skip)
	case p.handling == refused && strings.HasSuffix(p.reason, "gitops.yaml"):
		top.add(manifest.Error, RuleKind, "%s, and then list %s under skip:", p.reason, o.kind)
	case p.handling == refused:
		top.add(manifest.Error, RuleKind, "%s%s", p.reason, skip)
	case p.handling == noticed:
		top.notice("%s", p.reason)
	}
}

// walkFields calls visit for each field that was read to its end, and for each outermost one that was not read.
func walkFields(n node, field string, visit func(n node, field string, isRead bool)) {
	if shape := n.obj.shapes[n.value]; shape != "" {
		field = shape
	}
	if n.value.Kind == yaml.SequenceNode {
		for _, item := range n.items() {
			walkFields(item, field+"[]", visit)
		}
		return
	}
	for _, pair := range yamlfile.Pairs(n.value) {
		isWhole, isRead := n.obj.read[pair[0]]
		child := node{obj: n.obj, value: yamlfile.Deref(pair[1]), line: pair[0].Line}
		child.segments = slices.Concat(n.segments, []string{pair[0].Value})
		if isRead && !isWhole && child.value.Kind != yaml.ScalarNode {
			walkFields(child, field+"."+pair[0].Value, visit)
		} else {
			visit(child, field+"."+pair[0].Value, isRead)
		}
	}
}

// reportUnread handles the fields of a converted object that were not read.
func reportUnread(o *object) {
	walkFields(o.top(), o.kind, func(n node, field string, isRead bool) {
		if isRead || isEmpty(n.value) {
			return
		}
		_, rest, _ := strings.Cut(field, ".")
		p := findPassive(passiveFields, field)
		if p == nil && (strings.HasPrefix(field, o.kind+".") || strings.HasPrefix(field, "PodTemplate.")) {
			p = findPassive(passiveFields, "*."+rest)
		}
		switch {
		case p == nil:
			n.refuse("is unknown or not supported; check its spelling and indentation, or remove it")
		case p.handling == refused:
			n.refuse("%s", p.reason)
		case p.handling == noticed:
			n.notice("%s", p.reason)
		}
	})
}

// isEmpty reports whether a value asks for nothing.
func isEmpty(v *yaml.Node) bool {
	if v.Kind == yaml.ScalarNode {
		return yamlfile.IsNull(v) || v.Value == "" || v.Value == "false"
	}
	return len(v.Content) == 0
}
