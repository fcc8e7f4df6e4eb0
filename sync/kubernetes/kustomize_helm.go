package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// inflateCharts renders the helmCharts of a kustomization, and returns it with their output among its resources.
// Kustomize would run the program helm, which could neither be confined nor keep generated values.
func (b *build) inflateCharts(ctx context.Context, name string, data []byte) []byte {
	root, _ := yamlfile.Parse(data) // Kustomize reports a fault
	if yamlfile.Child(root, "helmCharts") == nil {
		return data
	}
	from := origin{pos: b.pos}
	if file, ok := strings.CutPrefix(name, repositoryDir+"/"); ok {
		from = origin{pos: manifest.Pos{File: file}, isExact: true}
	}
	o := newObject(root, from, b.report)
	o.kind = "Kustomization"
	out, _ := o.plain().(map[string]any)
	resources, _ := out["resources"].([]any)
	for _, item := range o.top().get("helmCharts").items() {
		r := b.readChartItem(ctx, item.as("HelmChart"), path.Dir(name))
		r.isTemplate = true
		var text []byte
		outputs := b.renderChart(renderer.Nested(ctx), r)
		for _, template := range slices.Sorted(maps.Keys(outputs)) {
			for _, rendered := range b.parseRendered(r, template, outputs[template]) {
				if item.get("skipHooks").isTrue() && rendered.annotation("helm.sh/hook").exists() ||
					!item.get("includeCRDs").isTrue() && strings.Contains("/"+template, "/crds/") {
					continue
				}
				text = slices.Concat(text, []byte("\n---\n"), manifest.Canonical(rendered.plain()))
			}
		}
		file := remotePrefix + "chart-" + manifest.Hash([]string{name, item.path()})[:12] + "/rendered.yaml"
		b.files[file], b.charts[file] = text, r
		resources = append(resources, path.Join(strings.Repeat("../", strings.Count(name, "/")-1), file))
	}
	delete(out, "helmCharts")
	delete(out, "helmGlobals")
	out["resources"] = resources
	return manifest.Canonical(out)
}

var chartItemKeys = strings.Fields(`name version repo releaseName namespace valuesFile valuesInline valuesMerge
	additionalValuesFiles includeCRDs skipHooks skipTests apiVersions kubeVersion debug devel`)

// readChartItem returns the release of one item of helmCharts. dir is that of its kustomization.
func (b *build) readChartItem(ctx context.Context, item node, dir string) *release {
	for _, key := range item.keys() {
		if !slices.Contains(chartItemKeys, key) {
			item.key(key).refuse("is unknown or not supported; check its spelling, or remove it")
		}
	}
	top, chart := item.obj.top(), item.get("name").str()
	r := &release{
		name: cmp.Or(item.get("releaseName").str(), "release-name"), pos: item.pos(),
		namespace: cmp.Or(item.get("namespace").str(), top.get("namespace").str(), b.defaultNamespace()),
	}
	repo, version := strings.TrimSuffix(item.get("repo").str(), "/"), item.get("version").str()
	home := path.Join(dir, cmp.Or(top.get("helmGlobals.chartHome").str(), "charts"))
	if repo != "" && version != "" {
		home = path.Join(home, chart+"-"+version)
	}
	local, isInRepository := strings.CutPrefix(path.Join(home, chart), repositoryDir+"/")
	remote := render.Remote{Kind: render.RemoteChart, URL: repo, Name: chart, Version: cmp.Or(version, "*")}
	switch {
	case isInRepository && (repo == "" || !b.in.Tree.IsAbsent(local)):
		r.dir, r.files = local, b.readChart(ctx, local, r.pos, 0)
	case repo == "":
		item.refuse("needs repo, or its chart in this repository")
	case strings.HasPrefix(repo, "oci://"):
		remote.URL, remote.Name = repo+"/"+chart, ""
		fallthrough
	default:
		r.files = b.fetch(ctx, remote, r.pos)
	}
	read := func(n node) string {
		info := b.answer(ctx, path.Join(dir, n.str()))
		if info.Missing || info.IsDir {
			n.refuse("is %q, which is no file; correct the path", n.str())
		}
		if root, _ := yamlfile.Parse(info.Data); root != nil { // Helm reports a fault
			b.hideValues(cmp.Or(root, &yaml.Node{}), func(value string) bool {
				original, ok := b.read[path.Join(dir, n.str())]
				return ok && !strings.Contains(original, value) // SOPS has decrypted it
			})
		}
		return string(info.Data)
	}
	file, inline := string(r.files["values.yaml"]), item.get("valuesInline")
	if n := item.get("valuesFile"); n.exists() {
		file = read(n)
	}
	switch mode := item.get("valuesMerge").oneOf("override", "merge", "replace"); {
	case len(inline.keys()) == 0:
		r.values = []string{file}
	case mode == "merge":
		r.values = []string{b.encodeValues(inline.toValue(), r.pos), file}
	case mode == "replace":
		r.values = []string{b.encodeValues(inline.toValue(), r.pos)}
	default:
		r.values = []string{file, b.encodeValues(inline.toValue(), r.pos)}
	}
	for _, n := range item.get("additionalValuesFiles").items() {
		r.values = append(r.values, read(n))
	}
	return r
}
