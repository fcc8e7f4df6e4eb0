package ecs

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

func seconds(n *fields.Node, fallback int) manifest.Duration {
	return manifest.Duration(n.Number(fallback, maxNumber)) * manifest.Duration(time.Second)
}

func megabytes(n *fields.Node) manifest.Bytes { return manifest.Bytes(n.Number(0, maxNumber)) << 20 }

func (t *task) readContainer(n *fields.Node) manifest.Container {
	k := manifest.Container{Name: t.containers[n.Get("name").Str()], Env: map[string]string{}, ScratchVolumes: true}
	get := func(key string) *fields.Node { return t.stack.Track(k.Name+"."+key, n.Get(key)) }
	image := get("image")
	if override := t.stack.ImageOverride(k.Name); override != "" {
		image.Ignore()
		k.Image = override
	} else if strings.Contains(image.Str(), "${") {
		image.Refuse("is %.200q, with a placeholder; in gitops.yaml, set substitute: true for the stack, and the variable under vars:",
			image.Text)
	} else {
		k.Image = t.stack.Image(image.Str(), image)
	}
	k.User, k.WorkingDir = get("user").Str(), n.Get("workingDirectory").Str()
	k.Privileged, k.ReadOnly = get("privileged").Bool(false), n.Get("readonlyRootFilesystem").Bool(false)
	k.TTY, k.StdinOpen = n.Get("pseudoTerminal").Bool(false), n.Get("interactive").Bool(false)
	if words := n.Sealables("entryPoint"); words != nil {
		k.Entrypoint = &words
	}
	if words := n.Sealables("command"); words != nil {
		k.Command = &words
	}
	k.Optional = !isEssential(n)
	k.EndsRun = isEssential(n) && t.Restart.Condition == manifest.RestartNever
	if restarts := n.Get("restartPolicy").Get("enabled").Bool(false); k.Optional && !restarts {
		k.Restart = &manifest.RestartPolicy{Condition: manifest.RestartNever}
	}
	k.Resources = manifest.Resources{Memory: megabytes(n.Get("memory")), ReserveCPU: cores(n.Get("cpu").Number(0, maxNumber))}
	k.Resources.ReserveMemory = cmp.Or(megabytes(n.Get("memoryReservation")), k.Resources.Memory)
	t.StopGrace = max(t.StopGrace, seconds(n.Get("stopTimeout"), 30), 1)
	check := n.Get("healthCheck")
	k.Health = &manifest.Health{
		Test: check.Sealables("command"), Interval: seconds(check.Get("interval"), 30), Timeout: seconds(check.Get("timeout"), 5),
		Retries: check.Get("retries").Number(3, maxNumber), StartPeriod: seconds(check.Get("startPeriod"), 0),
	}
	if test := k.Health.Test; !check.Exists() {
		k.Health = &manifest.Health{Disabled: true} // ECS ignores the image's check
	} else if len(test) < 2 || test[0] != "CMD" && test[0] != "CMD-SHELL" {
		check.Refuse("needs a command that begins with CMD or CMD-SHELL")
	}
	for _, d := range n.All("dependsOn") {
		if slices.Contains(t.logRouters, d.Get("containerName").Str()) {
			d.Ignore()
			continue
		}
		if d.Get("condition").Str() == "SUCCESS" {
			t.mustSucceed = append(t.mustSucceed, t.containers[d.Get("containerName").Str()])
		}
		conditions := map[string]manifest.Condition{"START": manifest.Started, "HEALTHY": manifest.Healthy}
		k.DependsOn = append(k.DependsOn, manifest.Dependency{
			Service:   t.containerNamed(d.Get("containerName")),
			Condition: cmp.Or(conditions[d.Get("condition").OneOf("START", "HEALTHY", "SUCCESS", "COMPLETE")], manifest.Completed),
		})
	}
	for _, label := range n.Entries("dockerLabels") {
		if k.Labels == nil {
			k.Labels = map[string]string{}
		}
		k.Labels[label.Key] = label.Str()
	}
	t.readEnvironment(&k, n)
	t.readLinux(&k, n)
	t.readNetwork(n)
	for _, point := range n.All("mountPoints") {
		m, ok := t.volumes[point.Get("sourceVolume").Str()]
		m.Target, m.ReadOnly = path.Join("/", point.Get("containerPath").Str()), point.Get("readOnly").Bool(false)
		if !ok {
			point.Get("sourceVolume").Refuse("names no volume of the task")
		}
		t.stack.Track(k.Name+".mounts["+m.Target+"]", point)
		k.Mounts = append(k.Mounts, m)
	}
	return k
}

func (t *task) containerNamed(n *fields.Node) string {
	if t.containers[n.Str()] == "" {
		n.Refuse("names no container of the task")
	}
	return t.containers[n.Str()]
}

func (t *task) readEnvironment(k *manifest.Container, n *fields.Node) {
	for _, file := range slices.Backward(n.All("environmentFiles")) { // the first one wins
		file.Get("type").OneOf("s3")
		from := file.Get("value")
		if name := path.Base(from.Str()); t.stack.Resources.HasKeys(name) {
			maps.Copy(k.Env, t.stack.Resources.StoredKeys(name, from.Pos()))
		} else {
			from.Refuse("is in S3; download it, and run `gitopsctl var import --stack %s --env-file %s FILE`", t.stack.Out.Name, manifest.ShellWord(name))
		}
	}
	for _, v := range n.All("environment") {
		k.Env[v.Get("name").Str()] = t.stack.Track(k.Name+".env["+v.Get("name").Str()+"]", v).Get("value").Sealable()
	}
	for _, v := range n.All("secrets") {
		k.Env[v.Get("name").Str()] = t.readSecret(v.Get("name").Str(), v.Get("valueFrom"))
	}
}

func (t *task) readLinux(k *manifest.Container, n *fields.Node) {
	linux := t.stack.Track(k.Name+".capAdd", n.Get("linuxParameters"))
	k.CapAdd = render.Capabilities(linux.Get("capabilities").Strings("add"))
	k.CapDrop = render.Capabilities(linux.Get("capabilities").Strings("drop"))
	k.Init, k.Resources.ShmSize = linux.Get("initProcessEnabled").Bool(false), megabytes(linux.Get("sharedMemorySize"))
	for _, d := range linux.All("devices") {
		device := manifest.Device{Source: t.stack.Track(k.Name+".devices", d).Get("hostPath").Str()}
		device.Target = cmp.Or(d.Get("containerPath").Str(), device.Source)
		for _, permission := range d.All("permissions") {
			device.Permissions += permission.OneOf("read", "write", "mknod")[:1]
		}
		k.Devices = append(k.Devices, device)
	}
	for _, m := range linux.All("tmpfs") {
		k.Mounts = append(k.Mounts, manifest.Mount{
			Kind: manifest.MountTmpfs, Target: path.Join("/", m.Get("containerPath").Str()), Size: megabytes(m.Get("size")),
			Options: strings.Join(m.Strings("mountOptions"), ","),
		})
	}
	limit := func(n *fields.Node) int64 {
		if n.Str() == "-1" {
			return -1
		}
		return int64(n.Number(0, maxNumber))
	}
	for _, u := range n.All("ulimits") {
		k.Ulimits = append(k.Ulimits, manifest.Ulimit{Name: u.Get("name").Str(), Soft: limit(u.Get("softLimit")), Hard: limit(u.Get("hardLimit"))})
	}
	for _, option := range n.All("dockerSecurityOptions") {
		k.NoNewPrivs = option.OneOf("no-new-privileges") != ""
	}
}

// readNetwork adds a container's settings to the network namespace that the task's containers share.
func (t *task) readNetwork(n *fields.Node) {
	others := slices.Clone(t.Expose)
	for _, p := range n.All("portMappings") {
		target, published, protocol := p.Get("containerPort").Port(), p.Get("hostPort").Port(), p.Get("protocol").OneOf("tcp", "udp")
		name := strconv.Itoa(int(target)) + "/" + protocol
		t.Expose = append(t.Expose, name)
		if target == 0 || slices.Contains(others, name) {
			p.Refuse("needs a containerPort that no other container has, because they share one network namespace")
		}
		dynamic := manifest.DynamicPort{Name: strconv.Itoa(int(target)), Target: target}
		switch t.stack.Track(t.Name+".ports", p); {
		case t.mode != "bridge": // the task's own address has the port
		case published != 0:
			t.Ports = append(t.Ports, manifest.Port{
				Published: published, Target: target, Protocol: strings.TrimPrefix(protocol, "tcp"), Mode: manifest.PortModeHost,
			})
		case !slices.Contains(t.DynamicPorts, dynamic):
			t.DynamicPorts = append(t.DynamicPorts, dynamic)
		}
	}
	for _, link := range n.Strings("links") {
		t.ExtraHosts = append(t.ExtraHosts, link[strings.LastIndex(link, ":")+1:]+"=127.0.0.1")
	}
	for _, host := range n.All("extraHosts") {
		t.ExtraHosts = append(t.ExtraHosts, host.Get("hostname").Str()+"="+host.Get("ipAddress").Str())
	}
	for _, control := range n.All("systemControls") {
		if t.Sysctls == nil {
			t.Sysctls = map[string]string{}
		}
		t.Sysctls[control.Get("namespace").Str()] = t.stack.Track(t.Name+".sysctls", control).Get("value").Str()
	}
	t.Hostname = cmp.Or(t.Hostname, n.Get("hostname").Str())
	t.DNS.Servers, t.DNS.Search = append(t.DNS.Servers, n.Strings("dnsServers")...), append(t.DNS.Search, n.Strings("dnsSearchDomains")...)
}
