package kubernetes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func deploymentIn(namespace, name string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[2]s, namespace: %[1]s}, spec: {
  selector: {matchLabels: {app: %[2]s}}, template: {metadata: {labels: {app: %[2]s}},
  spec: {containers: [{name: c, image: x, ports: [{name: main, containerPort: 80}]}]}}}}
---
`, namespace, name)
}

func loadTwoStacks(t *testing.T, s, other string, deployed ...manifest.Stack) *manifest.Bundle {
	o := options(t, txtar.Parse([]byte("-- gitops.yaml --\nstacks: [{path: s, format: kubernetes}, {path: t, format: kubernetes}]\n"+
		"-- s/all.yaml --\n"+s+"\n-- t/all.yaml --\n"+other+"\n")))
	o.Values.Deployed = func() (out []manifest.DeployedStack) {
		for _, stack := range deployed {
			d := manifest.DeployedStack{Name: stack.Name, Workloads: map[string]manifest.DeployedWorkload{}}
			d.IsEmpty = len(stack.Services) == 0
			for i := range stack.Services {
				d.Workloads[stack.Services[i].Name], _ = stack.Services[i].Workload()
				d.StableServices = append(d.StableServices, stack.Services[i].Name)
			}
			out = append(out, d)
		}
		return out
	}
	return load(t, o)
}

func ingressRules(b *manifest.Bundle) (out []string) {
	for _, stack := range b.Stacks {
		for _, s := range stack.Services {
			if s.Allow != nil {
				out = append(out, fmt.Sprint(stack.Name, "/", s.Name, s.Allow.Ingress.Rules))
			}
		}
	}
	return out
}

func TestNetworkPoliciesSelectAcrossStacks(t *testing.T) {
	own := deploymentIn("data", "db") + `
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: data}, spec: {podSelector: {}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: apps, namespace: data}, spec: {
  podSelector: {matchLabels: {app: db}}, ingress: [{ports: [{port: main}], from: [{podSelector: {}},
    {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: apps}}},
    {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: proxy}}}]}]}}`
	other := deploymentIn("apps", "shop") + deploymentIn("data", "cache") + deploymentIn("lab", "toy")
	const toDB = "s/db[{service: db, ports: [80/tcp]} {service: proxy/*, ports: [80/tcp]} " +
		"{service: t/cache, ports: [80/tcp]} {service: t/shop, ports: [80/tcp]}]"
	deployed := loadTwoStacks(t, own, other)
	for name, c := range map[string]struct {
		bundle *manifest.Bundle
		want   []string
	}{
		"both load":         {deployed, []string{toDB, "t/cache[]"}},
		"the policy breaks": {loadTwoStacks(t, own+"}", other, deployed.Stacks...), []string{"t/cache[]"}},
		"the policy leaves": {loadTwoStacks(t, deploymentIn("data", "db"), other, deployed.Stacks...), nil},
	} {
		if got := ingressRules(c.bundle); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q; %s", name, got, c.want, problemsOf(c.bundle))
		}
	}
	renamed := strings.Replace(other, "name: shop", "name: store", 1)
	for want, stable := range map[bool][]manifest.Stack{true: deployed.Stacks, false: {deployed.Stacks[0]}} {
		if got := ingressRules(loadTwoStacks(t, own, renamed, stable...))[0]; strings.Contains(got, "t/shop") != want {
			t.Errorf("whether the former name of a client is deployed: %v, but got %s", want, got)
		}
	}
	if got := ingressRules(loadTwoStacks(t, own, other+"}", deployed.Stacks...)); !strings.Contains(got[0], "t/shop") {
		t.Errorf("a client's broken files lock out its running pods: %q", got)
	}
}

func TestStackOfOnlyNetworkPolicies(t *testing.T) {
	const deny = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: data}, spec: {podSelector: {}}}"
	pods, want := deploymentIn("data", "db"), []string{"t/db[]"}
	deployed := loadTwoStacks(t, deny, pods)
	if got := ingressRules(deployed); len(deployed.Stacks) != 2 || !slices.Equal(got, want) || problemsOf(deployed) != "" {
		t.Fatalf("got %q; %s", got, problemsOf(deployed))
	}
	if got := ingressRules(loadTwoStacks(t, deny+"}", pods, deployed.Stacks...)); !slices.Equal(got, want) {
		t.Errorf("while its files are broken: got %q, want %q", got, want)
	}
}

const (
	setWithClaims = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: shop}, spec: {
  selector: {matchLabels: {a: b}}, volumeClaimTemplates: [{metadata: {name: data}}], template: {metadata: {labels: {a: b}},
  spec: {containers: [{name: c, image: x, volumeMounts: [{name: data, mountPath: /data}]}]}}}}`
	podOnSetClaim = `{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: shop}, spec: {
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}],
  containers: [{name: c, image: x, volumeMounts: [{name: data, mountPath: /data}]}]}}`
)

func TestClaimOfAStatefulSetByName(t *testing.T) {
	deployed, _ := renderAfter(t, nil, setWithClaims)
	withExistingClaim := strings.NewReplacer("volumeClaimTemplates: [{metadata: {name: data}}], ", "",
		"spec: {containers", "spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}], containers")
	next, problems := renderAfter(t, deployed, withExistingClaim.Replace(setWithClaims))
	if effect := manifest.EffectOf(&deployed.Services[0], &next.Services[0]); effect != manifest.Same || problems != "" {
		t.Errorf("the set's own claim by name: %s; %s", effect, problems)
	}
	for _, objects := range [][]string{{setWithClaims, podOnSetClaim}, {podOnSetClaim}, {podOnSetClaim}} {
		deployed, problems = renderAfter(t, deployed, objects...)
		if m := deployed.Service("a").Main().Mounts[0]; m.Source != "db/data" || m.Slot != 1 || problems != "" {
			t.Errorf("got %+v; %s", m, problems)
		}
	}
	if problems := problemsOf(loadTwoStacks(t, setWithClaims, podOnSetClaim)); !strings.Contains(problems, "does not show the data") {
		t.Errorf("from another stack: %s", problems)
	}
}

func TestAdviceFitsKubernetes(t *testing.T) {
	const claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0, namespace: shop}}\n---\n" + podOnSetClaim
	_, placeholder := renderAfter(t, nil, strings.Replace(deploymentIn("shop", "web"), "image: x", "image: <IMAGE>", 1))
	for want, got := range map[string]string{
		"different names or namespaces": problemsOf(loadTwoStacks(t, claim, claim)),
		"set image under services:":     placeholder,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
}

func TestVolumeStaysBoundAfterItsClaim(t *testing.T) {
	objects := twoClaims("storageClassName: ''", "")
	deployed, _ := renderAfter(t, nil, objects...)
	rename := strings.NewReplacer("metadata: {name: a}", "metadata: {name: z}", "claimName: a", "claimName: z")
	for i := range objects {
		objects[i] = rename.Replace(objects[i])
	}
	without, _ := renderAfter(t, deployed, objects[0], deploymentIn("shop", "web"))
	stack, problems := renderAfter(t, without, objects...)
	if mountSources(stack) != "shop_z shop_b" || !strings.Contains(problems, "former claim a") {
		t.Errorf("got %s; %s", mountSources(stack), problems)
	}
	objects[1] = strings.Replace(objects[1], "storageClassName: ''", "volumeName: disk", 1)
	if stack, problems = renderAfter(t, stack, objects...); mountSources(stack) != "/srv shop_b" {
		t.Errorf("with volumeName: got %s; %s", mountSources(stack), problems)
	}
}

func TestJobRunsAgainOnlyForItsOwnManifest(t *testing.T) {
	render := func(level, image string) *manifest.Service {
		stack, _ := renderAfter(t, nil, "{apiVersion: v1, kind: ConfigMap, metadata: {name: m}, data: {LEVEL: "+level+"}}",
			`{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {template: {spec: {restartPolicy: Never,
  containers: [{name: c, image: `+image+`, envFrom: [{configMapRef: {name: m}}]}]}}}}`)
		return &stack.Services[0]
	}
	first := render("info", "a")
	if got := manifest.EffectOf(first, render("debug", "a")); got != manifest.InPlace {
		t.Errorf("another ConfigMap: %s", got)
	}
	if got := manifest.EffectOf(first, render("info", "b")); got != manifest.Replace {
		t.Errorf("another image: %s", got)
	}
}

func TestPodOnTheHostNetworkUsesServicesOnRequest(t *testing.T) {
	for policy, wants := range map[string]bool{"ClusterFirstWithHostNet": true, "ClusterFirst": false, "Default": false} {
		b := loadTwoStacks(t, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: home}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {hostNetwork: true, dnsPolicy: `+policy+`, containers: [{name: c, image: x}]}}}}`,
			deploymentIn("apps", "db"))
		stack := &b.Stacks[0]
		home := stack.Service("home")
		usesCluster := len(stack.Networks) == 1 && home.DNS.Network == stack.Networks[0].Name && home.DNS.Domain != ""
		if usesCluster != wants || home.NetworkMode != "host" || len(home.Networks) > 0 {
			t.Errorf("%s: the pod has %+v, and its stack %+v", policy, home.DNS, stack.Networks)
		}
	}
}
