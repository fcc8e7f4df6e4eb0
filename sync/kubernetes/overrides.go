package kubernetes

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies the override files of a cluster. An object in them that is already defined is a patch.

// fileRole says why a file of the stack is read.
type fileRole int

const (
	commonFile   fileRole = iota
	overrideFile          // it is listed for this cluster
	// foundOverrideFile is listed for some cluster, and was found in the directory of a stack without files:. Its patches
	// are ignored; its own cluster reads it a second time.
	foundOverrideFile
)

// roleOfFile takes an index into the plan's files, which end with the overrides.
func (l *loader) roleOfFile(index int) fileRole {
	plan := &l.in.Plan
	if index >= len(plan.Files)-len(l.in.Settings.OverrideFiles(plan.Dir)) {
		return overrideFile
	}
	isThisFile := func(name string) bool { return path.Join(plan.Dir, name) == plan.Files[index] }
	for _, cluster := range l.entry.Clusters {
		if len(l.entry.Files) == 0 && slices.ContainsFunc(cluster.Files, isThisFile) {
			return foundOverrideFile
		}
	}
	return commonFile
}

// applyOverrides merges the patches among the objects, for the API groups with a suffix. Other duplicates stay.
func (l *loader) applyOverrides(ctx context.Context, all []*object, groupSuffix string) []*object {
	if len(l.entry.Clusters) == 0 || manifest.HasErrors(l.report.Problems) {
		return all
	}
	namespace := l.impliedNamespace(all)
	keyOf := func(o *object) reference {
		return reference{o.group + "/" + o.kind, cmp.Or(o.namespace, namespace), o.name}
	}
	defined := map[reference]int{} // by index
	for i, o := range slices.Backward(all) {
		if o.role == commonFile {
			defined[keyOf(o)] = i
		}
	}
	out := slices.Clone(all)
	for i, o := range all {
		at, isDefined := defined[keyOf(o)]
		switch {
		case o.role == commonFile || !strings.HasSuffix(o.group, groupSuffix) || !l.isSelected(o):
		case isDefined && o.role == foundOverrideFile:
			out[i] = nil
		case o.role == foundOverrideFile:
			o.top().notice("is in the override file of one cluster, but runs in all, because the stack has no files:; " +
				"move that file into a subdirectory")
		case isDefined && out[at] != nil:
			out[at] = l.applyPatch(ctx, out[at], o)
			out[i] = nil
		case o.role == overrideFile:
			defined[keyOf(o)] = i
		}
	}
	return slices.DeleteFunc(out, func(o *object) bool { return o == nil })
}

// applyPatch has Kustomize apply a strategic merge patch. It returns nil if that deletes the object, or fails.
func (l *loader) applyPatch(ctx context.Context, base, patch *object) *object {
	if manifest.Hash(base.plain()) == manifest.Hash(patch.plain()) {
		return base
	}
	tokenize := func(n *yaml.Node) string { return l.tokenize(n.Value, nil) }
	b := l.newBuild(patch.top().pos())
	b.files[topDir+"/object.yaml"] = manifest.Canonical(yamlfile.ToValue(base.root, tokenize))
	b.files[topDir+"/patch.yaml"] = manifest.Canonical(yamlfile.ToValue(patch.root, tokenize))
	target := map[string]string{"kind": base.kind} // only one of the two may name the namespace
	built := b.run(ctx, map[string]any{
		"resources": []string{"object.yaml"},
		"patches":   []any{map[string]any{"path": "patch.yaml", "target": target}},
	})
	if len(built) == 0 {
		return nil
	}
	o := built[0]
	restoreOrder(o.root, base.root, patch.root)
	o.namespace = cmp.Or(base.namespace, patch.namespace)
	o.origin = base.origin
	o.base = base
	o.patch = patch
	if release, isRendered := l.releaseOf[base]; isRendered {
		l.releaseOf[o] = release
	}
	return o
}

// restoreOrder undoes that Kustomize moves patched items to the front of their list, which would change the main
// container, the order of init containers and what variables can refer to. New items come last. A patch that lists all
// items sets their order.
func restoreOrder(merged, base, patch *yaml.Node) {
	if base == nil || patch == nil {
		return
	}
	if merged.Kind == yaml.MappingNode {
		for _, pair := range yamlfile.Pairs(merged) {
			restoreOrder(pair[1], yamlfile.Child(base, pair[0].Value), yamlfile.Child(patch, pair[0].Value))
		}
	}
	if merged.Kind != yaml.SequenceNode {
		return
	}
	before := yamlfile.Items(base)
	patched := yamlfile.Items(patch)
	rank := map[*yaml.Node]int{}
	isPartial := false
	for _, item := range merged.Content {
		inBase := indexByName(before, item)
		inPatch := indexByName(patched, item)
		rank[item] = inBase
		switch {
		case inBase < 0:
			rank[item] = len(before)
		case inPatch < 0:
			isPartial = true
		default:
			restoreOrder(item, before[inBase], patched[inPatch])
		}
	}
	if isPartial {
		merged.Content = slices.SortedStableFunc(slices.Values(merged.Content), func(a, b *yaml.Node) int { return rank[a] - rank[b] })
	}
}

// indexByName returns the index of the item that has the same name as another, or -1.
func indexByName(items []*yaml.Node, like *yaml.Node) int {
	want := yamlfile.Child(like, "name")
	return slices.IndexFunc(items, func(item *yaml.Node) bool {
		name := yamlfile.Child(item, "name")
		return want != nil && name != nil && name.Value == want.Value
	})
}

// findWritten returns the node that a field of a patched object comes from, and how many segments of its path exist there.
func (o *object) findWritten(segments []string) (written node, depth int) {
	if o.patch == nil {
		line, found := followPath(o.root, segments)
		return node{obj: o, line: cmp.Or(line, o.root.Line), segments: segments}, found
	}
	written, depth = o.base.findWritten(segments)
	if patched, found := o.patch.findWritten(segments); found >= depth {
		return patched, found
	}
	return written, depth
}

// followPath follows a path as far as it exists. Any item of a list may match, because a patch changes their order.
func followPath(n *yaml.Node, segments []string) (line, depth int) {
	if len(segments) == 0 {
		return 0, 0
	}
	if key, value := yamlfile.Entry(n, segments[0]); key != nil {
		line, depth = followPath(yamlfile.Deref(value), segments[1:])
		return cmp.Or(line, key.Line), depth + 1
	}
	if n.Kind != yaml.SequenceNode {
		return 0, 0
	}
	for _, item := range yamlfile.Items(n) {
		if itemLine, found := followPath(item, segments[1:]); found >= depth {
			line = cmp.Or(itemLine, item.Line)
			depth = found + 1
		}
	}
	return line, depth
}
