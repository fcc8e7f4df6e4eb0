package proxylists

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestListsInFiles(t *testing.T) {
	const docker, both = "[172.18.0.0/16]", "[172.18.0.0/16 10.0.0.0/8]"
	for text, want := range map[string]string{
		"set_real_ip_from 172.18.0.0/16; allow 10.0.0.0/8;":                                            docker,
		"set_real_ip_from 172.18.0.1/16;\nreal_ip_recursive on;\nset_real_ip_from 10.0.0.0/8;":         both,
		"# set_real_ip_from 10.0.0.0/8;\nset_real_ip_from 172.18.0.0/16;":                              docker,
		"RemoteIPInternalProxy 172.18.0.0/16\nRequire ip 10.0.0.0/8":                                   docker,
		"trusted_proxies:\n  - 172.18.0.0/16 # Docker\n  - fd00::/8\n  - 10.0.0.0/8\nban: 10.1.0.0/16": both,
		"trusted_proxies static 172.18.0.0/16 10.0.0.0/8\n":                                            both,
		"trusted_proxies static 172.18.0.0/16 private_ranges\n":                                        "[172.18.0.0/16 172.16.0.0/12 10.0.0.0/8]",
		"'trusted_proxies' =>\n array (\n  0 => '172.18.0.0/16',\n  1 => '10.0.0.0/8',\n ),":           both,
		`{"trustedIPs": ["172.18.0.0/16"], "sourceRange": ["10.0.0.0/8"]}`:                             docker,
		"REVERSE_PROXY_TRUSTED_PROXIES = 172.18.0.0/16\n; TRUSTED_PROXIES = 10.0.0.0/8":                docker,
		"app.set('trust proxy', 'loopback, 172.18.0.0/16')":                                            docker,
		"trusted_networks:\n  - 10.0.0.0/8":                                                            "[]",
		"no_proxy=10.0.0.0/8\nallow 172.18.0.0/16;":                                                    "[]",
		"set_real_ip_from 172.18.0.0/99; set_real_ip_from 999.0.0.0/8;":                                "[]",
	} {
		for _, text := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")} {
			spec := &manifest.Service{Containers: []manifest.Container{{Mounts: []manifest.Mount{{Digest: "sha256:1"}}}}}
			got := Read(spec, func(manifest.Mount) map[string]string {
				return map[string]string{"/conf/site": text, "/conf/README.md": text}
			}, nil)
			if fmt.Sprint(got["file /conf/site"]) != want || len(got) > 1 {
				t.Errorf("%q: got %v, want %s", text, got, want)
			}
		}
	}
}

func TestListsInOtherSettings(t *testing.T) {
	spec := &manifest.Service{Containers: []manifest.Container{{
		Env: map[string]string{
			"TRUSTED_PROXIES":   "traefik, 10.0.0.0/8",
			"TRUSTED_PROXY_0":   "10.0.0.0/8",
			"TRUSTED_PROXY_1":   "172.16.0.0/12",
			"GUNICORN_CMD_ARGS": "--forwarded-allow-ips=172.17.0.0/16 --other=10.0.0.0/8",
			"NO_PROXY":          "10.0.0.0/8",
		},
		Command: &[]string{"--entrypoints.web.forwardedHeaders.trustedIPs", "172.18.0.0/16"},
		Labels:  map[string]string{"caddy.servers.trusted_proxies": "static 172.19.0.0/16"},
		Secrets: []manifest.SecretUse{{Target: "/etc/secret.conf"}},
	}}}
	const want = "map[command:[172.18.0.0/16] file /etc/secret.conf:[172.20.0.0/16] " +
		"label caddy.servers.trusted_proxies:[172.19.0.0/16] variable GUNICORN_CMD_ARGS:[172.17.0.0/16] " +
		"variable TRUSTED_PROXIES:[10.0.0.0/8] variable TRUSTED_PROXY:[10.0.0.0/8 172.16.0.0/12]]"
	secret := func(manifest.SecretUse) []byte { return []byte("set_real_ip_from 172.20.0.0/16;") }
	if got := fmt.Sprint(Read(spec, nil, secret)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
