package kubernetes_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func numbered(format string, count int) string {
	items := make([]string, count)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return "[" + strings.Join(items, ", ") + "]"
}

func TestRoutesAreCountedBeforeTheyAreBuilt(t *testing.T) {
	istioRoutes := func(hosts, matches int) string {
		return istio("VirtualService", "gateways: [public], hosts: "+numbered("h%d.test", hosts)+
			", http: [{route: [{destination: {host: api}}], match: "+numbered("{uri: {exact: /p%d}}", matches)+"}]")
	}
	gatewayRoutes := func(hosts, matches int) string {
		return "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: x}, spec: {hostnames: " +
			numbered("h%d.test", hosts) + ", rules: [{backendRefs: [{name: v1, port: 81}], matches: " +
			numbered("{path: {value: /p%d}}", matches) + "}]}}\n"
	}
	for _, objects := range []func(hosts, matches int) string{istioRoutes, gatewayRoutes} {
		if b := load(t, manifests(t, "", twoVersions("")+objects(10, 100))); len(b.Stacks) != 1 {
			t.Errorf("1000 routes for each service: %s", problemsOf(b))
		}
		for hosts, want := range map[int]string{2: "more than 1000 routes", 100: "the stack more than 20000 routes"} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			b := load(t, manifests(t, "", twoVersions("")+objects(hosts, 600)))
			runtime.ReadMemStats(&after)
			if len(b.Stacks) > 0 || strings.Count(problemsOf(b), want) != 1 {
				t.Errorf("want one error with %q, got %.500s", want, problemsOf(b))
			}
			if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 300 {
				t.Errorf("refusing %d hosts has allocated %d MiB", hosts, allocated)
			}
		}
	}
}
