package nomad

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// task is a container that is being built.
type task struct {
	*group
	at             *fields.Node
	k              manifest.Container //inplace:ok it is being built, and nothing else has it yet
	runtime        map[string]string  // what ${...} can name besides the environment
	hasEnvTemplate bool
}

const (
	maxMegabytes = 1 << 30
	core         = 1e9
)

func (t *task) read() {
	k, n := &t.k, t.at
	t.stack.Out.Origins[k.Name+".image"] = n.Pos()
	if k.Name != t.Name {
		t.stack.Track(k.Name, n)
	}
	k.Health, k.ScratchVolumes = &manifest.Health{Disabled: true}, true
	k.User, k.StopSignal = t.stack.Track(k.Name+".user", n.Get("user")).Str(), n.Get("kill_signal").Str()
	t.StopGrace = max(t.StopGrace, n.Get("kill_timeout").Duration(5*time.Second), 1)
	logs := n.Get("logs")
	k.Logging = manifest.Logging{
		MaxFile: logs.Get("max_files").Number(0, maxCount), MaxSize: megabytes(logs.Get("max_file_size"), 0), Off: logs.Get("disabled").Bool(false),
	}
	t.readResources(t.stack.Track(k.Name+".resources", n.Get("resources")))
	t.readConstraints(n)
	t.hasEnvTemplate = slices.ContainsFunc(n.All("template"), func(n *fields.Node) bool { return n.Get("env").Bool(false) })
	t.addRuntimeVariables()
	t.readFiles()
	config := n.Get("config")
	var command []string
	for _, word := range append(config.All("command"), config.All("args")...) {
		command = append(command, t.expand(word))
	}
	if command != nil {
		k.Command = &command
	}
	switch driver := n.Get("driver"); driver.OneOf("", "docker", "podman", "exec", "exec2", "raw_exec") {
	case "":
		if config.Ignore(); !driver.Exists() {
			driver.Refuse("is missing")
		}
	case "docker", "podman":
		t.readDocker(config)
	default:
		t.readExec(config, driver)
	}
	k.CapAdd = render.Capabilities(config.Strings("cap_add"))
	k.CapDrop = render.Capabilities(config.Strings("cap_drop"))
	t.stack.Out.Origins[k.Name+".capAdd"] = config.Pos()
	k.WorkingDir = cmp.Or(t.constant(config.Get("work_dir")), k.WorkingDir)
	for key, mode := range map[string]*string{"pid": &t.PID, "ipc": &t.IPC} {
		if t.stack.Track(t.Name+"."+key, config.Get(key+"_mode")).OneOf("private", "host") == "host" {
			*mode = "host"
		}
	}
	for _, service := range n.All("service") {
		t.readService(service)
	}
}

func megabytes(n *fields.Node, fallback int) manifest.Bytes {
	return manifest.Bytes(n.Number(fallback, maxMegabytes)) << 20
}

func (t *task) readResources(n *fields.Node) {
	r := &t.k.Resources
	r.ReserveMemory = megabytes(n.Get("memory"), 300)
	if most := n.Get("memory_max"); most.Str() != "-1" { // -1 is no limit
		r.Memory = max(r.ReserveMemory, megabytes(most, 0))
	}
	r.ReserveCPU = manifest.CPU(n.Get("cpu").Number(100, maxMegabytes)) * manifest.NomadMegahertz
	if cores := n.Get("cores").Number(0, maxCount); cores > 0 {
		r.ReserveCPU, r.CPU = manifest.CPU(cores)*core, manifest.CPU(cores)*core
	}
}

var hostUser = regexp.MustCompile(`^(root|nobody|\d+(:\d+)?)?$`)

// readExec runs the command without an image, with the node's programs.
func (t *task) readExec(config, driver *fields.Node) {
	k := &t.k
	k.Image = manifest.ScratchImage
	k.PullPolicy, k.WorkingDir = manifest.PullNever, "/"
	if !config.Get("command").Exists() {
		config.Get("command").Refuse("is missing")
		return
	}
	if local := path.Join(localDir, (*k.Command)[0]); slices.ContainsFunc(t.fileTargets(), func(target string) bool { return target == local }) {
		(*k.Command)[0] = local // as Nomad looks there first
	}
	if !hostUser.MatchString(k.User) {
		t.at.Get("user").Refuse("is %.80q, but the node's accounts are not available; use its numeric ID", k.User)
	}
	if driver.Str() == "raw_exec" {
		driver.Notice("is isolated like exec: the task runs as nobody unless it sets user, and sees only the node's /usr")
	}
	t.stack.MountHostPrograms(k, driver.Pos())
}

func (t *task) readDocker(config *fields.Node) {
	k := &t.k
	get := func(key, part string) *fields.Node { return t.stack.Track(k.Name+"."+part, config.Get(key)) }
	image := get("image", "image")
	if k.Image = t.stack.ImageOverride(k.Name); k.Image != "" {
		image.Ignore()
	} else {
		k.Image = t.stack.Image(strings.TrimPrefix(t.constant(image), "docker://"), image)
	}
	for _, word := range config.All("entrypoint") {
		k.Entrypoint = new(append(*cmp.Or(k.Entrypoint, new([]string)), t.expand(word)))
	}
	if config.Get("force_pull").Bool(false) {
		k.PullPolicy = manifest.PullAlways
	}
	k.Privileged, k.ReadOnly = get("privileged", "privileged").Bool(false), config.Get("readonly_rootfs").Bool(false)
	k.Init, k.TTY, k.StdinOpen = config.Get("init").Bool(false), config.Get("tty").Bool(false), config.Get("interactive").Bool(false)
	k.User, k.Groups = cmp.Or(k.User, config.Get("user").Str()), config.Strings("group_add")
	k.Resources.ShmSize = manifest.Bytes(config.Get("shm_size").Number(0, 1<<31-1))
	k.Resources.Pids = int64(config.Get("pids_limit").Number(0, maxMegabytes))
	k.Resources.Memory = max(k.Resources.Memory, megabytes(config.Get("memory_hard_limit"), 0))
	if config.Get("cpu_hard_limit").Bool(false) {
		k.Resources.CPU = k.Resources.ReserveCPU
	}
	for _, option := range config.All("security_opt") {
		k.NoNewPrivs = option.OneOf("no-new-privileges", "no-new-privileges:true") != ""
	}
	for _, n := range config.Entries("labels") {
		if k.Labels == nil {
			k.Labels = map[string]string{}
		}
		k.Labels[n.Key] = t.constant(n)
	}
	for _, n := range config.Entries("ulimit") {
		soft, hard, _ := strings.Cut(n.Str(), ":")
		u := manifest.Ulimit{Name: n.Key}
		var softErr, hardErr error
		u.Soft, softErr = strconv.ParseInt(soft, 10, 64)
		u.Hard, hardErr = strconv.ParseInt(cmp.Or(hard, soft), 10, 64)
		if cmp.Or(softErr, hardErr) != nil {
			n.Refuse("must be a number, or SOFT:HARD")
		}
		k.Ulimits = append(k.Ulimits, u)
	}
	for _, n := range config.All("devices") {
		source := t.stack.Track(k.Name+".devices", n).Get("host_path").Str()
		k.Devices = append(k.Devices, manifest.Device{
			Source: source, Target: cmp.Or(n.Get("container_path").Str(), source), Permissions: n.Get("cgroup_permissions").Str(),
		})
	}
	t.readDockerNetwork(config)
	t.readDockerMounts(config)
}

func (t *task) readDockerNetwork(config *fields.Node) {
	for _, label := range config.All("ports") {
		t.portOf(label)
	}
	t.Hostname = cmp.Or(t.Hostname, t.hostname(config.Get("hostname")))
	t.UserNS = cmp.Or(t.UserNS, t.stack.Track(t.Name+".userns", config.Get("userns_mode")).OneOf("", "host"))
	for _, n := range config.All("dns_servers") {
		t.DNS.Servers = append(t.DNS.Servers, t.constant(n))
	}
	t.DNS.Search = append(t.DNS.Search, config.Strings("dns_search_domains")...)
	t.DNS.Options = append(t.DNS.Options, config.Strings("dns_options")...)
	for _, n := range config.All("extra_hosts") {
		t.ExtraHosts = append(t.ExtraHosts, strings.Replace(t.constant(n), ":", "=", 1))
	}
	for _, n := range config.Entries("sysctl") {
		if t.Sysctls == nil {
			t.Sysctls = map[string]string{}
		}
		t.Sysctls[n.Key] = t.stack.Track(t.Name+".sysctls", n).Str()
	}
}
