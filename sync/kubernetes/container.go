package kubernetes

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	imageref "github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// readContainers converts the containers of a pod. The main one gets the service's name, and the others SERVICE-NAME.
func (c *converter) readContainers(w *workload) {
	regular, first := w.pod.get("containers").items(), w.pod.get("initContainers").items()
	if len(regular) == 0 {
		w.pod.get("containers").refuse("is missing; add a container")
		return
	}
	main := 0
	// The deployed one wins, because names in the state and the logs depend on it.
	for _, name := range []string{w.annotations["kubectl.kubernetes.io/default-container"], c.deployed[w.Name].Main} {
		if at := slices.IndexFunc(regular, func(n node) bool { return n.get("name").str() == name }); at >= 0 && name != "" {
			main = at
		}
	}
	regular = slices.Concat(regular[main:main+1], regular[:main], regular[main+1:])
	if name := regular[0].get("name").str(); name != w.Name && name != "" {
		if c.out.MainContainers == nil {
			c.out.MainContainers = map[string]string{}
		}
		c.out.MainContainers[w.Name] = name
	}
	for _, n := range slices.Concat(regular, first) {
		c.readPorts(w, n.as("Container"))
	}
	// Each init container, and then each regular one, waits for the init container before it.
	var previous []manifest.Dependency
	var early []manifest.Container
	for _, n := range first {
		k := c.readContainer(w, n, w.Name+"-"+n.get("name").str())
		k.InitContainer, k.DependsOn = !n.get("restartPolicy").exists(), previous
		n.get("restartPolicy").oneOf("Always")
		previous = []manifest.Dependency{{Service: k.Name, Condition: manifest.Completed}}
		if k.Startup != nil {
			previous[0].Condition = manifest.Healthy
		} else if !k.InitContainer {
			previous[0].Condition = manifest.Started
		}
		early = append(early, k)
	}
	for i, n := range regular {
		name := w.Name
		if i > 0 {
			name += "-" + n.get("name").str()
		}
		k := c.readContainer(w, n, name)
		k.DependsOn = previous
		w.Containers = append(w.Containers, k)
	}
	w.ordinary = len(regular)
	sharesPIDs := w.pod.get("shareProcessNamespace").isTrue()
	for i := 1; i < len(w.Containers) && sharesPIDs; i++ {
		w.Containers[i].PIDFrom = manifest.ContainerRef{Service: w.Name, Container: w.Name}
	}
	w.Containers = append(w.Containers, early...)
}

func (c *converter) readPorts(w *workload, container node) {
	for _, n := range container.get("ports").items() {
		p := manifest.FrontendPort{
			Name: n.get("name").str(), Target: n.get("containerPort").port(), Protocol: n.get("protocol").protocol(),
		}
		w.ports = append(w.ports, p)
		if host, address := n.get("hostPort").port(), n.get("hostIP").str(); host != 0 {
			c.out.Origins[w.Name+".ports"] = n.pos()
			w.publish(manifest.Port{
				HostIP: address, Published: host, Target: p.Target, Protocol: p.Protocol, Mode: manifest.PortModeHost,
			})
		}
	}
}

func (c *converter) readContainer(w *workload, n node, name string) manifest.Container {
	k := manifest.Container{
		Name: name, WorkingDir: n.get("workingDir").str(), TTY: n.get("tty").isTrue(), StdinOpen: n.get("stdin").isTrue(),
		Health: &manifest.Health{Disabled: true}, ScratchVolumes: true, StopSignal: n.get("lifecycle.stopSignal").str(),
	}
	n.get("name").str()
	if name != w.Name {
		c.out.Origins[name] = n.pos()
	}
	for field, path := range map[string]string{
		"image": "image", "resources": "resources", "env": "env", "privileged": "securityContext.privileged",
		"capAdd": "securityContext.capabilities", "securityOpt": "securityContext", "user": "securityContext",
	} {
		c.out.Origins[name+"."+field] = n.get(path).pos()
	}
	image := cmp.Or(c.entry.ImageOf(name), strings.TrimSpace(n.get("image").str()))
	if named, err := imageref.ParseNormalizedNamed(image); err == nil {
		k.Image = imageref.TagNameOnly(named).String()
	} else if m := variables.PipelineReference.FindStringSubmatch(n.get("image").str()); m != nil {
		n.get("image").refuse("has the placeholder %s; set substitute: true and vars: {%s: VALUE} for the stack in gitops.yaml",
			m[0], m[1])
	} else if sealed := manifest.Placeholders(n.get("image").str()); len(sealed) > 0 {
		c.in.Values.RefuseSealed(sealed[0], "an image", n.get("image").pos())
	} else {
		n.get("image").refuse("is %q, which is not an image reference: %v; correct it, or set image under services: in gitops.yaml",
			n.get("image").str(), err)
	}
	if policy := n.get("imagePullPolicy").oneOf("IfNotPresent", "Always", "Never"); policy != "IfNotPresent" {
		k.PullPolicy = strings.ToLower(policy)
	}
	k.Resources = readResources(n.get("resources"))
	if k.Resources.Generic != nil {
		k.CDIDevices = []string{nvidiaGPU + "=all"}
	}
	c.in.Settings.ApplyResourceDefaults(c.out, name, &k.Resources)
	c.readEnvironment(w, &k, n)
	readSecurity(w, &k, n.get("securityContext"))
	for _, m := range n.get("volumeMounts").items() {
		c.mountVolume(w, &k, m)
	}
	slices.SortStableFunc(k.Mounts, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
	slices.SortStableFunc(k.Secrets, func(a, b manifest.SecretUse) int { return strings.Compare(a.Target, b.Target) })
	k.Probe, k.Readiness = w.readProbe(&k, n.get("livenessProbe")), w.readProbe(&k, n.get("readinessProbe"))
	if k.Startup = w.readProbe(&k, n.get("startupProbe")); k.Startup != nil {
		k.Startup.Timing.StartPeriod = 0 // the node adds the time that it may take
	}
	if command := n.get("lifecycle.postStart.exec.command").strings(); command != nil {
		k.PostStart = []manifest.LifecycleHook{{Command: command}}
	}
	k.StopDelay = min(n.get("lifecycle.preStop.sleep.seconds").seconds(0), w.StopGrace)
	if command := n.get("lifecycle.preStop.exec.command").strings(); command != nil {
		k.PreStop = []manifest.LifecycleHook{{Command: command}}
	}
	return k
}

const nvidiaGPU = "nvidia.com/gpu"

func readResources(n node) (r manifest.Resources) {
	const nanoCPU = 1e9
	read := func(list node) (cpu manifest.CPU, memory manifest.Bytes) {
		for _, name := range list.keys() {
			v := list.key(name)
			switch name {
			case "cpu":
				cpu = manifest.CPU(v.quantity(nanoCPU))
			case "memory":
				memory = manifest.Bytes(v.quantity(1))
			case nvidiaGPU:
				if count := v.count(0); count > 0 {
					r.Generic = map[string]int64{"gpu": int64(count)}
					v.notice("needs a node with --generic-resource gpu=N, and gets all its GPUs")
				}
			case "ephemeral-storage":
				v.notice("has no effect")
			default:
				v.refuse("needs a Kubernetes device plugin; mount the device as a hostPath in a privileged container")
			}
		}
		return cpu, memory
	}
	r.CPU, r.Memory = read(n.get("limits"))
	r.ReserveCPU, r.ReserveMemory = read(n.get("requests"))
	if !n.get("requests.cpu").exists() {
		r.ReserveCPU = r.CPU
	}
	if !n.get("requests.memory").exists() {
		r.ReserveMemory = r.Memory
	}
	r.MemorySwap = r.Memory // pods do not swap
	return r
}

// readSecurity converts a container's security context, with the defaults of its pod.
func readSecurity(w *workload, k *manifest.Container, own node) {
	inherit := func(path string) node {
		fallback := w.pod.get("securityContext").get(path)
		if !own.get(path).exists() {
			return fallback
		}
		return own.get(path)
	}
	id := func(n node) string { return strconv.FormatInt(n.number(0, maxID), 10) }
	user, group := inherit("runAsUser"), inherit("runAsGroup")
	switch {
	case user.exists() && group.exists():
		k.User = id(user) + ":" + id(group)
	case user.exists():
		k.User = id(user)
	case group.exists():
		k.Groups = append(k.Groups, id(group))
		group.notice("is only a supplementary group, unless runAsUser is set too")
	}
	for _, group := range w.pod.get("securityContext.supplementalGroups").whole().items() {
		k.Groups = append(k.Groups, id(group))
	}
	if w.FSGroup != nil {
		k.Groups = append(k.Groups, strconv.FormatUint(uint64(*w.FSGroup), 10))
	}
	k.NonRoot, k.Privileged = inherit("runAsNonRoot").isTrue(), own.get("privileged").isTrue()
	k.ReadOnly, k.NoNewPrivs = own.get("readOnlyRootFilesystem").isTrue(), own.get("allowPrivilegeEscalation").isFalse()
	own.get("procMount").oneOf("Default")
	capabilities := func(n node) (out []string) {
		for _, name := range n.strings() {
			out = append(out, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
		}
		slices.Sort(out)
		return slices.Compact(out)
	}
	k.CapAdd, k.CapDrop = capabilities(own.get("capabilities.add")), capabilities(own.get("capabilities.drop"))
	if inherit("seccompProfile.type").oneOf("RuntimeDefault", "Unconfined") == "Unconfined" {
		k.SecurityOpt = []string{"seccomp=unconfined"}
	}
}

// readProbe converts a probe, which may be absent.
func (w *workload) readProbe(k *manifest.Container, n node) *manifest.Probe {
	if !n.as("Probe").exists() || isEmpty(n.value) {
		return nil
	}
	p := &manifest.Probe{Delay: n.get("initialDelaySeconds").seconds(0), Timing: manifest.Health{
		Interval: cmp.Or(n.get("periodSeconds").seconds(0), 10*second), StartInterval: second,
		Timeout: cmp.Or(n.get("timeoutSeconds").seconds(0), second), Retries: cmp.Or(n.get("failureThreshold").count(0), 3),
	}}
	p.Timing.StartPeriod = p.Delay
	if threshold := n.get("successThreshold"); threshold.count(1) > 1 {
		threshold.notice("has no effect; one success is enough")
	}
	var action node
	switch {
	case n.get("exec").exists():
		for _, word := range n.get("exec.command").strings() {
			p.Exec = append(p.Exec, expand(word, func(name string) (string, bool) {
				value, ok := k.Env[name]
				return value, ok && len(manifest.Placeholders(value)) == 0 && !manifest.HasFields(value)
			}))
		}
		if len(p.Exec) == 0 {
			n.get("exec").refuse("has no command")
		}
		return p
	case n.get("httpGet").exists():
		action = n.get("httpGet")
		p.HTTP = "/" + strings.TrimPrefix(action.get("path").str(), "/")
		p.HTTPS = action.get("scheme").oneOf("HTTP", "HTTPS") == "HTTPS"
		for _, header := range action.get("httpHeaders").items() {
			if p.Headers == nil {
				p.Headers = map[string]string{}
			}
			p.Headers[header.get("name").str()] = header.get("value").str()
		}
	case n.get("tcpSocket").exists():
		action, p.TCP = n.get("tcpSocket"), true
	case n.get("grpc").exists():
		action, p.GRPC = n.get("grpc"), new(n.get("grpc.service").str())
	default:
		n.refuse("needs one of exec, httpGet, tcpSocket and grpc")
		return nil
	}
	if host := action.get("host"); host.str() != "" && w.NetworkMode != "host" {
		host.refuse("is not supported; probes go to the pod")
	}
	if p.Port = w.findPort(action.get("port").str(), "tcp"); p.Port == 0 {
		action.get("port").refuse("is %q; use a number, or the name of a container port", action.get("port").str())
	}
	return p
}
