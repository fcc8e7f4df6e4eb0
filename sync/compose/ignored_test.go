package compose

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ignoredKey is a key or value that has no effect, with the reason why that exposes and misroutes nothing.
type ignoredKey struct {
	key      string // as in the reference
	when     string // empty for every value
	harmless string
}

// ignoredKeys has the idle keys of supportTable, and the values that the converter ignores with a notice.
var ignoredKeys = []ignoredKey{
	{"annotations", "", "they describe the container to its runtime, and grant no access"},
	{"attach", "", "it only selects what a terminal prints"},
	{"build", "cache_from, cache_to, tags, platforms, isolation, provenance, sbom", "the image is never pushed or exported"},
	{"cgroup_parent", "", "it grants no access, and the service's own limits apply; those of the parent do not"},
	{"cpu_count", "", "Docker ignores it on Linux too"},
	{"cpu_percent", "", "Docker ignores it on Linux too"},
	{"cpu_period", "without cpu_quota", "it limits nothing alone"},
	{"deploy.placement.preferences", "an invalid spread", "a preference excludes no node"},
	{"develop", "", "`docker compose up` does not apply it either"},
	{"gpus", "options", "the service gets only the devices that it requests"},
	{"hostname", "on a joined service, like dns and extra_hosts", "Docker rejects them there, and the joined network's apply"},
	{"isolation", "", "Linux has only the default"},
	{"logging", "other drivers", "logs stay on the node, and are sent nowhere"},
	{"logging.options", "unknown ones", "they change formats, buffering or client certificates; Loki's that mask, drop or proxy lines are refused"},
	{"mem_swappiness", "with cgroup v2, like oom_kill_disable", "Docker discards them there too"},
	{"network_mode", "bridge, default", "the service joins only its own stack, instead of all containers on docker0"},
	{"networks", "beside the network host or none", "the service joins fewer networks"},
	{"ports", "with the host's network, or only macvlan", "Docker publishes nothing there either"},
	{"ports", "the rest of a host range for one port", "fewer ports open"},
	{"post_start", "privileged, also in pre_stop", "the hook has fewer privileges"},
	{"pre_start", "a step's labels, mem_reservation and stop_grace_period", "a step serves no client, and uses the service's"},
	{"pull_refresh_after", "", "pull_policy: refresh resolves the tag at every update, whatever its age"},
	{"security_opt", "label", "Docker also sets SELinux labels only if its daemon has selinux-enabled"},
	{"storage_opt", "", "it is a disk quota, and grants no access"},
	{"volumes.consistency", "", "Docker ignores it on Linux too"},
	{"volumes.volume.labels", "", "they only describe the volume"},
	{"networks.enable_ipv6", "on macvlan", "tasks get fewer addresses"},
	{"networks.ipam", "a public or second IPv6 subnet, an IPv6 or invalid ip_range", "tasks get private addresses that nothing else has"},
	{"networks.ipam.options", "", "the default IPAM driver takes no restriction from them"},
	{"volumes.driver_opts", "size", "it is a disk quota, and grants no access"},
	{"secrets.labels", "", "they only describe the secret"},
	{"configs.labels", "", "they only describe the config"},
}

// ignoredSections returns the sections of the reference that explain what is ignored, in Markdown.
func ignoredSections() string {
	var b strings.Builder
	b.WriteString("\n## Why ignored keys are harmless\n\n" +
		"A value is refused if ignoring it could expose or misroute anything. The deployed version then keeps running.\n\n" +
		"| Key | Ignored | Why that is harmless |\n|---|---|---|\n")
	for _, k := range ignoredKeys {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", k.key, cmp.Or(k.when, "always"), k.harmless)
	}
	b.WriteString("\n## Network driver options\n\n" +
		"`" + hostBindingOption + "` is the address of the ports that name none, for the services whose default route is on\n" +
		"that network. A service of another stack that joins it must name the address itself. `encrypted` holds with the default\n" +
		"overlay. A macvlan network reads `parent` and `macvlan_mode`.\n\n" +
		"| Option | Refused | Why other values are harmless |\n|---|---|---|\n")
	for _, o := range driverOptions {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", o.name, o.refused, o.harmless)
	}
	fmt.Fprintf(&b, "| Others of a network | | %s |\n", harmlessUnknown)
	fmt.Fprintf(&b, "| `%s` of a service | any | |\n| Others of a service | | %s |\n", sysctlsOption, harmlessEndpoint)
	return b.String()
}

// ignoredNotice matches a notice of the converter that calls a key ignored.
var ignoredNotice = regexp.MustCompile(`c\.Notice\([\w.]+, "([a-z_.]+)"[^,]*,\s*"[^\n]*(?:ignored|treated as the)`)

func TestEachIgnoredKeyHasAReason(t *testing.T) {
	t.Parallel()
	var keys []string
	for _, s := range supportTable {
		if s.verdict == idle {
			keys = append(keys, s.key())
		}
	}
	inTable := len(keys)
	files, _ := filepath.Glob("*.go")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range ignoredNotice.FindAllSubmatch(text, -1) {
			keys = append(keys, strings.TrimSuffix(string(m[1]), "."))
		}
	}
	if len(keys) == inTable {
		t.Error("the pattern finds no notice in the converter")
	}
	for _, key := range keys {
		if !slices.ContainsFunc(ignoredKeys, func(k ignoredKey) bool { return k.key == key && k.harmless != "" }) {
			t.Errorf("%s is ignored; say in ignoredKeys why that is harmless, or refuse it", key)
		}
	}
	for _, o := range driverOptions {
		if o.harmless == "" {
			t.Errorf("%s does not say why ignoring it is harmless", o.name)
		}
		if o.protects != nil && (o.refused == "" || o.fix == "") {
			t.Errorf("%s does not say which values are refused, and what to do instead", o.name)
		}
	}
}
