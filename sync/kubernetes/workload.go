package kubernetes

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const clusterDomain = "cluster.local"

// workload is a service that is being built from an object with a pod template.
type workload struct {
	manifest.Service //inplace:ok it is being built, and nothing else has it yet
	obj              *object
	pod              node // the PodSpec
	labels           map[string]string
	annotations      map[string]string
	account          string
	ports            []manifest.FrontendPort // of its containers, with the number in Target
	volumes          map[string]volume
	ordinary         int // the number of its first containers that are neither init containers nor native sidecars

	keys    map[string]any  // its x-gitops
	sources map[string]node // by dotted key of x-gitops, the field that it was made from

	routes  map[string]servedRoute // by the hash of all but their clients
	guarded []guardedPort          //inplace:ok they are collected for one workload

	wantedOrder [2]bool // StartFirst of its updates and rollbacks, before limitOverlap
}

// set adds a key of x-gitops.
func (w *workload) set(key string, value any, from node) { w.keys[key], w.sources[key] = value, from }

// readWorkload converts an object that has pods.
func (c *converter) readWorkload(o *object) {
	w := &workload{obj: o, keys: map[string]any{}, sources: map[string]node{}, volumes: map[string]volume{}}
	w.routes = map[string]servedRoute{}
	w.Name, w.Replicas = c.names[o], 1
	if w.Name == "" {
		return // reported by nameWorkloads
	}
	c.out.Origins[w.Name] = o.top().pos()
	spec := o.top().get("spec")
	if o.kind == "CronJob" {
		w.readSchedule(spec)
		spec = spec.get("jobTemplate.spec")
	}
	template := spec.get("template").as("PodTemplate")
	if o.kind == "Pod" {
		template = o.top()
	}
	w.pod = template.get("spec").as("PodSpec")
	w.labels, w.annotations = template.get("metadata.labels").stringMap(), template.get("metadata.annotations").stringMap()
	if o.group == "apps" && !spec.get("selector").selector().matches(w.labels) {
		spec.get("selector").refuse("does not match the labels of spec.template; make them agree")
	}
	w.Update.Parallelism, w.Restart.Condition = 1, manifest.RestartAny
	w.Hostname = w.hostPrefix() + "-{{.Pod.Generation}}"
	restart := w.pod.get("restartPolicy").oneOf("Always", "OnFailure", "Never")
	switch o.kind {
	case "Pod":
		w.Hostname = w.hostPrefix()
		if restart != "Always" {
			w.Mode, w.Restart.Condition = manifest.ReplicatedJob, manifest.RestartOnFailure
		}
		if restart == "Never" {
			w.Restart.Condition = manifest.RestartNever
		}
	case "Job", "CronJob":
		w.readJob(spec.as("JobSpec"))
	case "StatefulSet":
		c.readStatefulSet(w, spec)
	case "DaemonSet":
		w.Mode = manifest.Global
		w.readStrategy(spec.get("updateStrategy"), "0", "1")
	default:
		w.Replicas = spec.get("replicas").count(1)
		w.readStrategy(spec.get("strategy"), "25%", "25%")
		w.Update.Deadline = spec.get("progressDeadlineSeconds").seconds(600)
	}
	if !w.Job() && o.kind != "Pod" {
		w.Update.Monitor = spec.get("minReadySeconds").seconds(0)
	}
	w.Rollback = w.Update
	c.readPod(w)
	if len(w.Containers) > 0 {
		c.labelAnnotations(w)
		c.addMetadata(w, o.top())
		c.addMetadata(w, template)
		c.workloads = append(c.workloads, w)
	}
}

var checksumAnnotation = regexp.MustCompile(`(?i)checksum|hash|sha\d`)

// labelAnnotations makes a changed annotation replace the pods. It omits checksums and secrets, which could be guessed
// from the label; a change of the data itself replaces them anyway.
func (c *converter) labelAnnotations(w *workload) {
	annotations := maps.Clone(w.annotations)
	maps.DeleteFunc(annotations, func(name, value string) bool {
		return name == indexAnnotation || c.mayRevealSecret(name, value)
	})
	if len(annotations) > 0 {
		w.Main().Labels = map[string]string{"pod-annotations": manifest.Hash(annotations)[:12]}
	}
}

func (c *converter) mayRevealSecret(name, value string) bool {
	return checksumAnnotation.MatchString(name) || c.hasGenerated(value) || sops.HasCiphertext([]byte(value))
}

// addMetadata passes the labels and annotations of an object or its pod template on to policy.
func (c *converter) addMetadata(w *workload, owner node) {
	read := func(n node) map[string]string {
		out := map[string]string{}
		if !n.whole().exists() || n.value.Kind != yaml.MappingNode {
			return out
		}
		for _, pair := range yamlfile.Pairs(n.value) {
			name := pair[0].Value
			out[name] = yamlfile.Deref(pair[1]).Value
			if c.mayRevealSecret(name, out[name]) {
				out[name] = "***"
			}
		}
		return out
	}
	metadata := owner.get("metadata")
	c.out.AddMetadata(w.Name, manifest.Metadata{
		Labels: read(metadata.get("labels")), Annotations: read(metadata.get("annotations")),
	})
}

func (w *workload) readStrategy(strategy node, surge, unavailable string) {
	rolling := strategy.get("rollingUpdate")
	more, fewer := rolling.get("maxSurge").share(surge, w.Replicas), rolling.get("maxUnavailable").share(unavailable, w.Replicas)
	switch strategy.get("type").oneOf("RollingUpdate", "Recreate", "OnDelete") {
	case "Recreate":
		w.Update.Parallelism = 0
	case "OnDelete":
		strategy.get("type").notice("is OnDelete, but tasks are updated one by one; use approval in gitops.yaml to wait")
	default:
		w.Update.StartFirst, w.Update.Parallelism = more > 0, max(1, cmp.Or(more, fewer))
	}
}

// limitOverlap makes an old task stop first if the new one would use its data or its ports on the host.
func (c *converter) limitOverlap(w *manifest.Service) {
	isBound := w.NetworkMode == "host" || w.Exclusive
	for i := range w.Containers {
		isBound = isBound || !w.ShareData && slices.ContainsFunc(w.Containers[i].Mounts, func(m manifest.Mount) bool {
			return !m.ReadOnly && c.out.IsLocalData(m)
		})
	}
	if isBound {
		w.Update.StartFirst, w.Rollback.StartFirst = false, false
	}
}

func (c *converter) readStatefulSet(w *workload, spec node) {
	w.Replicas, w.Hostname = spec.get("replicas").count(1), w.hostPrefix()+"-{{.Pod.Ordinal}}"
	if name := spec.get("serviceName").str(); name != "" {
		w.Domainname = serviceDomain(w.obj.namespace, name)
	}
	strategy := spec.get("updateStrategy")
	w.readStrategy(strategy, "0", "1")
	partition := strategy.get("rollingUpdate.partition").count(0)
	// Members that need a quorum to become ready must start together.
	if spec.get("podManagementPolicy").oneOf("OrderedReady", "Parallel") == "OrderedReady" {
		w.set("stateful", map[string]any{"partition": min(partition, w.Replicas)}, spec)
	} else if partition > 0 {
		strategy.get("rollingUpdate.partition").refuse("needs podManagementPolicy: OrderedReady; remove one of them")
	}
	if start := spec.get("ordinals.start"); start.count(0) != 0 {
		start.refuse("must be 0")
	}
	c.readRetention(w, spec)
	for _, template := range spec.get("volumeClaimTemplates").items() {
		w.volumes[template.get("metadata").whole().get("name").str()] = volume{mount: c.readClaimTemplate(w, template)}
	}
}

func (w *workload) readSchedule(spec node) {
	schedule := map[string]any{
		"cron": spec.get("schedule").str(), "timezone": spec.get("timeZone").str(), "suspend": spec.get("suspend").isTrue(),
		"concurrency": strings.ToLower(spec.get("concurrencyPolicy").oneOf("Allow", "Forbid", "Replace")),
		"history":     min(max(1, spec.get("successfulJobsHistoryLimit").count(manifest.DefaultHistory)), 100),
	}
	if late := spec.get("startingDeadlineSeconds").seconds(0); late > 0 {
		schedule["startingDeadline"] = late.String()
	}
	w.set("schedule", schedule, spec.get("schedule"))
}

func (w *workload) readJob(spec node) {
	parallelism := spec.get("parallelism").count(1)
	w.Mode, w.Replicas = manifest.ReplicatedJob, spec.get("completions").count(parallelism)
	w.Restart = manifest.RestartPolicy{
		Condition: manifest.RestartOnFailure, MaxAttempts: spec.get("backoffLimit").count(manifest.DefaultBackoffLimit),
	}
	if w.Restart.MaxAttempts == 0 {
		w.Restart.Condition = manifest.RestartNever
	}
	limits := map[string]any{}
	if parallelism > 0 && parallelism < w.Replicas {
		limits["parallelism"] = parallelism
	}
	if deadline := cmp.Or(spec.get("activeDeadlineSeconds").seconds(0), w.pod.get("activeDeadlineSeconds").seconds(0)); deadline > 0 {
		limits["deadline"] = deadline.String()
	}
	w.set("job", limits, spec)
	if spec.get("completionMode").oneOf("NonIndexed", "Indexed") == "Indexed" {
		w.Hostname, w.annotations[indexAnnotation] = w.hostPrefix()+"-{{.Pod.Ordinal}}", manifest.FieldOrdinal
	}
	if spec.get("suspend").isTrue() && w.obj.kind == "Job" {
		w.Replicas = 0
	}
}

// applyJobRules makes a job wait for all its ordinary containers, and run again only if its own manifest changes.
func (c *converter) applyJobRules(w *workload, s *manifest.Service) {
	if !s.Job() {
		return
	}
	for i := 1; i < w.ordinary; i++ {
		s.Containers[i].MustComplete = true
	}
	if isHook := s.Release != "" || len(annotatedPhases(w.obj)) > 0; s.Schedule == nil && !isHook {
		spec, _ := w.obj.plain().(map[string]any)
		own := []any{c.withoutGenerated(spec["spec"]), w.obj.namespace, c.entry.Services[w.Name]}
		for i := range s.Containers {
			own = append(own, s.Containers[i].Name, c.entry.ImageOf(s.Containers[i].Name))
		}
		s.Definition = manifest.Hash(own)[:12]
	}
}

// withoutGenerated blanks the texts that contain a generated value, which a client does not know.
func (c *converter) withoutGenerated(value any) any {
	switch v := value.(type) {
	case string:
		if c.hasGenerated(v) {
			return ""
		}
	case []any:
		for i := range v {
			v[i] = c.withoutGenerated(v[i])
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			v[key] = c.withoutGenerated(v[key])
		}
	}
	return value
}

const indexAnnotation = "batch.kubernetes.io/job-completion-index"

// readPod converts the PodSpec.
func (c *converter) readPod(w *workload) {
	pod := w.pod
	w.account = cmp.Or(pod.get("serviceAccountName").str(), pod.get("serviceAccount").str(), "default")
	w.StopGrace = max(pod.get("terminationGracePeriodSeconds").seconds(30), 1) // 0 would mean the default
	c.readPodNetwork(w)
	if pod.get("hostPID").isTrue() {
		w.PID, c.out.Origins[w.Name+".pid"] = "host", pod.get("hostPID").pos()
	}
	if pod.get("hostIPC").isTrue() {
		w.IPC, c.out.Origins[w.Name+".ipc"] = "host", pod.get("hostIPC").pos()
	}
	if pod.get("hostUsers").isFalse() {
		pod.get("hostUsers").notice("has no effect; the pod runs without a user namespace")
	}
	pod.get("os.name").oneOf("linux")
	security := pod.get("securityContext")
	if group := security.get("fsGroup"); group.exists() {
		w.FSGroup = new(uint32(group.number(0, maxID)))
	}
	for _, sysctl := range security.get("sysctls").items() {
		if w.Sysctls == nil {
			w.Sysctls, c.out.Origins[w.Name+".sysctls"] = map[string]string{}, sysctl.pos()
		}
		w.Sysctls[sysctl.get("name").str()] = sysctl.get("value").str()
	}
	w.readPlacement()
	for _, v := range pod.get("volumes").items() {
		if name := v.as("Volume").get("name").str(); w.volumes[name].mount.Kind == "" { // a claim template wins
			w.volumes[name] = c.readVolume(w, v)
		} else {
			c.readVolume(w, v)
		}
	}
	c.readContainers(w)
}

func serviceDomain(namespace, name string) string {
	return name + "." + namespace + ".svc." + clusterDomain
}

func (c *converter) readPodNetwork(w *workload) {
	pod, namespace := w.pod, w.obj.namespace
	if name := pod.get("hostname").str(); name != "" && w.obj.kind != "StatefulSet" {
		w.Hostname = name
	}
	if name := pod.get("subdomain").str(); name != "" && w.obj.kind != "StatefulSet" {
		w.Domainname = serviceDomain(namespace, name)
	}
	for _, alias := range pod.get("hostAliases").items() {
		address := alias.get("ip").str()
		for _, name := range alias.get("hostnames").strings() {
			w.ExtraHosts = append(w.ExtraHosts, name+"="+address)
		}
	}
	slices.Sort(w.ExtraHosts)
	config, policy := pod.get("dnsConfig"), pod.get("dnsPolicy")
	w.DNS = manifest.DNS{Servers: config.get("nameservers").strings(), Search: config.get("searches").strings()}
	for _, option := range config.get("options").items() {
		w.DNS.Options = append(w.DNS.Options, strings.TrimSuffix(option.get("name").str()+":"+option.get("value").str(), ":"))
	}
	usesCluster := strings.HasPrefix(policy.oneOf("ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"), "Cluster")
	if pod.get("hostNetwork").isTrue() {
		w.NetworkMode, w.Hostname, w.Domainname = "host", "", ""
		c.out.Origins[w.Name+".networkMode"] = pod.get("hostNetwork").pos()
		if usesCluster = policy.str() == "ClusterFirstWithHostNet"; usesCluster {
			w.DNS.Network = c.network
		}
	} else {
		w.Networks = []manifest.Attachment{{Network: c.network}}
	}
	if !usesCluster {
		return
	}
	w.DNS.Domain, w.DNS.Servers = clusterDomain, nil // further servers would only be fallbacks
	w.DNS.Search = append([]string{namespace + ".svc." + clusterDomain, "svc." + clusterDomain, clusterDomain}, w.DNS.Search...)
	if !slices.ContainsFunc(w.DNS.Options, func(o string) bool { return strings.HasPrefix(o, "ndots:") }) {
		w.DNS.Options = append(w.DNS.Options, "ndots:5")
	}
}

// findPort returns the container port that a number or a name stands for, or 0.
func (w *workload) findPort(text, protocol string) uint16 {
	if number, err := strconv.ParseUint(text, 10, 16); err == nil {
		return uint16(number)
	}
	for _, p := range w.ports {
		if p.Name == text && p.Protocol == protocol {
			return p.Target
		}
	}
	return 0
}

func (n node) protocol() string { return strings.ToLower(n.oneOf("TCP", "UDP", "SCTP")) }

// publish adds a port of the host.
func (w *workload) publish(p manifest.Port) {
	if p.Protocol == "tcp" {
		p.Protocol = ""
	}
	if at, found := slices.BinarySearchFunc(w.Ports, p, manifest.ComparePorts); !found && w.NetworkMode == "" {
		w.Ports = slices.Insert(w.Ports, at, p)
	}
}
