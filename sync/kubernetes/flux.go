package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file replaces Flux's Kustomizations and HelmReleases with the objects that they produce.

const (
	fluxSuffix   = ".toolkit.fluxcd.io"
	maxFluxDepth = 5
)

func (l *loader) expandFlux(ctx context.Context, objects []*object) []*object {
	vars := l.in.Variables(l.in.Values.Stored)
	objects = l.expandKustomizations(ctx, objects, vars, len(vars) > 0, 0)
	var out []*object
	for _, o := range objects {
		switch {
		case !strings.HasSuffix(o.group, fluxSuffix):
			out = append(out, o)
		case l.isSkipped(o), o.group == "source"+fluxSuffix:
		case o.kind == "HelmRelease":
			out = append(out, l.expandRelease(ctx, o, objects)...)
			reportUnread(o)
		default:
			o.top().notice("has no effect; gitopsd has its own notifications and image updates")
		}
	}
	return out
}

func (l *loader) isSkipped(o *object) bool {
	return slices.Contains(l.entry.Skip, o.kind) || slices.Contains(l.entry.Skip, o.kind+"/"+o.name)
}

// expandKustomizations substitutes variables in the objects if asked to, and builds the Kustomizations among them.
func (l *loader) expandKustomizations(
	ctx context.Context, objects []*object, vars map[string]string, substitutes bool, depth int,
) (out []*object) {
	for i, o := range objects {
		if substitutes && o.annotation("kustomize"+fluxSuffix+"/substitute").str() != "disabled" {
			mapScalars(o.root, func(text string) string {
				return substitute(text, vars, func(name string) {
					o.top().add(manifest.Warn, "variable-unset", "keeps the text ${%s}, because that variable is not set", name)
				})
			})
			objects[i] = newObject(o.root, o.origin, l.report)
		}
	}
	for _, o := range objects {
		switch {
		case o.group != "kustomize"+fluxSuffix:
			out = append(out, o)
		case l.isSkipped(o) || l.report.Stopped():
		case depth == maxFluxDepth:
			l.report.Stop(o.top().pos(), "%s is nested in %d others; remove the cycle, or list it under skip:", o, depth)
		default:
			spec := o.top().get("spec").as("Flux")
			own := l.postBuildVariables(spec.get("postBuild"), objects, vars)
			built := l.buildKustomization(ctx, spec, objects)
			out = append(out, l.expandKustomizations(ctx, built, own, len(own) > 0, depth+1)...)
			reportUnread(o)
		}
	}
	return out
}

// findObject returns the object that a reference with kind and name selects, or nil.
func findObject(objects []*object, ref node) *object {
	ref.get("apiVersion").str()
	kind, name, namespace := ref.get("kind").str(), ref.get("name").str(), ref.get("namespace").str()
	var found *object
	for _, o := range objects {
		if o.kind == kind && o.name == name && (found == nil || o.namespace == cmp.Or(namespace, ref.obj.namespace)) {
			found = o
		}
	}
	return found
}

// referencedData returns the values of the ConfigMap or Secret that a Flux object names, or else the stored ones.
func (l *loader) referencedData(ref node, objects []*object) map[string]string {
	ref.get("optional").isTrue()
	if o := findObject(objects, ref); o != nil {
		return l.dataValues(o)
	}
	return l.in.StoredEnvFile(ref.get("name").str())
}

func (l *loader) postBuildVariables(post node, objects []*object, inherited map[string]string) map[string]string {
	vars := maps.Clone(inherited)
	for _, ref := range post.get("substituteFrom").items() { // the stack's own variables may stand in for a missing one
		for name, value := range l.referencedData(ref, objects) {
			if vars[name] = value; ref.get("kind").str() == "Secret" && len(manifest.Placeholders(value)) == 0 {
				vars[name] = l.in.Values.Seal("substitute", name, value, ref.pos())
			}
		}
	}
	maps.Copy(vars, post.get("substitute").stringMap())
	return vars
}

// gitRemote returns the download for a GitRepository. It returns false for the repository that Flux was bootstrapped
// from, or one that the stack does not define, which are taken to be this one.
func gitRemote(source *object) (render.Remote, bool) {
	if source == nil || source.name == "flux-system" {
		return render.Remote{}, false
	}
	spec := source.top().get("spec").as("Flux")
	defer reportUnread(source)
	return render.Remote{
		Kind: render.RemoteGit, URL: spec.get("url").str(), Digest: spec.get("ref.commit").str(),
		Version: cmp.Or(spec.get("ref.name").str(), spec.get("ref.tag").str(), spec.get("ref.branch").str()),
	}, true
}

func (l *loader) buildKustomization(ctx context.Context, spec node, objects []*object) []*object {
	spec.get("sourceRef.kind").oneOf("GitRepository")
	b, dir := l.newBuild(spec.pos()), path.Join("/", spec.get("path").str())[1:]
	base := inRepository(dir)
	var resources, components []string
	if remote, ok := gitRemote(findObject(objects, spec.get("sourceRef"))); ok {
		for name, data := range l.fetch(ctx, remote, spec.pos()) {
			b.files[path.Join(remotePrefix, name)] = data
		}
		base = path.Join("..", remotePrefix, dir)
		resources = []string{base}
	} else {
		resources = l.listResources(cmp.Or(dir, "."), spec.get("path"))
	}
	for _, component := range spec.get("components").strings() {
		components = append(components, path.Join(base, component))
	}
	return b.run(ctx, map[string]any{
		"resources": resources, "components": components, "namespace": spec.get("targetNamespace").str(),
		"namePrefix": spec.get("namePrefix").str(), "nameSuffix": spec.get("nameSuffix").str(),
		"patches": spec.get("patches").toValue(), "images": spec.get("images").toValue(),
	})
}

// listResources lists a directory as Flux does: itself if it has a kustomization, else its manifests and directories.
func (l *loader) listResources(dir string, by node) (out []string) {
	_, err := l.in.Tree.Stat(dir) // records the directory for the cache
	entries, listErr := l.in.Tree.ReadDir(dir)
	if err = cmp.Or(err, listErr); err != nil {
		l.report.Unreadable(dir, err, by.pos())
		return nil
	}
	for _, e := range entries {
		switch name := path.Join(dir, e.Name()); {
		case isKustomization(name):
			return []string{inRepository(dir)}
		case e.IsDir() && !strings.HasPrefix(e.Name(), "."):
			out = append(out, l.listResources(name, by)...)
		case isManifest(name) && path.Ext(name) != ".json":
			out = append(out, inRepository(name))
		}
	}
	return out
}

func (l *loader) expandRelease(ctx context.Context, o *object, objects []*object) (out []*object) {
	spec := o.top().get("spec").as("Flux")
	target := spec.get("targetNamespace").str()
	r := &release{
		name:      cmp.Or(spec.get("releaseName").str(), strings.TrimPrefix(target+"-"+o.name, "-")),
		namespace: cmp.Or(target, o.namespace, l.entry.Namespace, strings.ReplaceAll(l.name, "_", "-")), pos: o.top().pos(),
	}
	l.findChart(ctx, r, spec, objects)
	for _, name := range spec.get("chart.spec.valuesFiles").strings() {
		data, ok := r.files[strings.TrimPrefix(path.Clean(name), r.dir+"/")]
		if r.values = append(r.values, string(data)); !ok && r.files != nil {
			spec.get("chart.spec.valuesFiles").refuse("names %s, which the chart lacks", name)
		}
	}
	for _, ref := range spec.get("valuesFrom").items() {
		r.values = append(r.values, l.valuesFrom(ref, objects))
	}
	r.values = append(r.values, l.encodeValues(spec.get("values").toValue(), r.pos))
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
		if b.files[topDir+"/rendered.yaml"] = text; len(out) > 0 {
			out = b.run(ctx, top)
			l.adopt(r, out)
		}
	}
	return out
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
		remote, isRemote := gitRemote(source)
		if !isRemote {
			r.dir = cmp.Or(dir, ".")
			r.files = l.readChart(ctx, r.dir, r.pos, 0)
			return
		}
		files := map[string][]byte{}
		for file, data := range l.fetch(ctx, remote, r.pos) {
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
		if remote.Version, remote.Digest, _ = strings.Cut(remote.Version, "@"); from.get("ref.digest").exists() {
			remote.Digest = from.get("ref.digest").str()
		}
	case strings.HasPrefix(remote.URL, "oci://"):
		remote.URL, remote.Name = remote.URL+"/"+name, ""
	}
	reportUnread(source)
	r.files = l.fetch(ctx, remote, from.pos())
}

// valuesFrom returns the values that one item of a HelmRelease's valuesFrom adds.
func (l *loader) valuesFrom(ref node, objects []*object) string {
	key, target := cmp.Or(ref.get("valuesKey").str(), "values.yaml"), ref.get("targetPath").str()
	text, ok := l.referencedData(ref, objects)[key]
	isSecret := ref.get("kind").str() == "Secret"
	switch {
	case !ok && !ref.get("optional").isTrue():
		l.reportUnstored(ref, "names values that the stack does not define", ref.get("name").str(), key)
	case ok && target != "":
		var value any = text
		if isSecret {
			value = l.in.Values.Seal("values:"+ref.get("name").str(), key, text, ref.pos())
		}
		for _, name := range slices.Backward(strings.Split(target, ".")) {
			value = map[string]any{name: value}
		}
		return l.encodeValues(value, ref.pos())
	case manifest.IsPlaceholder(text): // a whole file of values is stored as one variable
		if text, isSecret = l.in.Values.Sealed.Value(text), true; manifest.IsPlaceholder(text) { // a client's stand-in
			text = ""
		}
	}
	if root, _ := yamlfile.Parse([]byte(text)); isSecret { // Helm reports a fault
		l.hideValues(cmp.Or(root, &yaml.Node{}), func(string) bool { return true })
	}
	return text
}
