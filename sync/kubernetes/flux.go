package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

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
	objects = l.applyOverrides(ctx, l.expandKustomizations(ctx, objects), fluxSuffix)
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

// expandKustomizations replaces the Kustomizations among the objects by what they build. Flux retries one until what it
// refers to exists, so those whose references are known come first.
func (l *loader) expandKustomizations(ctx context.Context, objects []*object) []*object {
	l.applyPostBuild(ctx, objects, l.readPostBuild(node{obj: &object{}}, nil))
	objects = l.applyOverrides(ctx, objects, fluxSuffix)
	depths := map[*object]int{}
	isKustomization := func(o *object) bool { return o.group == "kustomize"+fluxSuffix }
	for slices.ContainsFunc(objects, isKustomization) && !l.report.Stopped() {
		i := slices.IndexFunc(objects, func(o *object) bool { return isKustomization(o) && hasReferences(o, objects) })
		if i < 0 {
			i = slices.IndexFunc(objects, isKustomization)
		}
		o, spec := objects[i], objects[i].top().get("spec").as("Flux")
		var built []*object
		switch {
		case l.isSkipped(o):
		case depths[o] == maxFluxDepth:
			l.report.Stop(o.top().pos(), "%s is nested in %d others; remove the cycle, or list it under skip:", o, depths[o])
		default:
			built = l.buildKustomization(ctx, spec, objects)
			l.applyPostBuild(ctx, built, l.readPostBuild(spec.get("postBuild"), objects))
			reportUnread(o)
		}
		for _, child := range built {
			depths[child] = depths[o] + 1
		}
		objects = slices.Concat(objects[:i], built, objects[i+1:])
	}
	return objects
}

// hasReferences reports whether the objects include the source and the variables of a Kustomization.
func hasReferences(o *object, objects []*object) bool {
	source := o.top().get("spec.sourceRef")
	isMissing := func(ref node) bool { return findObject(objects, ref) == nil }
	return (source.get("name").str() == bootstrapSource || !isMissing(source)) &&
		!slices.ContainsFunc(o.top().get("spec.postBuild.substituteFrom").items(), isMissing)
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

// readPostBuild returns the variables of a Kustomization, or nil if it substitutes none. The stack's own variables
// stand in for a ConfigMap or Secret that is kept elsewhere.
func (l *loader) readPostBuild(n node, objects []*object) *postBuild {
	post := &postBuild{vars: l.in.Variables(l.in.Values.Stored), isComplete: n.exists()}
	substitutes := l.substitutes() || n.get("substituteStrategy").oneOf("WithVariables", "Always") == "Always"
	for _, ref := range n.get("substituteFrom").items() {
		values := l.referencedData(ref, objects)
		isUnknown := values == nil && !ref.get("optional").isTrue()
		post.isComplete = post.isComplete && !isUnknown
		substitutes = substitutes || isUnknown || len(values)+len(post.vars) > 0
		for name, value := range values {
			if ref.get("kind").str() == "Secret" && len(manifest.Placeholders(value)) == 0 {
				value = l.in.Values.Seal("substitute", name, value, ref.pos())
			}
			post.vars[name] = value
		}
	}
	own := n.get("substitute").stringMap()
	if !substitutes && len(own) == 0 {
		return nil
	}
	maps.Copy(post.vars, own)
	return post
}

const bootstrapSource = "flux-system"

// fetchRepository downloads a GitRepository. It returns false for this repository, which is also what the one that Flux
// was bootstrapped from and one that the stack does not define are taken to be.
func (l *loader) fetchRepository(ctx context.Context, source *object, by manifest.Pos, paths ...string) (map[string][]byte, bool) {
	if source == nil || source.name == bootstrapSource {
		return nil, false
	}
	spec := source.top().get("spec").as("Flux")
	branch := cmp.Or(spec.get("ref.name").str(), spec.get("ref.tag").str(), spec.get("ref.branch").str())
	remote := render.Remote{Kind: render.RemoteGit, URL: spec.get("url").str(), Digest: spec.get("ref.commit").str(), Version: branch}
	branch = strings.TrimPrefix(branch, "refs/heads/")
	follows := remote.Digest == "" && !spec.get("ref.tag").exists() && !strings.HasPrefix(branch, "refs/")
	if follows && l.in.IsOwnRepository(remote.URL, branch) {
		return nil, false
	}
	reportUnread(source)
	remote.Paths = paths
	files := l.fetch(ctx, remote, by)
	if follows && files != nil {
		spec.get("url").notice("stays at commit %.8s, its first download; to update it, set ref.commit or ref.tag",
			l.after.Digests[downloadKey(remote)])
	}
	return files, true
}

func (l *loader) buildKustomization(ctx context.Context, spec node, objects []*object) []*object {
	spec.get("sourceRef.kind").oneOf("GitRepository")
	b, dir := l.newBuild(spec.pos()), path.Join("/", spec.get("path").str())[1:]
	base := inRepository(dir)
	var resources, components []string
	paths := []string{dir}
	for _, component := range spec.get("components").strings() {
		paths = append(paths, path.Join(dir, component))
	}
	if files, ok := l.fetchRepository(ctx, findObject(objects, spec.get("sourceRef")), spec.pos(), paths...); ok {
		for name, data := range files {
			b.files[path.Join(remotePrefix, name)] = data
		}
		base = path.Join("..", remotePrefix, dir)
		for _, name := range listDownloaded(files, dir) {
			resources = append(resources, path.Join("..", remotePrefix, name))
		}
		if files != nil && resources == nil {
			spec.get("path").refuse("has no manifests in the repository; correct it")
		}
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

// listDownloaded is like listResources for the files of another repository.
func listDownloaded(files map[string][]byte, dir string) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if dir != "" && !strings.HasPrefix(name, dir+"/") || strings.Contains("/"+name, "/.") {
			continue
		}
		resource := ""
		if isManifest(name) && path.Ext(name) != ".json" {
			resource = name
		}
		for parent := path.Dir(name); ; parent = path.Dir(parent) { // the outermost kustomization decides
			if slices.ContainsFunc(kustomizationNames, func(k string) bool { return files[path.Join(parent, k)] != nil }) {
				resource = parent
			}
			if parent == cmp.Or(dir, ".") {
				break
			}
		}
		if resource != "" && !slices.Contains(out, resource) {
			out = append(out, resource)
		}
	}
	return out
}

var usualKustomizationFile = regexp.MustCompile(`\b(ks|install|flux)\b.*\.ya?ml$`)

// warnAboutParent reports a Flux Kustomization beside the stack's directory that deploys it, since the stack then lacks
// its namespace, components and variables.
func (l *loader) warnAboutParent() {
	dir := l.in.Plan.Dir
	if l.in.HasListedFiles() || dir == "." {
		return
	}
	entries, _ := l.in.Tree.ReadDir(path.Dir(dir)) // this is only a hint, so the cache need not depend on the parent
	for _, e := range entries {
		name, file := e.Name(), path.Join(path.Dir(dir), e.Name())
		if !usualKustomizationFile.MatchString(name) {
			continue
		}
		data, _ := l.in.Tree.Read(file)
		roots, _ := yamlfile.ParseAll(data)
		for _, root := range roots {
			group, target := yamlfile.Child(root, "apiVersion"), yamlfile.Child(yamlfile.Child(root, "spec"), "path")
			if group != nil && target != nil && strings.HasPrefix(group.Value, "kustomize"+fluxSuffix) &&
				path.Join("/", target.Value) == "/"+dir {
				l.report.Add(manifest.Warn, RuleIgnored, manifest.Pos{File: file, Line: target.Line}, "", "this Kustomization "+
					"deploys %s, but its namespace, components and variables do not apply; in gitops.yaml, give the stack "+
					"format: flux, the path of this file, and files: [%s]", dir, name)
			}
		}
	}
}
