//go:build acceptance

package kubernetes_test

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/gitopsd/gitopsd/fixtures/kit/rendertest"
)

// customModules declare the custom kinds that are accepted. Their source is read, but not compiled.
var customModules = map[string]string{
	"sigs.k8s.io/gateway-api":                      "v1.6.3",
	"github.com/fluxcd/helm-controller/api":        "v1.6.5",
	"github.com/fluxcd/kustomize-controller/api":   "v1.9.6",
	"github.com/fluxcd/source-controller/api":      "v1.9.6",
	"github.com/fluxcd/pkg/apis/acl":               "v0.10.0",
	"github.com/fluxcd/pkg/apis/kustomize":         "v1.19.2",
	"github.com/fluxcd/pkg/apis/meta":              "v1.30.2",
	"github.com/external-secrets/external-secrets": "v0.16.2",
	"github.com/bitnami-labs/sealed-secrets":       "v0.27.1",
}

// TestEveryFieldOfCustomKindsIsKnown is [TestEveryFieldOfTheAPIIsKnown] for the kinds of other projects.
func TestEveryFieldOfCustomKindsIsKnown(t *testing.T) {
	const (
		gateway = "sigs.k8s.io/gateway-api/apis/v1"
		sources = "github.com/fluxcd/source-controller/api/v1"
		route   = `{"hostnames": ["a.test"], "rules": [{"backendRefs": [{"name": "x", "port": 80}]}]}`
		source  = `{"url": "https://a.test/r"}`
	)
	dirs := map[string]string{}
	for module, version := range customModules {
		dirs[module] = rendertest.ModuleDir(t, ".", module+"@"+version)
	}
	types := rendertest.ReadTypes(t, "json", dirs)
	releaseFrom := func(kind string) string { // a source is read only if something uses it
		return `{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: r},
  spec: {chart: {spec: {chart: c, sourceRef: {kind: ` + kind + `, name: o}}}}}`
	}
	unknown := map[string]bool{}
	for _, kind := range []struct{ pkg, version, name, spec, user string }{
		{gateway, "gateway.networking.k8s.io/v1", "HTTPRoute", route, ""},
		{gateway, "gateway.networking.k8s.io/v1", "GRPCRoute", route, ""},
		{"github.com/fluxcd/helm-controller/api/v2", "helm.toolkit.fluxcd.io/v2", "HelmRelease", "{}", ""},
		{"github.com/fluxcd/kustomize-controller/api/v1", "kustomize.toolkit.fluxcd.io/v1", "Kustomization", `{"path": "app"}`, ""},
		{sources, "source.toolkit.fluxcd.io/v1", "GitRepository", source, releaseFrom("GitRepository")},
		{sources, "source.toolkit.fluxcd.io/v1", "HelmRepository", source, releaseFrom("HelmRepository")},
		{sources, "source.toolkit.fluxcd.io/v1", "OCIRepository", source, releaseFrom("OCIRepository")},
		{"github.com/external-secrets/external-secrets/apis/externalsecrets/v1", "external-secrets.io/v1", "ExternalSecret", "{}", ""},
		{"github.com/bitnami-labs/sealed-secrets/pkg/apis/sealedsecrets/v1alpha1", "bitnami.com/v1alpha1", "SealedSecret", "{}", ""},
	} {
		misspelled := func(field rendertest.Field) (lines []string) {
			var spec any
			if err := json.Unmarshal([]byte(kind.spec), &spec); err != nil {
				t.Fatal(err)
			}
			text, _ := json.Marshal(map[string]any{
				"apiVersion": kind.version, "kind": kind.name, "metadata": map[string]any{"name": "o"},
				"spec": withFilterType(field, field.Set(spec)),
			})
			for line := range strings.Lines(problemsOfFlux(t, string(text)+"\n---\n"+kind.user)) {
				if before, _, isUnknown := strings.Cut(line, "check its spelling"); isUnknown {
					lines = append(lines, before)
				}
			}
			return lines
		}
		fields := types.Fields(kind.pkg + "." + kind.name + "Spec")
		if len(fields) < 5 || misspelled(rendertest.Field{Path: []string{"typo"}, Sample: 1}) == nil {
			t.Errorf("%s has only %d fields, or a misspelled one is not reported", kind.name, len(fields))
		}
		for _, field := range fields {
			for _, line := range misspelled(field) {
				unknown[line] = true
			}
		}
	}
	for _, line := range slices.Sorted(maps.Keys(unknown)) {
		t.Error(line)
	}
}

func TestSettingsThatChangeTheResultAreReported(t *testing.T) {
	problems := problemsOfFlux(t, `{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: r},
  spec: {install: {disableHooks: true}, upgrade: {disableWait: true}}}`) +
		problemsOfFlux(t, "{apiVersion: bitnami.com/v1alpha1, kind: SealedSecret, metadata: {name: s}, spec: {template: {data: {a: b}}}}")
	for _, field := range []string{"install.disableHooks", "upgrade.disableWait", "template.data"} {
		if !strings.Contains(problems, "spec."+field+" has no effect") {
			t.Errorf("%s is not reported: %s", field, problems)
		}
	}
}

// withFilterType gives a route's filter the type that its field requires.
func withFilterType(field rendertest.Field, spec any) any {
	at := slices.Index(field.Path, "filters")
	if at < 0 || field.Path[at+2] == "type" {
		return spec
	}
	name := strings.Replace(field.Path[at+2], "url", "URL", 1)
	path := slices.Concat(field.Path[:at+2], []string{"type"})
	return rendertest.Field{Path: path, Sample: strings.ToUpper(name[:1]) + name[1:]}.Set(spec)
}

func problemsOfFlux(t *testing.T, objects string) string {
	const service = "{apiVersion: v1, kind: Service, metadata: {name: x}, spec: {selector: {app: x}, ports: [{port: 80}]}}\n"
	return problemsOf(load(t, options(t, txtar.Parse([]byte("-- gitops.yaml --\nstacks: [{name: shop, path: k, format: flux}]\n"+
		"-- app/all.yaml --\n"+deploymentIn("shop", "built")+"-- k/all.yaml --\n"+objects+"\n---\n"+deploymentIn("shop", "x")+service)))))
}
