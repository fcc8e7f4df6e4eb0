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

func TestStoredEnvFileIsReportedWhereComposeShowsIt(t *testing.T) {
	const inContext, inMount = "the build context lacks the values stored for", "the mount at /app lacks the values stored for"
	for name, c := range map[string]struct{ service, stored, ignore, want string }{
		"context":              {"build: .", "", "", inContext + " .env; pass plain ones under build.args"},
		"another file":         {"build: ., env_file: app/web.env", "app/web.env", "", inContext + " app/web.env"},
		"additional context":   {"build: {context: app, additional_contexts: {all: .}}", "", "", inContext},
		"ignored":              {"build: .", "", ".env*", "!env-file-absent"},
		"directory ignored":    {"build: .", "app/web.env", "app", "!env-file-absent"},
		"exception":            {"build: .", "app/web.env", "app\n!**/*.env", inContext},
		"never copied":         {`build: {dockerfile_inline: "FROM a:1\nCOPY app /"}`, "", "", "!env-file-absent"},
		"outside the context":  {"build: app", "", "", "!env-file-absent"},
		"mounted directory":    {"image: a, volumes: ['./app:/app']", "app/web.env", "", inMount + " app/web.env"},
		"mounted file":         {"image: a, volumes: ['./.env:/app']", "", "", inMount + " .env"},
		"outside of the mount": {"image: a, volumes: ['./app:/app']", "", "", "!env-file-absent"},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{
				"compose.yaml": "services: {web: {" + c.service + "}}", ".dockerignore": c.ignore,
				"Dockerfile": "FROM a:1\nCOPY . /", "app/Dockerfile": "FROM a:1\nCOPY . /\nCOPY --from=all . /",
			}
			b := expectSealed(t, withValues(t, files, storedSet("shop", c.stored, "URL=public", "KEY=canary")), c.want)
			if manifest.HasErrors(b.Problems) {
				t.Error(b.Problems)
			}
		})
	}
}

func TestSealedValueEntersNoBuild(t *testing.T) {
	for _, build := range []string{
		"args: [KEY]", "args: {A: 'x$KEY'}", "labels: {a: $KEY}", "target: $KEY",
		`dockerfile_inline: "FROM a:1\nENV A=$KEY"`, `dockerfile_inline: "FROM a:1\nRUN echo ${KEY} >/a"`,
	} {
		files := map[string]string{"compose.yaml": "services: {web: {build: {" + build + "}}}", "Dockerfile": "FROM a:1"}
		if b := expectSealed(t, withValues(t, files, storedSet("shop", "", "KEY=canary"))); len(b.Stacks) > 0 {
			t.Errorf("%s is built: %v", build, b.Problems)
		}
	}
}

func TestImageUpdatesNameBuiltServices(t *testing.T) {
	for rules, want := range map[string]int{
		"{all: true}": 1, "{stack: shop, service: web, semver: '*'}": 1, "{all: true, exclude: [shop/web]}": 0,
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{
			"gitops.yaml": "imageUpdates: [" + rules + "]", "shop/Dockerfile": "FROM a:1",
			"shop/compose.yaml": "services: {web: {build: .}, db: {image: 'db:1'}}",
		})})
		if got := problemText(b.Problems); strings.Count(got, "shop/web is built") != want {
			t.Errorf("%s: %s", rules, got)
		}
		isBuilt := func(u manifest.ImageUpdate) bool { return u.Service == "web" }
		if slices.ContainsFunc(b.Automation.ImageUpdates, isBuilt) {
			t.Errorf("%s: a registry would be asked for the built image", rules)
		}
	}
}
