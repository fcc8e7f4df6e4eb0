package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBuildKeyCoversExactlyTheInputs(t *testing.T) {
	key := func(changed string) string {
		files := map[string]string{
			"compose.yaml": "services: {web: {build: {context: app, args: [A]}}, copy: {image: shop-web}}\n",
			".env":         "A=1", "app/Dockerfile": "FROM a:1", "app/.dockerignore": "docs\n!docs/keep\nDockerfile\n",
		}
		files[changed] += "2"
		b := load(t, Options{Root: writeTree(t, files), Source: "shop"})
		if len(b.Problems) > 0 {
			t.Fatal(b.Problems)
		}
		web := b.Stacks[0].Service("web").Main()
		if other := b.Stacks[0].Service("copy").Main(); other.BuildKey() != web.BuildKey() {
			t.Errorf("a service that names the built image runs %s", other.Image)
		}
		return web.BuildKey()
	}
	base := key("README")
	for file, want := range map[string]bool{
		".env": true, "app/Dockerfile": true, "app/main.go": true, "app/docs/keep": true, "app/docs/a": false,
	} {
		if got := key(file) != base; got != want {
			t.Errorf("a change to %s rebuilds: %t, want %t", file, got, want)
		}
	}
}

// Each case is service b, and texts that the rendered stack or its problems must contain.
func TestContainerKeys(t *testing.T) {
	for service, want := range map[string][]string{
		"image: x, build: .":                                       {`"image":"docker.io/library/x:latest"`, "[build]"},
		"image: x, build: ., pull_policy: build":                   {`"image":"gitopsd.invalid/shop/b:`},
		"image: x, build: absent, pull_policy: build":              {"notice: the build context is not in"},
		"image: gitopsd.invalid/other/web:1":                       {"is reserved"},
		"build: absent":                                            {"compose.yaml:3: error", "[file-missing]"},
		"build: 'https://forge.test/x.git'":                        {"compose.yaml:3: error", "[build-only]"},
		"build: {dockerfile: ../x}":                                {"[path-outside]"},
		"build: {target: none}":                                    {"Dockerfile: error", "[dockerfile]"},
		"build: {ssh: [default]}":                                  {"error: build.ssh"},
		"build: {secrets: [none]}":                                 {"[secret-unknown]"},
		"build: {additional_contexts: ['x=service:b']}":            {"form a cycle"},
		"build: {entitlements: [network.host, security.insecure]}": {`"network":"host","privileged":true`},
		"build: ., x-gitops: {buildTimeout: 7h}":                   {"error: x-gitops.buildTimeout"},

		"image: x, gpus: all":           {`"cdiDevices":["nvidia.com/gpu=all"]`},
		"image: x, runtime: nvidia":     {`"cdiDevices":["nvidia.com/gpu=all"]`},
		"image: x, gpus: [{count: 2}]":  {`["nvidia.com/gpu=0","nvidia.com/gpu=1"]`},
		"image: x, gpus: [{driver: y}]": {"unknown driver"},
		"image: x, deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}": {"nvidia.com/gpu=all"},

		"image: x, volumes_from: ['container:a:ro']": {
			`"source":"/srv","readOnly":true`, `"dependsOn":[{"service":"a"`,
		},
		"image: x, volumes_from: ['container:none']":               {"error: volumes_from"},
		"image: x, pid: 'container:b'":                             {"error: pid"},
		"image: x, ipc: 'service:a'":                               {"set ipc: shareable"},
		"image: x, x-gitops: {reload: NONE}":                       {"unknown signal"},
		"image: x, post_start: [{command: a b, privileged: true}]": {`"command":["a","b"]`, "privileged is ignored"},

		"image: x, x-gitops: {reloadCheck: [t]}":                     {"needs a signal"},
		"image: x, x-gitops: {reload: HUP, reloadCheck: [t]}":        {`"reloadCheck":["t"]`},
		"image: prometheus/alertmanager, x-gitops: {reload: HUP}":    {"test them with"},
		"image: x, x-gitops: {check: 'http://localhost/up'}":         {`"checks":[{"http":"http://localhost/up"}]`},
		"image: x, x-gitops: {check: /up}":                           {"the URL is invalid"},
		"image: x, x-gitops: {checks: ['http://me:pw@a/']}":          {"the URL is invalid"},
		"image: x, x-gitops: {check: 'http://a:70000'}":              {"the URL is invalid"},
		"image: x, x-gitops: {check: {url: 'http://a', status: 99}}": {"error: x-gitops.check.status"},
	} {
		b := load(t, Options{Source: "shop", Root: writeTree(t, map[string]string{
			"compose.yaml": "services:\n  a: {image: a, ipc: private, volumes: ['/srv:/srv']}\n  b: {" +
				service + "}\n",
			"Dockerfile": "FROM a:1",
		})})
		got := problemText(b.Problems) + string(manifest.Canonical(b.Stacks))
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(got, text) }) {
			t.Errorf("%s: %s\nwant %q", service, got, want)
		}
	}
}
