package kubernetes_test

import (
	"os"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNeighborsGetAnAnswer(t *testing.T) {
	beside := func(group, kind string) string {
		return web + "---\n{apiVersion: " + group + "/v1, kind: " + kind + ", metadata: {name: x}}\n"
	}
	annotated := func(text string) string {
		return strings.Replace(web, "labels:", "annotations: {"+text+"}, labels:", 1)
	}
	const (
		claim = web + "---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: x}, spec: {dataSourceRef: " +
			"{apiGroup: volsync.backube, kind: ReplicationDestination, name: x}}}"
		scrape = `prometheus.io/scrape: "true", prometheus.io/port: "9"`
		asJSON = "\t" + `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"j"},` +
			`"spec":{"containers":[{"name":"j","image":"j","args":["\/\ud83c\udf0d"]}]}}`
	)
	for _, c := range []struct {
		entry, objects, want string
		loads                bool
	}{
		{"", beside("networking.istio.io", "DestinationRule"), "has no effect", true},
		{"", beside("types.kubefed.io", "FederatedDeployment"), "clusters:", false},
		{"", beside("velero.io", "Schedule"), "set backup under", false},
		{"", beside("example.org", "SnapshotPolicy"), "set backup under", false},
		{"skip: [Schedule]", beside("velero.io", "Schedule"), "has no backups", true},
		{"", beside("policy", "PodSecurityPolicy"), "restricted", true},
		{"", "- rule: shell\n", "runtime.yaml", false},
		{"", claim, "list ReplicationDestination/x under skip:", false},
		{"skip: [ReplicationDestination]", claim, "starts empty", true},
		{"", annotated(scrape), `"prometheus.io/port":"9"`, true},
		{"", web + balancer(scrape, ""), `"prometheus.io/port":"9"`, true},
		{"", annotated(`prometheus.io/scrape: "true"`), "scrape-labels", true},
		{"", annotated("k8s.v1.cni.cncf.io/networks: lan"), "no second network", true},
		{"", web + balancer("metallb.io/loadBalancerIPs: 192.168.1.2", ""), manifest.RuleClosed, true},
		{"", web + balancer("", "loadBalancerIP: 10.0.0.2"), manifest.RuleClosed, true},
		{"services: {web: {image: 'b:2'}}", strings.Replace(web, "image: a", "image: <IMAGE>", 1), "library/b:2", true},
		{"services: {web: {image: 'B B'}}", web, "use an image reference", false},
		{"", asJSON, `["/🌍"]`, true},
	} {
		b := load(t, manifests(t, c.entry, c.objects))
		got := problemsOf(b) + string(manifest.Canonical(b.Stacks))
		if !strings.Contains(got, c.want) || c.loads != (len(b.Stacks) == 1) {
			t.Errorf("%s\nwant %s\ngot %s", c.objects, c.want, got)
		}
	}
}

func TestGuideOnOperators(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/equivalents.md")
	if err != nil {
		t.Fatal(err)
	}
	example := strings.TrimPrefix(strings.Split(string(page), "```")[1], "yaml")
	o := manifests(t, "", `{apiVersion: velero.io/v1, kind: Schedule, metadata: {name: nightly}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: pages}}
---
{apiVersion: v1, kind: Pod, metadata: {name: wiki}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: pages}}],
 containers: [{name: a, image: a, ports: [{containerPort: 80}], volumeMounts: [{name: v, mountPath: /v}]}]}}`)
	o.Settings = []byte(strings.Replace(example, "path: wiki", "path: app", 1))
	if b := load(t, o); len(b.Stacks) != 1 || len(b.Problems) > 0 {
		t.Error(problemsOf(b))
	}
}
