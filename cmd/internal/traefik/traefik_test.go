package traefik

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const hash = "$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/"

var proxyStack = `services:
  traefik:
    image: traefik:3
    command: [--providers.docker, "--entrypoints.web.address=:80", "--entrypoints.secure.address=:443",
      "--entrypoints.lan.address=:8443", --entrypoints.secure.http.tls.certresolver=le,
      --providers.file.directory=/rules, %s]
    ports: ["80:80", "443:443", "192.0.2.1:8443:8443"]
    volumes: ["./rules:/rules"]
    labels:
      traefik.http.middlewares.auth.basicauth.users: "a:` + strings.ReplaceAll(hash, "$", "$$") + `"
      traefik.http.middlewares.hidden.basicauth.users: ${USERS}
      traefik.http.middlewares.geo.plugin.geoblock.allow: CH
      traefik.http.middlewares.strip.stripprefix.prefixes: /api
      traefik.http.middlewares.https.redirectscheme.scheme: https
`

const fileRules = `[http.middlewares]
lan.ipAllowList.sourceRange = ["192.0.2.0/24"]
sso.forwardAuth.address = "http://app:9091/verify"
both.chain.middlewares = ["lan", "sso"]
[tls.options.mtls.clientAuth]
clientAuthType = "RequireAndVerifyClientCert"
`

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func writeFiles(root string, files map[string]string) {
	for name, content := range files {
		must(0, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		must(0, os.WriteFile(filepath.Join(root, name), []byte(content), 0o644))
	}
}

// convertApp converts a stack that runs behind proxyStack, and renders the result.
func convertApp(t *testing.T, app, flag string) (*Result, *manifest.Stack) {
	t.Helper()
	o := compose.Options{Root: t.TempDir(), Source: "home", Vars: map[string]string{"USERS": "a:" + hash, "DOMAIN": "test"}}
	writeFiles(o.Root, map[string]string{
		"gitops.yaml": "", "proxy/compose.yaml": fmt.Sprintf(proxyStack, flag), "proxy/rules/a.toml": fileRules,
		"app/compose.yaml": app,
	})
	result := must(Convert(t.Context(), o))
	writeFiles(o.Root, result.Files)
	if again := must(Convert(t.Context(), o)); len(again.Files) > 0 {
		t.Errorf("a second run changed %v", again.FileNames())
	}
	b := must(compose.Load(t.Context(), o))
	if manifest.HasErrors(b.Problems) {
		t.Fatal(b.Problems, result.Files)
	}
	return result, &b.Stacks[0]
}

func TestRouters(t *testing.T) {
	const root, admin = "a.rule=Host(`a.test`)", "b.rule=Host(`a.test`) && PathPrefix(`/admin`)"
	for name, c := range map[string]struct{ labels, flag, want string }{
		"hosts and paths": {
			labels: "a.rule=(Host(`a.${DOMAIN}`) || Host(`b.test`)) && PathPrefix(`/api`); a.middlewares=both@file,strip",
			want:   "converted | https://a.test/api strip [lan sso] | https://b.test/api strip [lan sso]",
		},
		"exact, expression and header": {
			labels: "a.rule=Host(`a.test`) && (Path(`/x/`) || PathRegexp(`y$$`) && Header(`X`, `1`)); a.entrypoints=web",
			want:   "converted | http://a.test/x/ exact [] | http://a.test ~y$ []",
		},
		"a prefix also protects the rest of its segment": {
			labels: root + "; " + admin + "; b.middlewares=auth",
			want:   "converted converted | https://a.test [] | https://a.test ~^/admin[^/] [auth] | https://a.test/admin [auth]",
		},
		"an open prefix with a final slash": {
			labels: root + "; a.middlewares=auth; b.rule=Host(`a.test`) && PathPrefix(`/pub/`)",
			want:   "converted converted | https://a.test [auth] | https://a.test ~^/pub/ []",
		},
		"redirect to HTTPS": {
			labels: root + "; a.entrypoints=web; a.middlewares=https; b.rule=Host(`a.test`); b.tls=true; b.middlewares=auth",
			want:   "converted converted | https://a.test [auth]",
		},
		"a stricter prefix in the same segment": {
			labels: root + "; " + admin + "; b.middlewares=auth; c.rule=Host(`a.test`) && PathPrefix(`/admins`); c.middlewares=lan@file",
			want:   "skipped skipped converted | https://a.test/admins [lan]",
		},
		"redirect alone":      {labels: root + "; a.entrypoints=web; a.middlewares=https", want: "skipped"},
		"unsupported guard":   {labels: root + "; " + admin + "; b.middlewares=geo", want: "skipped skipped"},
		"unsupported matcher": {labels: root + "; " + admin + " && Method(`POST`); b.middlewares=auth", want: "skipped skipped"},
		"guard for all hosts": {labels: root + "; b.rule=PathPrefix(`/metrics`); b.service=noop@internal; b.middlewares=auth", want: "skipped skipped"},
		"deny by service":     {labels: root + "; " + admin + "; b.service=noop@internal", want: "skipped skipped"},
		"priority": {
			labels: root + "; a.priority=1000; a.middlewares=auth; " + admin,
			want:   "converted skipped | https://a.test [auth]",
		},
		"same rule":             {labels: root + "; b.rule=Host(`a.test`); b.middlewares=auth", want: "skipped converted | https://a.test [auth]"},
		"client certificates":   {labels: root + "; a.tls.options=mtls@file", want: "skipped"},
		"variable middlewares":  {labels: root + "; a.middlewares=${GUARD:-}", want: "skipped"},
		"not enabled":           {labels: root, flag: "--providers.docker.exposedByDefault=false", want: "skipped"},
		"entry point guard":     {labels: root, flag: "--entrypoints.secure.http.middlewares=lan@file", want: "converted | https://a.test [lan]"},
		"private entry point":   {labels: root + "; a.entrypoints=lan", want: "closed | http://a.test [entrypoint-lan]"},
		"unknown middleware":    {labels: root + "; a.middlewares=other@file", want: "closed | https://a.test [other]"},
		"users from a variable": {labels: root + "; a.middlewares=hidden", want: "closed | https://a.test [hidden]"},
		"unknown configuration": {labels: root, flag: "--configFile=/x.yml", want: "closed | http://a.test [traefik-review]"},
		"dashboard":             {labels: root + "; a.service=api@internal", want: "obsolete"},
	} {
		t.Run(name, func(t *testing.T) {
			app := "services:\n  app:\n    image: app\n    labels:\n"
			for label := range strings.SplitSeq(c.labels, "; ") {
				app += "      - traefik.http.routers." + label + "\n"
			}
			result, stack := convertApp(t, app, c.flag)
			var got []string
			for _, r := range result.Routers {
				got = append(got, r.Outcome)
			}
			for _, r := range stack.Services[0].Routes {
				got = append(got, "|", r.URL(""))
				for word, applies := range map[string]bool{"strip": r.StripPrefix, "exact": r.Exact, "~" + r.PathRegex: r.PathRegex != ""} {
					if applies {
						got = append(got, word)
					}
				}
				got = append(got, fmt.Sprint(r.Access))
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %s\nwant %s\n%+v", strings.Join(got, " "), c.want, result.Routers)
			}
			if copied := strings.Contains(fmt.Sprint(result), hash); copied != strings.Contains(c.want, "[auth]") {
				t.Errorf("the password hash was copied: %t", copied)
			}
		})
	}
}

func TestEditKeepsTheLayout(t *testing.T) {
	// Lines that begin with + are added.
	const file = `# The shop
services:
    app:   # main
        image: "app"
        expose: [9000, 8080]
        labels:
        - "traefik.http.routers.a.rule=Host(\"a.${DOMAIN:?}\")"
        - traefik.http.routers.a.middlewares=auth
        command: |
          run
          # part of the command
+        x-gitops:
+          routes:
+            - host: a.${DOMAIN:?}
+              port: 8080
+              access: [auth]

    # The worker
    other: {image: app}
+
+secrets:
+  auth-users:
+    file: auth.htpasswd
+
+x-gitops:
+  accessRules:
+    auth:
+      basicAuth: auth-users
# The end
`
	for _, newline := range []string{"\n", "\r\n"} {
		var before, want string
		for line := range strings.Lines(strings.ReplaceAll(file, "\n", newline)) {
			if want += strings.TrimPrefix(line, "+"); line[0] != '+' {
				before += line
			}
		}
		if result, _ := convertApp(t, before, ""); result.Files["app/compose.yaml"] != want {
			t.Errorf("got\n%s", result.Files["app/compose.yaml"])
		}
	}
}

func TestUnusualLayouts(t *testing.T) {
	const labels = `labels: {traefik.http.routers.a.rule: 'Host("a.test")'}`
	for app, want := range map[string]string{
		"services: {app: {image: app, " + labels + "}}":                                                      Converted,
		"services:\n  app:\n    x-gitops: {wave: 1}\n    image: app\n    " + labels:                          Converted,
		"x-base: &base {" + labels + "}\nservices:\n  app:\n    <<: *base\n    image: app":                   Converted,
		"x-base: &base {x-gitops: {wave: 1}}\nservices:\n  app:\n    <<: *base\n    image: a\n    " + labels: Skipped,
		"services:\n  app: &app\n    image: app\n    " + labels + "\n  b: {<<: *app, labels: []}":            Skipped,
	} {
		result, stack := convertApp(t, app, "")
		if result.Routers[0].Outcome != want || (len(stack.Services[0].Routes) == 1) != (want == Converted) {
			t.Errorf("%s: got %+v", app, result)
		}
	}
}
