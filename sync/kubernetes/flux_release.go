package kubernetes

import (
	"cmp"
	"context"
	"fmt"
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

// expandRelease returns the objects of a HelmRelease.
func (l *loader) expandRelease(ctx context.Context, o *object, objects []*object) (out []*object) {
	spec := o.top().get("spec").as("Flux")
	target := spec.get("targetNamespace").str()
	r := &release{
		name:      cmp.Or(spec.get("releaseName").str(), strings.TrimPrefix(target+"-"+o.name, "-")),
		namespace: cmp.Or(target, o.namespace, l.defaultNamespace()), pos: o.top().pos(),
	}
	l.findChart(ctx, r, spec, objects)
	l.reportHookSettings(spec)
	for _, name := range spec.get("chart.spec.valuesFiles").strings() {
		data, ok := r.files[strings.TrimPrefix(path.Clean(name), r.dir+"/")]
		r.values = append(r.values, string(data))
		if !ok && r.files != nil {
			spec.get("chart.spec.valuesFiles").refuse("names %s, which the chart lacks", name)
		}
	}
	r.flux = &renderer.FluxValues{Inline: l.encodeValues(spec.get("values").toValue(), r.pos)}
	for _, ref := range spec.get("valuesFrom").items() {
		if item, ok := l.valuesFrom(ref, objects); ok {
			r.flux.From = append(r.flux.From, item)
		}
	}
	outputs, renderers := l.renderChart(ctx, r), spec.get("postRenderers").items()
	for _, template := range slices.Sorted(maps.Keys(outputs)) {
		out = append(out, l.parseRendered(r, template, outputs[template])...)
	}
	for _, renderer := range renderers {
		b, top := l.newBuild(renderer.pos()), map[string]any{"resources": []string{"rendered.yaml"}}
		top["patches"], top["images"] = renderer.get("kustomize.patches").toValue(), renderer.get("kustomize.images").toValue()
		var text []byte
		for _, rendered := range out {
			text = slices.Concat(text, []byte("\n---\n"), manifest.Canonical(rendered.plain()))
		}
		b.files[topDir+"/rendered.yaml"] = text
		if len(out) > 0 {
			out = b.run(ctx, top)
			l.adopt(r, out)
		}
	}
	return out
}

// reportHookSettings reports those settings of Flux's own actions that change which hooks run, and when.
func (l *loader) reportHookSettings(spec node) {
	for _, action := range []node{spec.get("install").whole(), spec.get("upgrade").whole()} {
		if n := action.get("disableHooks"); n.isTrue() {
			n.add(manifest.Warn, RuleIgnored, "has no effect; list the chart's hooks under skip: in gitops.yaml")
		}
		if n := action.get("disableWait"); n.isTrue() && !l.entry.DisableWait {
			n.notice("has no effect; if pods wait for a post hook, set disableWait for the stack in gitops.yaml")
		}
	}
}

// findChart sets the files of a HelmRelease's chart.
func (l *loader) findChart(ctx context.Context, r *release, spec node, objects []*object) {
	ref := spec.get("chartRef")
	if !ref.exists() {
		ref = spec.get("chart.spec.sourceRef")
	}
	name, version := spec.get("chart.spec.chart").str(), cmp.Or(spec.get("chart.spec.version").str(), "*")
	source, kind := findObject(objects, ref), ref.get("kind").oneOf("HelmRepository", "OCIRepository", "GitRepository")
	if kind == "GitRepository" {
		dir := path.Join("/", name)[1:]
		remote, isRemote := l.fetchRepository(ctx, source, r.pos, dir)
		if !isRemote {
			r.dir = cmp.Or(dir, ".")
			r.files = l.readChart(ctx, r.dir, r.pos, 0)
			return
		}
		files := map[string][]byte{}
		for file, data := range remote {
			if rel, ok := strings.CutPrefix(file, strings.TrimPrefix(dir+"/", "/")); ok {
				files[rel] = data
			}
		}
		r.files = l.addDependencies(ctx, files, "", r.pos, 0)
		return
	}
	if source == nil {
		ref.add(manifest.Error, RuleMissing, "names the %s %s, which the stack lacks; add its file under files: in gitops.yaml",
			kind, ref.get("name").str())
		return
	}
	from := source.top().get("spec").as("Flux")
	remote := render.Remote{Kind: render.RemoteChart, URL: strings.TrimSuffix(from.get("url").str(), "/"), Name: name, Version: version}
	switch {
	case kind == "OCIRepository":
		remote.Version = cmp.Or(from.get("ref.semver").str(), from.get("ref.tag").str(), "latest")
		remote.Version, remote.Digest, _ = strings.Cut(remote.Version, "@")
		if from.get("ref.digest").exists() {
			remote.Digest = from.get("ref.digest").str()
		}
	case strings.HasPrefix(remote.URL, "oci://"):
		remote.URL, remote.Name = remote.URL+"/"+name, ""
	}
	reportUnread(source)
	r.files = l.fetch(ctx, remote, from.pos())
}

// valuesFrom reads one item of a HelmRelease's valuesFrom. It returns false for one that is absent.
func (l *loader) valuesFrom(ref node, objects []*object) (renderer.ValuesItem, bool) {
	name, key := ref.get("name").str(), cmp.Or(ref.get("valuesKey").str(), "values.yaml")
	item := renderer.ValuesItem{
		Name: fmt.Sprintf("key %s of %s", key, name), Path: ref.get("targetPath").str(), IsLiteral: ref.get("literal").isTrue(),
	}
	text, ok := l.referencedData(ref, objects)[key]
	if !ok && ref.get("optional").isTrue() {
		return item, false
	} else if !ok {
		text = l.reportUnstored(ref, "names values that the stack does not define", name, key)
	}
	switch isSecret := ref.get("kind").str() == "Secret"; {
	case item.Path != "" && isSecret:
		text = l.in.Values.Seal("values:"+name, key, text, ref.pos())
	case item.Path != "":
	case manifest.IsPlaceholder(text): // a whole file of values is stored as one variable
		if text = l.in.Values.Sealed.Disclose(text); manifest.IsPlaceholder(text) { // a client's stand-in
			text = ""
		}
		fallthrough
	case isSecret:
		root, _ := yamlfile.Parse([]byte(text)) // Helm reports a fault
		l.hideValues(cmp.Or(root, &yaml.Node{}), func(string) bool { return true })
	}
	item.Text = text
	return item, true
}
