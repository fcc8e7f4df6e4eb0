package kubernetes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// twoClaims returns a volume, and a pod with the claims a and b, which have the given specs.
func twoClaims(a, b string) []string {
	return []string{
		"{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, " +
			"spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv}}}",
		"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a}, spec: {" + a + "}}",
		"{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: b}, spec: {" + b + "}}",
		`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {
  volumes: [{name: a, persistentVolumeClaim: {claimName: a}}, {name: b, persistentVolumeClaim: {claimName: b}}],
  containers: [{name: c, image: x, volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]}]}}`,
	}
}

func mountSources(stack *manifest.Stack) string {
	if stack == nil {
		return "refused"
	}
	mounts := stack.Services[0].Main().Mounts
	return mounts[0].Source + " " + mounts[1].Source
}

func TestVolumeBindsOneClaim(t *testing.T) {
	const named, classless = "volumeName: disk", "storageClassName: ''"
	for _, c := range []struct{ a, b, want, problem string }{
		{named, "", "/srv shop_b", ""},
		{classless, "", "/srv shop_b", ""},
		{named, classless, "/srv shop_b", "another claim has it"},
		{named, named, "refused", "is bound to claim"},
		{"", "", "shop_a shop_b", "has the default class"},
		{classless + ", resources: {requests: {storage: 2Gi}}", "", "shop_a shop_b", "too small"},
		{classless + ", accessModes: [ReadWriteMany]", "", "shop_a shop_b", "lacks an access mode"},
	} {
		objects := twoClaims(c.a, c.b)
		for range 2 {
			stack, problems := renderAfter(t, nil, objects...)
			if mountSources(stack) != c.want || !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
				t.Errorf("%+v: got %s with the problems %s", c, mountSources(stack), problems)
			}
			slices.Reverse(objects)
		}
	}
}

func TestDeployedClaimsKeepTheirStorage(t *testing.T) {
	render := func(objects []string, isRecorded bool) *manifest.Stack {
		stack, _ := renderAfter(t, nil, objects...)
		if !isRecorded {
			stack.DropLifetimes()
		}
		return stack
	}
	named, classless := twoClaims("volumeName: disk", ""), twoClaims("storageClassName: ''", "")
	shared, single := render(named, false), render(named, false)
	shared.Volumes = nil
	shared.Services[0].Main().Mounts[1] = manifest.Mount{Kind: manifest.MountBind, Source: "/srv", Target: "/b"}
	single.Volumes = nil
	single.Services[0].Main().Mounts = single.Services[0].Main().Mounts[:1]
	for name, c := range map[string]struct {
		deployed      *manifest.Stack
		next          []string
		want, problem string
	}{
		"a volume is added":            {render(classless[1:], true), classless, "shop_a shop_b", "already deployed"},
		"the same after an upgrade":    {render(classless[1:], false), classless, "shop_a shop_b", "already deployed"},
		"shared by an earlier release": {shared, named, "/srv /srv", "shares PersistentVolume disk"},
		"a new claim after an upgrade": {single, twoClaims("", ""), "/srv shop_b", ""},
		"separated on purpose":         {shared, twoClaims("volumeName: disk", "storageClassName: own"), "/srv shop_b", ""},
	} {
		stack := c.deployed
		for commit := range 2 {
			var problems string
			stack, problems = renderAfter(t, stack, c.next...)
			if mountSources(stack) != c.want || !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
				t.Errorf("%s, commit %d: got %s with the problems %s", name, commit, mountSources(stack), problems)
			}
		}
	}
}

func TestClaimsMarkedToBeKept(t *testing.T) {
	for metadata, want := range map[string]bool{
		"annotations: {helm.sh/resource-policy: keep}":                                true,
		"annotations: {argocd.argoproj.io/sync-options: 'Replace=true, Prune=false'}": true,
		"annotations: {argocd.argoproj.io/sync-options: Delete=false}":                true,
		"annotations: {kustomize.toolkit.fluxcd.io/prune: disabled}":                  true,
		"labels: {kustomize.toolkit.fluxcd.io/prune: disabled}":                       true,
		"annotations: {argocd.argoproj.io/sync-options: Replace=true}":                false,
	} {
		objects := twoClaims("", "")[1:]
		objects[0] = strings.Replace(objects[0], "name: a", "name: a, "+metadata, 1)
		if stack, problems := renderAfter(t, nil, objects...); problems != "" || stack.Claims["shop_a"].Keep != want {
			t.Errorf("%s: want %t; problems: %s", metadata, want, problems)
		}
	}
	for policy, want := range map[string]bool{"": true, "whenDeleted: Delete": false} {
		field := fmt.Sprintf("persistentVolumeClaimRetentionPolicy: {%s}, selector:", policy)
		set := strings.Replace(workloads("wiki/StatefulSet/db")[0], "selector:", field, 1)
		if stack, problems := renderAfter(t, nil, set); problems != "" || stack.Claims["db/"].Keep != want {
			t.Errorf("%q: want %t; problems: %s", policy, want, problems)
		}
	}
}

func TestAdviceForClaimsWithoutAWorkload(t *testing.T) {
	if _, problems := renderAfter(t, nil, twoClaims("", "")[1]); !strings.Contains(problems, "`replicas: 0`") {
		t.Errorf("the problems are %s", problems)
	}
}

func TestClaimsOfARetainingClassAreKept(t *testing.T) {
	const isDefault = `, annotations: {storageclass.kubernetes.io/is-default-class: "true"}`
	for _, c := range []struct{ metadata, policy, want string }{
		{"", "Retain", "true false"}, {isDefault, "Retain", "true true"}, {isDefault, "Delete", "false false"},
	} {
		class := fmt.Sprintf("{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast%s}, "+
			"provisioner: local, reclaimPolicy: %s}", c.metadata, c.policy)
		stack, problems := renderAfter(t, nil, append(twoClaims("storageClassName: fast", "")[1:], class)...)
		if stack == nil || fmt.Sprint(stack.Claims["shop_a"].Keep, stack.Claims["shop_b"].Keep) != c.want {
			t.Errorf("%+v: got %+v; problems: %s", c, stack, problems)
		}
	}
}
