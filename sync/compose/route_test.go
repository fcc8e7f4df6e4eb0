package compose

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func loadRoutes(t *testing.T, extension string) *manifest.Bundle {
	return load(t, Options{Root: writeTree(t, map[string]string{
		"shop/junk": "hunter2",
		"shop/compose.yaml": "secrets: {junk: {file: junk}}\nservices:\n  web:\n    image: web:1\n" +
			"    expose: [8080]\n    x-gitops:\n      " + extension + "\n",
	})})
}

func TestRoutesAreRendered(t *testing.T) {
	b := loadRoutes(t, `routes: [Shop.test/api/, {host: "*.shop.test", tls: off, headers: {x-beta: 1}},
        {internal: true, protocol: grpc, retry: {attempts: 0}}]`)
	if len(b.Stacks) != 1 {
		t.Fatal(problemText(b.Problems))
	}
	const want = `[{"host":"shop.test","path":"/api","port":8080},` +
		`{"host":"*.shop.test","headers":{"X-Beta":"1"},"port":8080,"tls":{"mode":"off"}},` +
		`{"internal":true,"port":8080,"h2c":true,"retry":{"attempts":0,"budget":20}}]`
	preview := b.Stacks[0]
	preview.MoveRoutes("pr.test")
	if got := strings.Join(preview.URLs(), " "); got != "http://any-shop.pr.test https://shop-shop.pr.test/api" {
		t.Errorf("the preview is at %s", got)
	}
	if got := manifest.Canonical(b.Stacks[0].Services[0].Routes); string(got) != want {
		t.Errorf("got %s", got)
	}
	if effect := manifest.EffectOf(&b.Stacks[0].Services[0], &preview.Services[0]); effect != manifest.InPlace {
		t.Errorf("a route change has the effect %s", effect)
	}
}

func TestInvalidRoutes(t *testing.T) {
	const analysis = `analysis: [{traffic: p99, success: "< 1"}]`
	for _, c := range [][2]string{
		{"route: a.test:443", "use a DNS name"},
		{"route: 192.0.2.1", "use a DNS name"},
		{"routes: [null]", "use a DNS name"},
		{"route: a.test/api/*", "use a prefix"},
		{"route: a.test/x/../y", "use a prefix"},
		{"routes: [a.test, a.test/]", "already routed to web"},
		{"routes: [a.test/x, {host: a.test, tls: internal}]", "different TLS settings"},
		{"route: {host: a.test, certificate: junk}", "certificate shop/junk is invalid"},
		{"route: {host: a.test, basicAuth: junk}", "line 1 is not USER:HASH"},
		{"route: {host: a.test, basicAuth: 'u:hunter2'}", "not the name of a secret"},
		{"route: {host: '*.a.test', challenge: http-01}", "needs the dns-01"},
		{"route: {host: a.test, allowFrom: [office]}", "use an address"},
		{"route: {host: a.test, allowFrom: []}", "allowFrom is empty"},
		{"route: {host: a.test, access: []}", "list 1 to 20"},
		{"route: {host: a.test, access: [sso@file]}", "use the name of a rule"},
		{"route: {internal: true, access: [sso]}", "has no host, TLS or access control"},
		{"route: {host: a.test, pathRegex: '(x'}", "use RE2 syntax"},
		{"route: {host: a.test, pathRegex: x, path: /x}", "excludes path"},
		{"route: {host: a.test, requestHeaders: {content-length: 1}}", "which the proxy manages"},
		{`route: {host: a.test, responseHeaders: {X: "a\nb"}}`, "use one line"},
		{"route: {host: a.test, errorPages: {service: web, port: 80, status: [200-404]}}", "use codes from 400"},
		{"scaleToZero: {}", "add a route with a host"},
		{"route: {host: a.test, timeout: 5}", "use a duration"},
		{"route: {host: a.test, redirect: {to: b.test}}", "use a URL"},
		{"route: {host: a.test, forwardAuth: {service: sso, port: 80}}", "use a service"},
		{"route: {host: a.test, retry: {attempts: 99}}", "attempts"},
		{"route: {host: a.test, retry: {status: 4xx}}", "502-504"},
		{"route: {host: a.test, weight: -1}", "weight"},
		{"routes: [{host: a.test, weight: 1}, {host: a.test, weight: 2}]", "already routed to web"},
		{"route: {internal: true, weight: 1}", "only at a Kubernetes Service"},
		{"route: {internal: true, service: web}", "which this format does not have"},
		{"route: {host: a.test, internal: true}", "has no host"},
		{"rollout: {canary: {steps: [{setWeight: 5}, {" + analysis + "}]}}", "only on routes"},
		{"rollout: {blueGreen: {" + analysis + "}}", "receive no traffic"},
	} {
		got := problemText(loadRoutes(t, c[0]).Problems)
		isLocated := strings.Contains(got, "shop/compose.yaml:7: error")
		if !isLocated || !strings.Contains(got, c[1]) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestRouteSecretsAreCheckedAfterUnsealing(t *testing.T) {
	files := map[string]string{"compose.yaml": "secrets: {users: {environment: USERS}}\n" +
		"services: {web: {image: web, x-gitops: {route: {host: a.test, basicAuth: users}}}}\n"}
	expectSealed(t, withValues(t, files, storedSet("", "", "USERS=canary:$2y$05$"+strings.Repeat("a", 53))), "!error")
	expectSealed(t, withValues(t, files, storedSet("", "", "USERS=canary:plain")), "line 1 is not USER:HASH")
}

func TestAccessRulesAreRendered(t *testing.T) {
	const service = "services: {web: {image: web, x-gitops: {route: {host: a.test, access: [staff], path: /x/, exact: true}}}}\n"
	render := func(rules string) *manifest.Bundle {
		return load(t, Options{Root: writeTree(t, map[string]string{"shop/compose.yaml": service +
			"secrets: {users: {external: true}}\nx-gitops:\n  accessRules: " + rules})})
	}
	b := render(`{staff: {basicAuth: users, responseHeaders: {server: ""}, errorPages: {service: web, port: 81}}}`)
	if len(b.Stacks) != 1 {
		t.Fatal(problemText(b.Problems))
	}
	const want = `[{"staff":{"basicAuth":"users","filters":{"responseHeaders":{"Server":""},"errorPages":{"status":` +
		`[{"first":500,"last":599}],"service":"web","port":81,"path":"/{status}.html"}}}},` +
		`[{"host":"a.test","path":"/x/","port":80,"exact":true,"imagePort":true,"access":["staff"]}]]`
	if got := manifest.Canonical([]any{b.Stacks[0].AccessRules, b.Stacks[0].Services[0].Routes}); string(got) != want {
		t.Errorf("got %s", got)
	}
	for rules, want := range map[string]string{
		"{staff: }":               "write {} to admit every request",
		"{staff: {host: a.test}}": "host",
		"{staff: {forwardAuth: {service: sso/web, port: 80}}}": "define the rule in the stack of that service",
	} {
		if got := problemText(render(rules).Problems); !strings.Contains(got, "compose.yaml:4: error") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}

func TestRoutesShareAMatchByWeight(t *testing.T) {
	for _, c := range []struct{ first, second, want string }{
		{"weight: 9", `weight: "${SHARE:-3}", timeout: 1s, compress: true`, `"weight":3`},
		{"", "weight: 0", `"host":"a.test"`},
		{"", "", "give both a weight"},
		{"weight: 9", "", "give both a weight"},
		{"", "weight: 1", "give both a weight"},
		{"weight: 9, access: [staff]", "weight: 1", "other access rules for a"},
		{"weight: 9", "weight: 1, allowFrom: [192.0.2.1]", "other access rules for a"},
		{"weight: 9, rateLimit: {requests: 1}", "weight: 1, rateLimit: {requests: 2}", "other access rules for a"},
	} {
		b := load(t, Options{Root: writeTree(t, map[string]string{"shop/compose.yaml": "services:\n" +
			"  a: {image: a, x-gitops: {route: {host: a.test, " + c.first + "}}}\n" +
			"  b: {image: b, x-gitops: {route: {host: a.test, " + c.second + "}}}\n"})})
		if got := problemText(b.Problems) + string(manifest.Canonical(b.Stacks)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
