package kubernetes_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// twoVersions has the Deployments v1 and v2 with a Service each, and the Service api with the given ports over both.
func twoVersions(ports string) string {
	const version = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {replicas: %[2]d,
 template: {metadata: {labels: {app: api, version: %[1]s}}, spec: {containers: [{name: a, image: a}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {version: %[1]s}, ports: [{port: 81, targetPort: 8000}]}}
---
`
	return fmt.Sprintf(version, "v1", 3) + fmt.Sprintf(version, "v2", 1) +
		"{apiVersion: v1, kind: Service, metadata: {name: api}, spec: {selector: {app: api}, ports: [" +
		cmp.Or(ports, "{name: http, port: 80, targetPort: 8000}") + "]}}\n"
}

func istio(kind, spec string) string {
	return "---\n{apiVersion: networking.istio.io/v1alpha3, kind: " + kind + ", metadata: {name: x}, spec: {" + spec + "}}\n"
}

func subsets(policy string) string {
	return istio("DestinationRule", "host: api.shop.svc.cluster.local, trafficPolicy: {"+policy+"}, subsets: ["+
		"{name: v1, labels: {version: v1}}, {name: v3, labels: {version: v3}}, "+
		"{name: v2, labels: {version: v2}, trafficPolicy: {connectionPool: {tcp: {maxConnections: 7}}}}]")
}

func virtualService(rules ...string) string {
	return istio("VirtualService", "hosts: [api], http: [{"+strings.Join(rules, "}, {")+"}]")
}

func atService(port, backends string) string {
	return "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: x}, spec: {" +
		"parentRefs: [{group: '', kind: Service, name: api, " + port + "}], rules: [{backendRefs: [" + backends + "]}]}}\n"
}

func toSubset(name string) string { return "route: [{destination: {host: api, subset: " + name + "}}]" }

func weighted(first, second int) string {
	return fmt.Sprintf("route: [{destination: {host: api, subset: v1}, weight: %d}, "+
		"{destination: {host: api.shop, subset: v2}, weight: %d}]", first, second)
}

// describeRoutes lists each route as "WORKLOAD:PORT URL WEIGHT", followed by its conditions.
func describeRoutes(stack *manifest.Stack) string {
	var all []string
	for _, s := range stack.Services {
		for _, r := range s.Routes {
			text := fmt.Sprintf("%s:%d %s %d %s %v %v", s.Name, r.Port, r.URL(s.Name), r.Weight, r.PathRegex, r.Headers, r.AllowFrom)
			text = strings.NewReplacer(".shop.svc.cluster.local", "", "http://", "", "map[]", "", "[]", "").Replace(text)
			if r.H2C {
				text += " h2c"
			}
			all = append(all, strings.Join(strings.Fields(text), " "))
		}
	}
	return strings.Join(all, "; ")
}

func TestSplits(t *testing.T) {
	const byHeader = "match: [{headers: {x-version: {exact: v2}}}], "
	mesh := func(rules ...string) string { return virtualService(rules...) + subsets("") }
	through := func(keys string) string {
		return istio("VirtualService", keys+", http: [{route: [{destination: {host: v2}}]}]")
	}
	for _, c := range []struct{ name, entry, ports, objects, want, note string }{
		{name: "header and weights", objects: mesh(byHeader+toSubset("v2"), weighted(90, 10)),
			want: "v1:8000 api:80 90; v2:8000 api:80 0 map[X-Version:v2]; v2:8000 api:80 10"},
		{name: "weight 0", objects: mesh(weighted(0, 100)), want: "v2:8000 api:80 0"},
		{name: "no subset", objects: mesh(toSubset(`""`)), want: "v1:8000 api:80 7500; v2:8000 api:80 2500"},
		{name: "no default", objects: mesh("match: [{uri: {prefix: /a.b}}], " + toSubset("v2")), note: "get no 404",
			want: `v1:8000 api:80 3; v2:8000 api:80 0 ^/a\.b; v2:8000 api:80 1`},
		{name: "another Service", objects: through("hosts: [api]"), want: "v2:8000 api:80 0"},
		{name: "public host without a gateway", objects: through("hosts: [api, a.test]"), want: "v2:8000 api:80 0", note: "not served"},
		{name: "unknown gateway", objects: through("hosts: [a.test], gateways: [main]"), note: "may be private"},
		{name: "gateway and mesh", entry: "host: a.test", objects: through(`hosts: ["*", api], gateways: [system/lan, mesh]`),
			want: "v2:8000 api:80 0; v2:8000 https://a.test 0 [192.168.0.0/16]"},
		{name: "only port", ports: "{port: 8000}", objects: mesh(toSubset("v1")), want: "v1:8000 api:8000 0", note: "HTTP/1.1"},
		{name: "database", ports: "{port: 5432}", objects: through("hosts: [api]"), note: "not routed on port 5432"},
		{name: "several ports", ports: "{name: grpc-api, port: 90}, {name: peers, port: 91}", objects: mesh(toSubset("v1")),
			want: "v1:90 api:90 0 h2c", note: "not routed on port 91"},
		{name: "streams", ports: "{name: grpc, port: 90}", objects: mesh(toSubset("v2")), want: "v2:90 api:90 0 h2c", note: "uses HTTP/2"},
		{name: "idle TCP rule", objects: istio("VirtualService", "hosts: [api], tcp: [{"+toSubset("")+"}]"), note: "has no effect"},
		{name: "skipped", entry: "skip: [VirtualService]", objects: mesh(weighted(1, 1)), note: "no VirtualService"},
		{name: "HTTPRoute", objects: httpRoute("a", "", "backendRefs: [{name: v1, port: 81, weight: 50000}, {name: v2, port: 81}]"),
			want: "v1:8000 https://a.test 50000; v2:8000 https://a.test 1"},
		{name: "HTTPRoute at a Service", objects: atService("port: 80", "{name: v1, port: 81, weight: 90}, {name: v2, port: 81, weight: 10}"),
			want: "v1:8000 api:80 90; v2:8000 api:80 10"},
		{name: "one backend at a Service", objects: atService("sectionName: http", "{name: v2, port: 81}"), want: "v2:8000 api:80 0"},
		{name: "one workload twice", objects: httpRoute("a", "", "backendRefs: [{name: v1, port: 81}, {name: v1, port: 81}]"),
			want: "v1:8000 https://a.test 0"},
		{name: "gitops.yaml", entry: "services: {v1: {route: {internal: true, service: api}}, " +
			`v2: {route: {internal: true, service: "api.shop:80", port: 80, headers: {a: b}}}}`,
			want: "v1:8000 api:80 0; v2:8000 api:80 0 map[A:b]"},
		{name: "unnamed Service", entry: "services: {v1: {route: {internal: true, port: 80}}}",
			want: "v1:8000 v1:8000 0", note: "add service: api"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := load(t, manifests(t, c.entry, twoVersions(c.ports)+c.objects))
			if len(b.Stacks) != 1 || len(b.Problems) != min(1, len(c.note)) || !strings.Contains(problemsOf(b), c.note) {
				t.Fatalf("want the note %q, got\n%s", c.note, problemsOf(b))
			}
			if got := describeRoutes(&b.Stacks[0]); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestIstioTrafficSettings(t *testing.T) {
	b := load(t, manifests(t, "", twoVersions("")+
		virtualService(weighted(9, 1)+", timeout: 0.5s, retries: {attempts: 3, perTryTimeout: 0s, retryOn: '5xx,retriable-4xx'}")+
		subsets("connectionPool: {tcp: {maxConnections: 100}, http: {http1MaxPendingRequests: 50, http2MaxRequests: 9}}, "+
			"loadBalancer: {simple: ROUND_ROBIN}, tls: {mode: DISABLE}, "+
			"outlierDetection: {consecutive5xxErrors: 3, interval: 5s, baseEjectionTime: 1m, maxEjectionPercent: 20}")))
	if len(b.Stacks) != 1 {
		t.Fatal(problemsOf(b))
	}
	for _, field := range []string{"retryOn", "http2MaxRequests", "simple", "interval"} {
		if !strings.Contains(problemsOf(b), "."+field+" ") {
			t.Errorf("no notice names %s:\n%s", field, problemsOf(b))
		}
	}
	for i, limits := range []string{"{100 50}", "{7 1000000}"} {
		r := b.Stacks[0].Services[i].Routes[0]
		want := "500ms {3 0s 100 false true} {3 1m0s 20} " + limits
		if got := fmt.Sprint(r.Timeout, *r.Retry, *r.Outlier, r.Limits); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestRefusedSplits(t *testing.T) {
	rule := func(keys string) string { return virtualService(toSubset("v1")+", "+keys) + subsets("") }
	backends := func(second string) string { return httpRoute("a", "", "backendRefs: [{name: v1}, {"+second+"}]") }
	for _, c := range []struct{ entry, objects, want string }{
		{"", rule("mirror: {host: v2}"), "http[0].mirror needs Istio"},
		{"", rule("rewrite: {uri: /}"), "http[0].rewrite is not supported"},
		{"", rule("timeout: soon"), "use a duration"},
		{"", rule("match: [{sourceLabels: {a: b}}]"), "sourceLabels is not supported"},
		{"", rule("match: [{headers: {a: {regex: b}}}]"), "headers.a supports only exact"},
		{"", rule("match: [{headers: {a: {}}}]"), "headers.a supports only exact"},
		{"", rule("match: [{headers: {Host: {exact: a}}}]"), "is not a header"},
		{"", rule("match: [{uri: {regex: '('}}]"), "use RE2"},
		{"", rule("match: [{uri: {exact: /a, prefix: /a}}]"), "keep one"},
		{"", rule("match: [" + strings.Repeat("{}, ", 1001) + "]"), "more than 1000"},
		{"", virtualService(toSubset("v1")), "no DestinationRule"},
		{"", virtualService(toSubset("v3")) + subsets(""), "match no pod"},
		{"", virtualService(weighted(0, 0)), "weight above 0"},
		{"", virtualService("route: [{destination: {host: api.other}}]"), "no Service with pods"},
		{"", virtualService("route: [{destination: {host: api, port: {number: 9}}}]"), "no TCP port 9"},
		{"", strings.Replace(rule(""), "[api]", "[a.test]", 1), "hosts has no Service"},
		{"", istio("VirtualService", "hosts: [api], tcp: [{"+toSubset("v1")+"}]"), "only HTTP is routed"},
		{"", istio("VirtualService", "exportTo: [.]"), "exportTo is not supported"},
		{"", istio("VirtualService", "gateways: [x]") + istio("Gateway", "servers: [{tls: {mode: MUTUAL}}]"), "client certificates"},
		{"", subsets("tls: {mode: ISTIO_MUTUAL}"), "tls needs Istio"},
		{"", subsets("loadBalancer: {consistentHash: {useSourceIp: true}}"), "consistentHash is not supported"},
		{"", subsets("") + strings.Replace(subsets(""), "name: x", "name: z", 1), "merge the two"},
		{"", backends("name: typo"), "no Service with pods"},
		{"", backends("name: v2, filters: [{type: ExtensionRef}]"), "move the filters"},
		{"services: {v1: {route: b.test}}", backends("name: v2"), "whose routes gitops.yaml replaces"},
		{"services: {v1: {route: {internal: true, service: typo}}}", "", "is no Service of this stack"},
		{"services: {v1: {route: {internal: true, service: 'api:9'}}}", "", "write api:PORT"},
		{"services: {v1: {route: {host: a.test, service: api}}}", "", "only to internal routes"},
	} {
		b := load(t, manifests(t, c.entry, twoVersions("")+c.objects))
		if len(b.Stacks) > 0 || !strings.Contains(problemsOf(b), c.want) {
			t.Errorf("want an error with %q, got\n%s", c.want, problemsOf(b))
		}
	}
}

func TestIstioRulesKeepTheirOrder(t *testing.T) {
	const a, b = "headers: {a: {exact: x}}", "headers: {b: {exact: x}}"
	for _, c := range []struct {
		first, second string
		isKept        bool
	}{
		{a, "uri: {prefix: /}", true},
		{"", a, false},
		{a, b, false},
		{a, "headers: {A: {exact: z}}", true},
		{a, "uri: {prefix: /api}", false},
		{a + ", uri: {prefix: /api}", "uri: {prefix: /api}", true},
		{"uri: {prefix: /apis}", "uri: {prefix: /api}", true},
		{"uri: {prefix: /api}", "uri: {prefix: /apis}", false},
		{"uri: {prefix: /a}", "uri: {regex: '^/b/.*'}", true},
		{"uri: {prefix: /a}", "uri: {regex: '^/b|/a/x'}", false},
		{"uri: {exact: /a}", "uri: {regex: '.*'}", true},
		{"uri: {prefix: /a}", "uri: {exact: /ab}", false},
		{"uri: {prefix: /a}", "uri: {exact: /b}", true},
	} {
		rules := virtualService("match: [{"+c.first+"}], "+toSubset("v1"), "match: [{"+c.second+"}], "+toSubset("v2"))
		bundle := load(t, manifests(t, "", twoVersions("")+rules+subsets("")))
		if c.isKept != (len(bundle.Stacks) == 1) || c.isKept == strings.Contains(problemsOf(bundle), "Istio takes the first") {
			t.Errorf("%+v:\n%s", c, problemsOf(bundle))
		}
	}
}
