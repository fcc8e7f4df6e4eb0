package kubernetes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// workloads returns objects for words such as wiki/StatefulSet/db. Their image is their namespace.
func workloads(words string) (objects []string) {
	for word := range strings.FieldsSeq(words) {
		part := strings.Split(word, "/")
		claims, mounts := "", ""
		if part[1] == "StatefulSet" {
			claims = "volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: manual}}],"
			mounts = ", volumeMounts: [{name: data, mountPath: /data}]"
		}
		objects = append(objects, fmt.Sprintf(`{apiVersion: apps/v1, kind: %[2]s, metadata: {name: %[3]s, namespace: %[1]s},
  spec: {%[4]s selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
  spec: {containers: [{name: c, image: %[1]s%[5]s}]}}}}`, part[0], part[1], part[2], claims, mounts))
	}
	return objects
}

// renderAfter renders objects as an update of a deployed stack, which may be nil. It returns nil after an error.
func renderAfter(t *testing.T, deployed *manifest.Stack, objects ...string) (*manifest.Stack, string) {
	t.Helper()
	o := options(t, txtar.Parse([]byte("-- gitops.yaml --\nstacks: [{name: shop, path: k, format: kubernetes}]\n"+
		"-- k/all.yaml --\n"+strings.Join(objects, "\n---\n")+"\n")))
	if deployed != nil {
		d := manifest.DeployedStack{Name: "shop", Workloads: map[string]manifest.DeployedWorkload{}}
		for i := range deployed.Services {
			d.Workloads[deployed.Services[i].Name], _ = deployed.Services[i].Workload()
		}
		d.AddClaims(deployed)
		o.Values.Deployed = func() []manifest.DeployedStack { return []manifest.DeployedStack{d} }
	}
	b := load(t, o)
	if len(b.Stacks) == 0 {
		return nil, problemsOf(b)
	}
	return &b.Stacks[0], problemsOf(b)
}

func TestWorkloadsAreIdentifiedByNamespaceAndName(t *testing.T) {
	const wiki, auth = "wiki/StatefulSet/db", "auth/StatefulSet/db"
	for _, c := range []struct{ deployed, next, want string }{
		{"", wiki, "db=wiki"},
		{"", wiki + " " + auth + " shop/Deployment/db", "db-auth=auth db-shop=shop db-wiki=wiki"},
		{wiki, wiki + " " + auth, "db=wiki db-auth=auth"},
		{wiki, auth, "db-auth=auth"},
		{wiki + " " + auth, auth, "db-auth=auth"},
		{wiki, wiki + " wiki/Deployment/db", "db=wiki db-deployment=wiki"},
		{"", wiki + " wiki/Deployment/db", "db=wiki db-statefulset=wiki"},
		{"", wiki + " " + auth + " auth/Deployment/db-auth", "db-auth=auth db-auth-statefulset=auth db-wiki=wiki"},
		{"wiki/Deployment/web", "docs/Deployment/web", "web=docs"},
	} {
		var deployed *manifest.Stack
		if c.deployed != "" {
			deployed, _ = renderAfter(t, nil, workloads(c.deployed)...)
		}
		objects := workloads(c.next)
		for range 2 {
			stack, problems := renderAfter(t, deployed, objects...)
			if stack == nil {
				t.Fatalf("%+v: %s", c, problems)
			}
			var got []string
			for _, svc := range stack.Services {
				image := strings.TrimSuffix(svc.Main().Image, ":latest")
				got = append(got, svc.Name+"="+image[strings.LastIndex(image, "/")+1:])
				if strings.Contains(svc.Hostname, "wiki") {
					t.Errorf("%+v: the host name is %s", c, svc.Hostname)
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("%+v: got %v", c, got)
			}
			slices.Reverse(objects)
		}
	}
}

func TestUpgradeKeepsTheNamesOfTwoNamespaces(t *testing.T) {
	deployed, _ := renderAfter(t, nil, workloads("wiki/StatefulSet/db auth/StatefulSet/db-statefulset")...) // as 0.3.0 named them
	stack, problems := renderAfter(t, deployed, workloads("auth/StatefulSet/db wiki/StatefulSet/db")...)
	if stack == nil || manifest.Hash(stack.Services) != manifest.Hash(deployed.Services) {
		t.Errorf("got %+v, %s", stack, problems)
	}
}

func TestClaimTemplatesUseExistingStorage(t *testing.T) {
	const (
		disk  = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {storageClassName: manual, hostPath: {path: /srv/db}}}"
		claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-0, namespace: wiki}, spec: {volumeName: disk}}"
		other = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: other, namespace: wiki}, spec: {volumeName: disk}}"
		local = "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: " +
			"[{key: kubernetes.io/hostname, operator: In, values: [n2]}]}]}}, local:"
	)
	one := workloads("wiki/StatefulSet/db")[0]
	three := strings.Replace(one, "selector:", "replicas: 3, selector:", 1)
	deployed, _ := renderAfter(t, nil, one)
	for name, c := range map[string]struct {
		deployed      *manifest.Stack
		objects       []string
		want, problem string
	}{
		"a volume of its class":  {nil, []string{one, disk}, "/srv/db []", ""},
		"an existing claim":      {nil, []string{one, disk, claim}, "/srv/db []", ""},
		"a claim without volume": {nil, []string{one, claim}, "wiki_data-db-0 []", "must exist"},
		"a local volume":         {nil, []string{one, strings.Replace(disk, "hostPath:", local, 1)}, "/srv/db [node.hostname==n2]", ""},
		"another claim's volume": {nil, []string{one, disk, other}, "db/data []", ""},
		"another class":          {nil, []string{one, strings.Replace(disk, "manual", "fast", 1)}, "db/data []", "is not used"},
		"several pods":           {nil, []string{three, disk}, "db/data []", "gets new, empty volumes"},
		"one claim of several":   {nil, []string{three, disk, claim}, "", "only one of 3 pods"},
		"already deployed":       {deployed, []string{one, disk, claim}, "db/data []", "keeps the local volume"},
	} {
		stack, problems := renderAfter(t, c.deployed, c.objects...)
		got := ""
		if stack != nil {
			got = fmt.Sprint(stack.Services[0].Main().Mounts[0].Source, " ", stack.Services[0].Placement.Constraints)
		}
		if got != c.want || !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
			t.Errorf("%s: got %q with the problems %s", name, got, problems)
		}
	}
}

func TestClaimsOfTwoNamespacesKeepTheirShares(t *testing.T) {
	objects := workloads("wiki/StatefulSet/db auth/StatefulSet/db")
	for _, namespace := range []string{"wiki", "auth"} {
		objects = append(objects, fmt.Sprintf("{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, "+
			"spec: {claimRef: {name: data-db-0, namespace: %[1]s}, nfs: {server: nas, path: /%[1]s}}}", namespace))
	}
	stack, problems := renderAfter(t, nil, objects...)
	if stack == nil {
		t.Fatal(problems)
	}
	for _, svc := range stack.Services {
		at := slices.IndexFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == svc.Main().Mounts[0].Source })
		if at < 0 || "db-"+stack.Volumes[at].Options["device"][2:] != svc.Name {
			t.Errorf("%s mounts %+v of %+v", svc.Name, svc.Main().Mounts[0], stack.Volumes)
		}
	}
}
