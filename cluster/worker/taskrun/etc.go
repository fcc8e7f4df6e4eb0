package taskrun

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

// writeEtcFiles writes a container's hostname, hosts and resolv.conf, and returns their mounts. As in Docker, they are
// writable if the root file system is, because some images change them.
func (j *Job) writeEtcFiles(readOnly bool) ([]runtime.HostMount, error) {
	files := map[string]string{
		"hostname": j.Hostname() + "\n", "hosts": j.hostsFile() + j.hostNamesSection(),
		"resolv.conf": j.resolvConf(),
	}
	var out []runtime.HostMount
	for _, name := range []string{"hostname", "hosts", "resolv.conf"} {
		path := filepath.Join(j.TaskDir(), "etc", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, err
		}
		if j.Action.Verb != converge.Renew { // the running containers may have edited them, as VPN clients do
			if err := os.WriteFile(path, []byte(files[name]), 0o644); err != nil {
				return nil, err
			}
		}
		out = append(out, runtime.HostMount{
			Type: "bind", Source: path, Target: "/etc/" + name,
			Options: []string{"rbind", accessOption(readOnly)},
		})
	}
	return out, nil
}

func (j *Job) hostsFile() string {
	t := &j.Task
	var b strings.Builder
	b.WriteString("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n")
	b.WriteString("fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n")
	if t.Spec.NetworkMode == "host" && len(t.Spec.ExtraHosts) == 0 { // with extra hosts, Docker writes its own file
		if host, err := os.ReadFile(filepath.Join(hostEtc, "hosts")); err == nil {
			return string(host)
		}
	}
	for _, at := range t.Spec.Networks {
		if a := t.Addrs[at.Network]; a != "" {
			name := j.Hostname()
			if t.Spec.Domainname != "" {
				name = name + "." + t.Spec.Domainname + " " + name
			}
			fmt.Fprintf(&b, "%s\t%s\n", a, name)
			break
		}
	}
	for _, e := range t.Spec.ExtraHosts {
		name, addr, ok := strings.Cut(e, "=")
		if !ok {
			continue
		}
		if addr == "host-gateway" {
			addr = j.gateway()
		}
		fmt.Fprintf(&b, "%s\t%s\n", addr, name)
	}
	return b.String()
}

// gateway returns the address at which the task reaches the node.
func (j *Job) gateway() string {
	for _, at := range j.Task.Spec.Networks { // an internal network does not reach the node's ports
		if n, ok := j.Nets[at.Network]; ok && !n.Internal {
			return n.Gateway.String()
		}
	}
	for _, at := range j.Task.Spec.Networks {
		if n, ok := j.Nets[at.Network]; ok {
			return n.Gateway.String()
		}
	}
	return "127.0.0.1"
}

func (j *Job) resolvConf() string {
	var b strings.Builder
	dns := j.Task.Spec.DNS
	var servers []string
	for _, at := range j.Task.Spec.AddressedNetworks() {
		if n, ok := j.Nets[at.Network]; ok {
			servers = append(servers, n.Gateway.String())
			break
		}
	}
	// In Docker, "." means none of the host's search domains.
	search := slices.DeleteFunc(slices.Clone(dns.Search), func(s string) bool { return s == "." })
	options := dns.Options
	if j.Task.Spec.NetworkMode == "" || dns.Network != "" {
		if dns.Domain == "" {
			search = slices.Insert(search, 0, j.cfg.Domain) // service names win over dns_search
		}
		if len(dns.Search) == 0 { // as in Docker, short names of the LAN resolve too
			file, _ := os.ReadFile(filepath.Join(hostEtc, "resolv.conf"))
			search = append(search, searchDomains(string(file))...)
		}
		if len(options) == 0 {
			options = []string{"ndots:1", "timeout:5", "attempts:2"}
		}
	}
	if len(servers) == 0 { // network mode host or none: the cluster's DNS is unreachable
		servers = dns.Servers
		b.WriteString(hostResolver(len(servers) > 0, len(dns.Search) > 0, len(options) > 0))
	}
	for _, s := range servers {
		fmt.Fprintf(&b, "nameserver %s\n", s)
	}
	if len(search) > 0 {
		fmt.Fprintf(&b, "search %s\n", strings.Join(search, " "))
	}
	if len(options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(options, " "))
	}
	return b.String()
}

// hostEtc is the directory of the host's hosts and resolv.conf.
const hostEtc = "/etc"

// hostResolver returns the host's resolv.conf without the lines that the service overrides.
func hostResolver(servers, search, options bool) string {
	file, err := os.ReadFile(filepath.Join(hostEtc, "resolv.conf"))
	if err != nil {
		return ""
	}
	var b strings.Builder
	for line := range strings.Lines(string(file)) {
		switch f := strings.Fields(line); {
		case len(f) == 0, servers && f[0] == "nameserver", search && (f[0] == "search" || f[0] == "domain"),
			options && f[0] == "options":
		default:
			b.WriteString(strings.TrimRight(line, "\n") + "\n")
		}
	}
	return b.String()
}

// searchDomains returns the search domains of a resolv.conf. The last search or domain line wins.
func searchDomains(file string) []string {
	var domains []string
	for line := range strings.Lines(file) {
		if f := strings.Fields(line); len(f) > 0 && (f[0] == "search" || f[0] == "domain") {
			domains = f[1:]
		}
	}
	return slices.DeleteFunc(domains, func(s string) bool { return s == "." })
}
