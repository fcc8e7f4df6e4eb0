package compose

import (
	"errors"
	"math"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/sys/signal"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file checks values that compose-go takes as they are, and that only the kernel or the runtime would refuse: then a task fails on a
// node, far from the line that is wrong.

// capabilityNames are those of linux/capability.h, without CAP_. ALL stands for every one.
var capabilityNames = strings.Fields("ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE " +
	"DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE " +
	"NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT " +
	"SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM")

// ulimitNames are those of setrlimit(2), in lower case and without RLIMIT_.
var ulimitNames = strings.Fields("as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack")

var (
	cpuList    = regexp.MustCompile(`^\d+(-\d+)?(,\d+(-\d+)?)*$`)
	deviceRule = regexp.MustCompile(`^[abc] (\d+|\*):(\d+|\*) [rwm]{1,3}$`)
)

// values checks the values of a service.
func (c *converter) values(in types.ServiceConfig) {
	for _, list := range []struct {
		key   string
		names []string
	}{{"cap_add", render.Capabilities(in.CapAdd)}, {"cap_drop", render.Capabilities(in.CapDrop)}} {
		for _, name := range list.names {
			if !slices.Contains(capabilityNames, name) {
				way := "see capabilities(7)"
				if best := diag.Nearest(name, capabilityNames); best != "" {
					way = "did you mean " + best + "?"
				}
				c.Refuse(in.Name, list.key, "unknown capability %q; %s", name, way)
			}
		}
	}
	for _, name := range sortedKeys(in.Ulimits) {
		if !slices.Contains(ulimitNames, name) {
			c.Refuse(in.Name, "ulimits."+name, "unknown ulimit %q; %s", name, diag.Suggest(name, ulimitNames))
		}
	}
	if in.StopSignal != "" {
		if _, err := signal.ParseSignal(in.StopSignal); err != nil {
			c.Refuse(in.Name, "stop_signal", "unknown signal %q; use a name such as SIGTERM", in.StopSignal)
		}
	}
	if in.CPUSet != "" && !cpuList.MatchString(in.CPUSet) {
		c.Refuse(in.Name, "cpuset", "invalid CPU list %q; use a value such as 0-3,5", in.CPUSet)
	}
	for _, rule := range in.DeviceCgroupRules {
		if !deviceRule.MatchString(rule) {
			c.Refuse(in.Name, "device_cgroup_rules", "invalid rule %q; use a value such as c 42:* rwm", rule)
		}
	}
	for _, id := range strings.SplitN(in.User, ":", 2) {
		c.id(in.Name, "user", id)
	}
	for _, group := range in.GroupAdd {
		c.id(in.Name, "group_add", group)
	}
	for _, port := range in.Expose {
		if !isContainerPort(port) {
			c.Refuse(in.Name, "expose", "invalid container port %q; use a value such as 8080 or 8080-8090/udp", port)
		}
	}
	c.addresses(in)
	c.sysctls(in)
	c.templates(in)
}

// isContainerPort validates PORT[-PORT][/PROTOCOL] without expanding the range.
func isContainerPort(text string) bool {
	ports, protocol, _ := strings.Cut(strings.ToLower(text), "/")
	from, to, isRange := strings.Cut(ports, "-")
	if !isRange {
		to = from
	}
	first, errFirst := strconv.ParseUint(from, 10, 16)
	last, errLast := strconv.ParseUint(to, 10, 16)
	isValidRange := errors.Join(errFirst, errLast) == nil && first > 0 && first <= last
	return isValidRange && slices.Contains([]string{"", "tcp", "udp", "sctp"}, protocol)
}

// id checks a user or group that is written as a number. Whether the image has a name is known on the node only.
func (c *converter) id(service, key, value string) {
	if n, err := strconv.ParseInt(value, 10, 64); (err == nil || errors.Is(err, strconv.ErrRange)) && (n < 0 || n > math.MaxInt32) {
		c.Refuse(service, key, "ID %s is out of range; use 0 to %d", value, math.MaxInt32)
	}
}

// swarmTemplate is a placeholder that Swarm fills in for each task, in the names of volumes.
var swarmTemplate = regexp.MustCompile(`\{\{[^}]*\.(Service|Node|Task)\.[^}]*\}\}`)

// filled is a text with its templates filled in. Errors call it by its name.
func filled(name, text string, f manifest.TemplateFields) (string, error) {
	if err := manifest.CheckTemplate(text); err != nil {
		return "", err
	}
	t, err := template.New(name).Option("missingkey=zero").Parse(text)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	err = t.Execute(&out, f)
	return out.String(), err
}

// templates tells of those that can't be filled in, and stay as they are.
func (c *converter) templates(in types.ServiceConfig) {
	try := func(key, name, text string) {
		if !manifest.Templated(text) {
			return
		}
		if _, err := filled(name, text, manifest.TemplateFields{}); err != nil {
			c.Notice(in.Name, key, "%s is used literally, because its template is invalid: %s",
				name, strings.TrimPrefix(err.Error(), "template: "))
		}
	}
	try("hostname", "hostname", in.Hostname)
	for _, name := range sortedKeys(in.Environment) {
		if v := in.Environment[name]; v != nil {
			try("environment."+name, name, *v)
		}
	}
}

// addresses checks those of the service's own files below /etc, and of its ports.
func (c *converter) addresses(in types.ServiceConfig) {
	for _, server := range in.DNS {
		if _, err := netip.ParseAddr(server); err != nil {
			c.Refuse(in.Name, "dns", "invalid IP address %q; use a value such as 9.9.9.9", server)
		}
	}
	for _, host := range sortedKeys(in.ExtraHosts) {
		for _, addr := range in.ExtraHosts[host] {
			if _, err := netip.ParseAddr(addr); err != nil && addr != hostGateway {
				c.Refuse(in.Name, "extra_hosts",
					"invalid IP address %q for %s; use an address, or %s for the node", addr, host, hostGateway)
			}
		}
	}
	for _, p := range in.Ports {
		if _, err := netip.ParseAddr(p.HostIP); p.HostIP != "" && err != nil {
			c.Refuse(in.Name, "ports", "invalid host IP address %q for port %d", p.HostIP, p.Target)
		}
	}
	macs := map[string]string{"mac_address": in.MacAddress}
	for _, key := range sortedKeys(in.Networks) {
		if n := in.Networks[key]; n != nil {
			macs["networks."+key+".mac_address"] = n.MacAddress
		}
	}
	for _, key := range sortedKeys(macs) {
		if mac, err := net.ParseMAC(macs[key]); macs[key] != "" && (err != nil || len(mac) != 6 || mac[0]&1 != 0) {
			c.Refuse(in.Name, key, "invalid MAC address %q; use a unicast address such as 02:42:ac:11:00:02", macs[key])
		}
	}
}

// hostGateway is Docker's word for the node's address in extra_hosts.
const hostGateway = "host-gateway"

// ipcSysctls are those of an IPC namespace, besides fs.mqueue.*: ipc_namespaces(7).
var ipcSysctls = []string{"kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shmall", "kernel.shmmax", "kernel.shmmni",
	"kernel.shm_rmid_forced"}

// sysctls refuses those that the container has no namespace of its own for: they would be set for the whole machine, which no runtime does.
func (c *converter) sysctls(in types.ServiceConfig) {
	for _, name := range sortedKeys(in.Sysctls) {
		at := "sysctls." + name
		switch {
		case strings.HasPrefix(name, "net."):
			if in.NetworkMode == "host" {
				c.Refuse(in.Name, at, "not allowed with network_mode: host; set it on the host")
			}
		case strings.HasPrefix(name, "fs.mqueue.") || slices.Contains(ipcSysctls, name):
			if in.Ipc == "host" {
				c.Refuse(in.Name, at, "not allowed with ipc: host; set it on the host")
			}
		case name == "kernel.domainname":
		case name == "kernel.hostname":
			c.Refuse(in.Name, at, "set hostname instead")
		default:
			c.Refuse(in.Name, at, "%s is not namespaced; set it on the host, in /etc/sysctl.d", name)
		}
	}
}

// numbers checks the owner of a config or secret: the file is made by the node, which does not know the image's users.
func (c *converter) numbers(service, key, what, uid, gid string) {
	for _, id := range [][2]string{{"uid", uid}, {"gid", gid}} {
		if _, err := strconv.ParseUint(id[1], 10, 31); id[1] != "" && err != nil {
			c.Refuse(service, key, "the %s of %s is %q; use a number", id[0], what, id[1])
		}
	}
}

// driverOptions checks those of a volume of the local driver: they go to mount(8) as they are.
func (c *converter) driverOptions(key string, options map[string]string) {
	pos, _ := c.Locate("volumes", key, "driver_opts")
	refuse := func(format string, args ...any) {
		c.Errorf("volume", pos, "volumes."+key+".driver_opts: "+format, args...)
	}
	for _, name := range sortedKeys(options) {
		switch name {
		case "type", "o", "device":
		case "size":
			c.Add(manifest.Notice, "key-no-effect", pos, "",
				"driver_opts.size is ignored: the size of volume %s is not limited", key)
		default:
			refuse("unknown option %q; the local driver supports type, o and device", name)
		}
	}
	kind, device := options["type"], options["device"]
	switch {
	case kind == "" && device == "" && options["o"] == "":
	case kind == "" || device == "":
		refuse("set both type and device")
	case kind == "none" && !(manifest.Volume{Options: options}).Bind():
		refuse("type: none needs o: bind")
	}
}
