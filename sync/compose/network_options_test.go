package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func loadText(t *testing.T, text string) *manifest.Bundle {
	t.Helper()
	return load(t, Options{Root: writeTree(t, map[string]string{"s/compose.yaml": text})})
}

func TestOnlyProtectiveDriverOptionsAreRefused(t *testing.T) {
	t.Parallel()
	const one, two = "a: {image: x}", "a: {image: x}, b: {image: x}"
	for _, c := range []struct {
		services, option, more string
		isRefused              bool
	}{
		{two, "bridge.enable_icc: 'false'", "", true},
		{two, "bridge.enable_icc: 0", "", true},
		{"a: {image: x, scale: 2}", "bridge.enable_icc: 'false'", "", true},
		{one, "bridge.enable_icc: 'false'", "", false},
		{one + ", b: {image: x, network_mode: 'service:a'}", "bridge.enable_icc: 'false'", "", false},
		{two, "bridge.enable_icc: 'true'", "", false},
		{one, "bridge.enable_ip_masquerade: 'false'", "", true},
		{one, "bridge.enable_ip_masquerade: 'false'", "internal: true", false},
		{one, "bridge.enable_ip_masquerade: 'true'", "", false},
		{one, "bridge.gateway_mode_ipv4: routed", "", true},
		{one, "bridge.gateway_mode_ipv4: isolated", "internal: true", false},
		{one, "bridge.gateway_mode_ipv4: nat", "", false},
		{one, "bridge.gateway_mode_ipv6: routed", "enable_ipv6: true", true},
		{one, "bridge.gateway_mode_ipv6: routed", "", false},
		{one, "bridge.inhibit_ipv4: 'true'", "", true},
		{one, "bridge.inhibit_ipv4: 'false'", "", false},
		{one, "host_ipv4: 192.0.2.7", "", true},
		{one, "host_ipv4: 0.0.0.0", "", false},
		{one, "bridge.host_binding_ipv4: localhost", "", true},
		{one, "bridge.host_binding_ipv4: ''", "", true},
		{two, "bridge.name: br-shop", "", false},
		{two, "driver.mtu: 1400", "", false},
		{two, "unheard.of: 1", "", false},
	} {
		b := loadText(t, fmt.Sprintf("services: {%s}\nnetworks:\n  default:\n    driver_opts:\n      com.docker.network.%s\n    %s\n",
			c.services, c.option, c.more))
		name, _, _ := strings.Cut(c.option, ":")
		text := problemText(b.Problems)
		namesKey := strings.Contains(text, "compose.yaml:5: error") && strings.Contains(text, name)
		if isRefused := len(b.Stacks) == 0; isRefused != c.isRefused || namesKey != c.isRefused {
			t.Errorf("%s with %s %s: refused: %t\n%s", c.option, c.services, c.more, isRefused, text)
		}
	}
}

func TestSysctlsOfAnAttachmentAreRefused(t *testing.T) {
	t.Parallel()
	for option, stacks := range map[string]int{"sysctls: net.ipv4.conf.IFNAME.forwarding=0": 0, "ifname: lan": 1} {
		b := loadText(t, "services: {a: {image: x, networks: {default: {driver_opts: {com.docker.network.endpoint."+option+"}}}}}")
		if text := problemText(b.Problems); len(b.Stacks) != stacks || !strings.Contains(text, "com.docker.network.endpoint.") {
			t.Errorf("%s: %d stacks\n%s", option, len(b.Stacks), text)
		}
	}
}

func TestHostBindingIsTheDefaultAddress(t *testing.T) {
	t.Parallel()
	const networks = `
networks:
  bound: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}
  all: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 0.0.0.0}}
  a-internal: {internal: true}
  plain: {}`
	for keys, want := range map[string]string{
		"ports: ['80:80'], networks: [bound]":                              "127.0.0.1",
		"ports: [80], networks: [bound]":                                   "127.0.0.1",
		"ports: ['192.0.2.1:80:80'], networks: [bound]":                    "192.0.2.1",
		"ports: ['0.0.0.0:80:80'], networks: [bound]":                      "0.0.0.0",
		"ports: ['80:80'], networks: [all]":                                "",
		"ports: ['80:80'], networks: [a-internal, bound, plain]":           "127.0.0.1",
		"ports: ['80:80'], networks: {bound: {}, plain: {gw_priority: 1}}": "",
	} {
		b := loadText(t, "services: {web: {image: x, "+keys+"}}"+networks)
		if len(b.Stacks) != 1 {
			t.Fatalf("%s: %s", keys, problemText(b.Problems))
		}
		if got := b.Stacks[0].Service("web").Ports[0].HostIP; got != want {
			t.Errorf("%s: the address is %q, want %q", keys, got, want)
		}
	}
}

func TestJoiningAProtectedNetwork(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ option, ports, want string }{
		{"host_binding_ipv4: 127.0.0.1", "'80:80'", "host_binding_ipv4"},
		{"host_binding_ipv4: 127.0.0.1", "'127.0.0.1:80:80'", ""},
		{"host_binding_ipv4: 0.0.0.0", "'80:80'", ""},
		{"enable_icc: 'false'", "", "enable_icc"},
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"owner/compose.yaml": "services: {a: {image: x}}\n" +
				"networks: {default: {name: shared, driver_opts: {com.docker.network.bridge." + c.option + "}}}",
			"guest/compose.yaml": "services: {b: {image: x, ports: [" + c.ports + "]}}\n" +
				"networks: {default: {name: shared, external: true}}",
		})})
		text := problemText(b.Problems)
		isRefused := len(b.Stacks) == 1 && b.Stacks[0].Name == "owner" && strings.Contains(text, "guest/compose.yaml:1: error")
		if isRefused != (c.want != "") || !strings.Contains(text, c.want) {
			t.Errorf("%s, ports %s: %d stacks\n%s", c.option, c.ports, len(b.Stacks), text)
		}
	}
}

func TestServiceNameAlias(t *testing.T) {
	t.Parallel()
	for keys, want := range map[string]bool{
		"networks: {default: {}}":                                                  true,
		"networks: {default: {use_service_name_alias: false}}":                     false,
		"networks: {default: {use_service_name_alias: false, aliases: [db]}}":      true,
		"networks: {default: {use_service_name_alias: false}}, container_name: db": true,
	} {
		b := loadText(t, "services: {db: {image: x, "+keys+"}}")
		if got := b.Stacks[0].Service("db").HasNameOn("s_default"); got != want || len(b.Problems) > 0 {
			t.Errorf("%s: the name resolves: %t\n%s", keys, got, problemText(b.Problems))
		}
	}
}

func TestPullPoliciesWithAnAgeActAsAlways(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"daily", "weekly", "every_12h", "refresh"} {
		b := loadText(t, "services: {web: {image: x, pull_policy: "+policy+"}}")
		if got := b.Stacks[0].Service("web").Main().PullPolicy; got != manifest.PullAlways {
			t.Errorf("%s acts as %q", policy, got)
		}
	}
}

func TestLogOptionsThatHideLinesAreRefused(t *testing.T) {
	t.Parallel()
	for option, stacks := range map[string]int{
		`loki-pipeline-stages: "- replace: {expression: 'token=(.*)', replace: x}"`: 0,
		`loki-pipeline-stages: "- multiline: {firstline: '^2'}"`:                    1,
		`loki-proxy-url: "http://proxy.test"`:                                       0,
		`loki-batch-size: "400"`:                                                    1,
	} {
		b := loadText(t, "services: {a: {image: x, logging: {driver: loki, options: {loki-url: 'http://loki.test', "+option+"}}}}")
		name, _, _ := strings.Cut(option, ":")
		if text := problemText(b.Problems); len(b.Stacks) != stacks || !strings.Contains(text, name) {
			t.Errorf("%s: %d stacks\n%s", option, len(b.Stacks), text)
		}
	}
}
