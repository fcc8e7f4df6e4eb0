package containerd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// defaultCaps are Docker's default capabilities.
var defaultCaps = []string{
	"CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP", "SETPCAP", "NET_BIND_SERVICE",
	"SYS_CHROOT", "KILL", "AUDIT_WRITE",
}

// Paths below /proc and /sys that expose or change the host. They are masked or read-only, as in Docker.
var (
	maskedPaths = []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list",
		"/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/sys/firmware", "/sys/devices/virtual/powercap",
	}
	readonlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

const (
	defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	// keeperPath is where the keeper is mounted in containers that ask for an init process or an open standard input.
	keeperPath    = "/sbin/gitops-init"
	defaultShm    = 64 << 20
	maxOpenFiles  = 1 << 20
	cpuPeriod     = 100_000 // microseconds, the kernel's default
	minCPUQuota   = 1_000   // microseconds; the kernel refuses less
	userNSDefault = "host"
)

// host is what the machine offers; it decides what a spec can ask for.
type host struct {
	unified   bool   // cgroup v2 only
	swap      bool   // swap can be limited
	openFiles uint64 // the most that a process may have open
	apparmor  string // name of the loaded default profile; "" = no AppArmor
	keeper    string // host path of the keeper
	kernel    string // its release
	// readOnlyBelow is true if the kernel supports recursive read-only mounts.
	readOnlyBelow bool
	noMemory      bool // the kernel runs without the memory controller, as on a Raspberry Pi by default
	userNS        bool // the node is in a user namespace, as an unprivileged LXC guest is
	selinux       bool // enforcing or permissive
}

// readOnlyBelow probes for mount_setattr (Linux 5.12) with a call that changes nothing.
func readOnlyBelow() bool {
	return unix.MountSetattr(-1, "/", unix.AT_RECURSIVE, &unix.MountAttr{}) == nil
}

// kernel is the release of the running kernel.
func kernel() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return ""
	}
	return unix.ByteSliceToString(u.Release[:])
}

// openFiles returns maxOpenFiles, or this process's hard limit if that is lower, because runc could not exceed it
// either.
func openFiles() uint64 {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil {
		return 1024
	}
	return min(maxOpenFiles, r.Max)
}

// process is the result of merging the image's and the spec's process settings by Docker's rules.
type process struct {
	args []string
	env  []string
	cwd  string
	user string
}

func mergeProcess(c *runtime.ContainerSpec, img *runtime.ImageConfig) (process, error) {
	var p process
	entrypoint, command := img.ProcessOf(&c.Spec)
	p.args = slices.Concat(entrypoint, command)
	if len(p.args) == 0 {
		return p, permanent("image %s has no default command: set `command:`", c.Image)
	}
	p.env = mergeEnv(c, img)
	p.cwd = path.Join("/", firstOf(c.Spec.WorkingDir, img.WorkingDir))
	p.user = firstOf(c.Spec.User, img.User)
	return p, nil
}

func firstOf(s ...string) string {
	for _, v := range s {
		if v != "" {
			return v
		}
	}
	return ""
}

func mergeEnv(c *runtime.ContainerSpec, img *runtime.ImageConfig) []string {
	base := []string{defaultPath, "HOSTNAME=" + c.Hostname}
	if c.Hostname == "" {
		base = base[:1]
	}
	if c.Spec.TTY {
		base = append(base, "TERM=xterm")
	}
	values := map[string]string{}
	var order []string
	set := func(k, v string) {
		if _, ok := values[k]; !ok {
			order = append(order, k)
		}
		values[k] = v
	}
	for _, kv := range slices.Concat(base, img.Env) {
		k, v, _ := strings.Cut(kv, "=")
		set(k, v)
	}
	for _, k := range slices.Sorted(maps.Keys(c.Spec.Env)) {
		set(k, c.Spec.Env[k])
	}
	env := make([]string, 0, len(order))
	for _, k := range order {
		if _, given := c.Spec.Env[k]; !given && slices.Contains(c.Spec.EnvUnset, k) {
			continue
		}
		env = append(env, k+"="+values[k])
	}
	return env
}

// buildSpec translates a container to an OCI runtime spec. It inspects the host only for the requested device nodes.
func buildSpec(c *runtime.ContainerSpec, img *runtime.ImageConfig, users *userFiles, h host) (*specs.Spec, error) {
	p, err := mergeProcess(c, img)
	if err != nil {
		return nil, err
	}
	user, err := users.lookup(p.user, c.Spec.Groups)
	if err != nil {
		return nil, err
	}
	if c.UserNS != "" && c.UserNS != userNSDefault {
		return nil, permanent("user namespace mode %q is not supported: the modes are \"\" and \"host\"", c.UserNS)
	}
	sec, err := parseSecurity(&c.Spec, h)
	if err != nil {
		return nil, err
	}
	caps, err := capabilities(&c.Spec)
	if err != nil {
		return nil, err
	}
	s := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: "rootfs", Readonly: c.Spec.ReadOnly},
		Process: &specs.Process{
			Terminal: c.Spec.TTY, User: user, Args: p.args, Env: p.env, Cwd: p.cwd,
			NoNewPrivileges: sec.noNewPrivileges, ApparmorProfile: sec.apparmor,
			Capabilities: &specs.LinuxCapabilities{Bounding: caps},
		},
		Hostname: c.Hostname,
		Linux: &specs.Linux{
			CgroupsPath:       c.Cgroup,
			MaskedPaths:       maskedPaths,
			ReadonlyPaths:     readonlyPaths,
			RootfsPropagation: rootPropagation(c.Mounts),
		},
	}
	if user.UID == 0 {
		// A process of another user would lose these at exec; Docker does not give them either.
		s.Process.Capabilities.Permitted, s.Process.Capabilities.Effective = caps, caps
	}
	// Set it even if it is 0. Otherwise the container inherits containerd's score, which service managers lower to
	// protect it from the OOM killer.
	s.Process.OOMScoreAdj = &c.Spec.Resources.OOMScoreAdj
	if s.Process.Rlimits, err = rlimits(c.Spec.Ulimits, h); err != nil {
		return nil, err
	}
	s.Linux.Namespaces, s.Linux.Sysctl = ownNamespaces(c, h)
	if err := h.checkLimits(&c.Spec.Resources); err != nil {
		return nil, err
	}
	s.Linux.Resources = resources(&c.Spec.Resources, h)
	s.Process.User.Umask = c.Spec.Umask
	if c.Spec.UTS == "host" {
		s.Hostname = ""
	}
	if s.Linux.Resources.BlockIO, err = blockIO(c.Spec.BlockIO); err != nil {
		return nil, err
	}
	if err := devices(s, &c.Spec); err != nil {
		return nil, err
	}
	s.Mounts = append(mounts(c, h), checkHelperMount(c, img, h)...)
	if c.Spec.Privileged || sec.systemPathsOpen {
		s.Linux.MaskedPaths, s.Linux.ReadonlyPaths = nil, nil
	}
	switch {
	case c.Spec.Init:
		s.Process.Args = append([]string{keeperPath, "init"}, initArgs(c, p.args)...)
	case c.Spec.StdinOpen && !c.Spec.TTY:
		s.Process.Args = append([]string{keeperPath, "exec"}, initArgs(c, p.args)...)
	}
	switch {
	case c.Spec.SeccompDigest() != "":
		if s.Linux.Seccomp, err = ownProfile(c.Seccomp, caps, h); err != nil {
			return nil, err
		}
	case !c.Spec.Privileged && !sec.seccompOff:
		profile := seccomp.DefaultProfile(s)
		// Docker's profile includes the x32 ABI, which distribution kernels disable. It would be a third of the filter
		// that runc compiles at each start.
		profile.Architectures = slices.DeleteFunc(profile.Architectures, func(a specs.Arch) bool { return a == specs.ArchX32 })
		s.Linux.Seccomp = profile
	}
	return s, nil
}

// ownProfile reads a seccomp profile from the repository, and selects the rules for this container and host.
func ownProfile(file string, caps []string, h host) (*specs.LinuxSeccomp, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the seccomp profile: %w", err)
	}
	profile, err := manifest.ParseSeccomp(data)
	if err != nil {
		return nil, permanent("the seccomp profile: %v", err)
	}
	f := profile.Filter(manifest.SeccompMachine{Arch: goruntime.GOARCH, Kernel: h.kernel, Caps: caps})
	out := &specs.LinuxSeccomp{DefaultAction: specs.LinuxSeccompAction(f.DefaultAction), DefaultErrnoRet: f.DefaultErrnoRet}
	for _, a := range f.Architectures {
		out.Architectures = append(out.Architectures, specs.Arch(a))
	}
	for _, flag := range f.Flags {
		out.Flags = append(out.Flags, specs.LinuxSeccompFlag(flag))
	}
	for _, r := range f.Rules {
		call := specs.LinuxSyscall{Names: r.Names, Action: specs.LinuxSeccompAction(r.Action), ErrnoRet: r.ErrnoRet}
		for _, a := range r.Args {
			call.Args = append(call.Args, specs.LinuxSeccompArg{Index: a.Index, Value: a.Value, ValueTwo: a.ValueTwo, Op: specs.LinuxSeccompOperator(a.Op)})
		}
		out.Syscalls = append(out.Syscalls, call)
	}
	return out, nil
}

// initArgs are the keeper's arguments inside the container: whether standard input never ends, and the program.
func initArgs(c *runtime.ContainerSpec, args []string) []string {
	if c.Spec.StdinOpen && !c.Spec.TTY {
		return append([]string{"-stdin", "--"}, args...)
	}
	return append([]string{"--"}, args...)
}

// security holds the parsed security_opt and related settings.
type security struct {
	noNewPrivileges bool
	seccompOff      bool
	systemPathsOpen bool
	apparmor        string
}

func parseSecurity(c *manifest.Container, h host) (security, error) {
	sec := security{noNewPrivileges: c.NoNewPrivs, apparmor: h.apparmor}
	if c.Privileged {
		sec.apparmor = ""
	}
	for _, opt := range c.SecurityOpt {
		key, value, found := strings.Cut(opt, "=")
		if !found {
			key, value, _ = strings.Cut(opt, ":")
		}
		switch key {
		case "no-new-privileges":
			on := true
			if value != "" {
				v, err := strconv.ParseBool(value)
				if err != nil {
					return sec, permanent("security_opt %q: expected no-new-privileges, or with :true or :false", opt)
				}
				on = v
			}
			sec.noNewPrivileges = on
		case "seccomp":
			if sec.seccompOff = value == "unconfined"; !sec.seccompOff && c.SeccompDigest() == "" {
				return sec, permanent("security_opt %q: expected seccomp=unconfined, or a profile that was read from the repository", opt)
			}
		case "apparmor":
			switch {
			case value == "unconfined":
				sec.apparmor = ""
			case h.apparmor == "":
				return sec, permanent("security_opt %q: this node's kernel has no AppArmor", opt)
			default:
				sec.apparmor = value
			}
		case "systempaths":
			if value != "unconfined" {
				return sec, permanent("security_opt %q: expected systempaths=unconfined", opt)
			}
			sec.systemPathsOpen = true
		case "label":
			// SELinux labels have no effect without SELinux. Docker accepts them anyway.
		default:
			return sec, permanent("security_opt %q is unknown; check its spelling", opt)
		}
	}
	return sec, nil
}

// capabilities follows Docker: ALL dropped leaves what is added; ALL added leaves what is not dropped; else the default list, less
// what is dropped, and what is added.
func capabilities(c *manifest.Container) ([]string, error) {
	all, err := cap.Current()
	if err != nil {
		return nil, fmt.Errorf("read this process's capabilities: %w", err)
	}
	if c.Privileged {
		return all, nil
	}
	known := cap.Known()
	norm := func(list []string) ([]string, bool, error) {
		out, everything := make([]string, 0, len(list)), false
		for _, name := range list {
			name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
			if name == "ALL" {
				everything = true
				continue
			}
			if !slices.Contains(known, "CAP_"+name) {
				return nil, false, permanent("capability %q is unknown; check its spelling", name)
			}
			out = append(out, "CAP_"+name)
		}
		return out, everything, nil
	}
	add, addAll, err := norm(c.CapAdd)
	if err != nil {
		return nil, err
	}
	drop, dropAll, err := norm(c.CapDrop)
	if err != nil {
		return nil, err
	}
	var caps []string
	switch {
	case dropAll && addAll:
		caps = slices.Clone(all)
	case dropAll:
		caps = add
	case addAll:
		caps = without(all, drop)
	default:
		base := make([]string, len(defaultCaps))
		for i, name := range defaultCaps {
			base[i] = "CAP_" + name
		}
		caps = append(without(base, drop), add...)
	}
	slices.Sort(caps)
	caps = slices.Compact(caps)
	for _, name := range caps {
		if !slices.Contains(all, name) {
			return nil, permanent("capability %s cannot be granted: this node's agent does not have it", strings.TrimPrefix(name, "CAP_"))
		}
	}
	return caps, nil
}

func without(list, drop []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(drop, s) })
}

func rlimits(list []manifest.Ulimit, h host) ([]specs.POSIXRlimit, error) {
	// Default to the open-file limit of a host service. Without this entry, runc would pass on the limit that
	// containerd inherited.
	out := []specs.POSIXRlimit{{Type: "RLIMIT_NOFILE", Soft: h.openFiles, Hard: h.openFiles}}
	value := func(v int64) uint64 {
		if v < 0 {
			return math.MaxUint64
		}
		return uint64(v)
	}
	names := []string{
		"as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime",
		"sigpending", "stack",
	}
	for _, u := range list {
		name := strings.ToLower(u.Name)
		if !slices.Contains(names, name) {
			return nil, permanent("ulimit %q is unknown; check its spelling", u.Name)
		}
		r := specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(name), Soft: value(u.Soft), Hard: value(u.Hard)}
		if r.Soft > r.Hard {
			return nil, permanent("ulimit %s: the soft limit is above the hard one", u.Name)
		}
		if name == "nofile" {
			out[0] = r
			continue
		}
		out = append(out, r)
	}
	return out, nil
}

func ownNamespaces(c *runtime.ContainerSpec, h host) ([]specs.LinuxNamespace, map[string]string) {
	ns := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if c.Spec.UTS != "host" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.UTSNamespace})
	}
	if c.PIDMode != "host" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.PIDNamespace})
	}
	if c.IPCMode != "host" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.IPCNamespace})
	}
	// Privileged containers get one too. An engine inside would otherwise create its cgroups outside their limits.
	if h.unified && c.Spec.CgroupNS != "host" || c.Spec.CgroupNS == "private" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	if c.NetNS != "" {
		ns = append(ns, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: c.NetNS})
	}
	// Package network sets the defaults of a network namespace. In some LXC guests, runc cannot set any sysctl.
	sysctls := map[string]string{}
	if c.Domain != "" && c.Spec.UTS != "host" {
		sysctls["kernel.domainname"] = c.Domain
	}
	maps.Copy(sysctls, c.Sysctls)
	return ns, sysctls
}

// checkLimits returns an error if the kernel cannot enforce a limit. A reservation needs only the scheduler.
func (h host) checkLimits(r *manifest.Resources) error {
	if h.noMemory && r.Memory > 0 {
		return permanent("the node cannot enforce a memory limit: add cgroup_enable=memory to its kernel command " +
			"line and reboot, or remove the limit")
	}
	return nil
}

// resources translates limits for a new container: what is not limited is left out.
func resources(r *manifest.Resources, h host) *specs.LinuxResources {
	out := &specs.LinuxResources{Memory: memory(r, h), CPU: &specs.LinuxCPU{Cpus: r.CPUSet}}
	if r.CPU > 0 {
		quota, period := cpuQuota(r.CPU), uint64(cpuPeriod)
		out.CPU.Quota, out.CPU.Period = &quota, &period
	}
	if r.CPUShares > 0 {
		out.CPU.Shares = &r.CPUShares
	}
	if r.Pids > 0 {
		out.Pids = &specs.LinuxPids{Limit: &r.Pids}
	}
	return out
}

func cpuQuota(c manifest.CPU) int64 { return max(int64(c)/(1e9/cpuPeriod), minCPUQuota) }

func memory(r *manifest.Resources, h host) *specs.LinuxMemory {
	if h.noMemory {
		return nil
	}
	m := &specs.LinuxMemory{}
	if limit := int64(r.Memory); limit > 0 {
		m.Limit = &limit
		if h.swap {
			swap := int64(r.MemorySwap)
			if swap == 0 {
				swap = 2 * limit // Docker's default: as much swap as memory
			}
			m.Swap = &swap
		}
	}
	if soft := int64(r.ReserveMemory); soft > 0 {
		m.Reservation = &soft // a soft limit, which protects this much under memory pressure
	}
	if !h.unified {
		if r.Swappiness != nil && *r.Swappiness >= 0 {
			v := uint64(*r.Swappiness)
			m.Swappiness = &v
		}
		if r.OOMKillDisable {
			m.DisableOOMKiller = &r.OOMKillDisable
		}
	}
	return m
}

// unlimited fills in the limits that resources omits, so that an update also removes limits.
func unlimited(r *specs.LinuxResources, h host) *specs.LinuxResources {
	none, shares := int64(-1), uint64(1024)
	if r.Memory != nil && r.Memory.Limit == nil {
		r.Memory.Limit = &none
		if h.swap {
			r.Memory.Swap = &none
		}
	}
	if r.Memory != nil && r.Memory.Reservation == nil {
		r.Memory.Reservation = &none
		if h.unified { // on v2, -1 protects all memory and runc ignores 0; 1 is less than a page
			r.Memory.Reservation = new(int64)
			*r.Memory.Reservation = 1
		}
	}
	if r.CPU.Quota == nil {
		period := uint64(cpuPeriod)
		r.CPU.Quota, r.CPU.Period = &none, &period
	}
	switch {
	case r.CPU.Shares != nil:
	case h.unified: // runc maps 1024 shares to less than the kernel's default weight
		r.Unified = map[string]string{"cpu.weight": "100"}
	default:
		r.CPU.Shares = &shares
	}
	if r.Pids == nil {
		r.Pids = &specs.LinuxPids{Limit: &none}
	}
	return r
}

// devices adds the device nodes and the rules for them. Everything but the harmless nodes that every container has (null, zero, random,
// tty …; runc adds those itself) is denied first.
func devices(s *specs.Spec, c *manifest.Container) error {
	s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}}
	if c.Privileged {
		list, err := oci.HostDevices()
		if err != nil {
			return fmt.Errorf("list the host's devices: %w", err)
		}
		s.Linux.Devices = list
		s.Linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: true, Access: "rwm"}}
	}
	for _, d := range c.Devices {
		target := firstOf(d.Target, d.Source)
		access := firstOf(d.Permissions, "rwm")
		if strings.Trim(access, "rwm") != "" {
			return permanent("device %s: permissions %q: use the letters r, w and m", d.Source, access)
		}
		if err := oci.WithDevices(deviceNode(d.Source), target, access)(context.Background(), nil, nil, s); err != nil {
			if errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("device %s does not exist on this node; add a placement constraint for a node that has it", d.Source)
			}
			return fmt.Errorf("device %s: %w", d.Source, err)
		}
	}
	for _, rule := range c.CgroupRules {
		d, err := deviceRule(rule)
		if err != nil {
			return err
		}
		s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, d)
	}
	return nil
}

// deviceNode resolves a link such as /dev/serial/by-id/…, because the library does not follow links. Policy has checked
// only the name, so only the machine's own links within /dev are followed.
func deviceNode(name string) string {
	node, err := filepath.EvalSymlinks(name)
	if err != nil || !strings.HasPrefix(path.Clean(name), "/dev/") || !strings.HasPrefix(node, "/dev/") {
		return name
	}
	return node
}

// deviceRule reads the form of the kernel's device cgroup: "c 42:* rwm".
func deviceRule(rule string) (specs.LinuxDeviceCgroup, error) {
	bad := permanent("device_cgroup_rules %q: expected a rule such as `c 42:* rmw`", rule)
	f := strings.Fields(rule)
	if len(f) != 3 || !slices.Contains([]string{"a", "b", "c"}, f[0]) || strings.Trim(f[2], "rwm") != "" {
		return specs.LinuxDeviceCgroup{}, bad
	}
	major, minor, ok := strings.Cut(f[1], ":")
	if !ok {
		return specs.LinuxDeviceCgroup{}, bad
	}
	d := specs.LinuxDeviceCgroup{Allow: true, Type: f[0], Access: f[2]}
	for _, part := range []struct {
		text string
		to   **int64
	}{{major, &d.Major}, {minor, &d.Minor}} {
		if part.text == "*" {
			continue
		}
		n, err := strconv.ParseInt(part.text, 10, 32)
		if err != nil || n < 0 {
			return specs.LinuxDeviceCgroup{}, bad
		}
		*part.to = &n
	}
	return d, nil
}
