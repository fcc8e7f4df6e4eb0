package kubernetes

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Limits of one stack.
const (
	maxObjects   = 2000
	maxDownloads = 50
)

// loader gathers the objects of one stack.
type loader struct {
	in     *render.Input
	report *diag.Reporter
	entry  *settings.Stack
	name   string

	remembering
	objects   int
	tokens    map[string]string // placeholders by the token that stands for each in a chart
	generated []string          // secret values in clear text, which no spec may contain
}

func newLoader(in *render.Input, name string) *loader {
	in.Values.UseSets(slices.Concat(in.SourceVariables(), in.StackVariables(name)), in.Base)
	l := &loader{in: in, report: in.Report, entry: &in.Plan.Entry, name: name, tokens: map[string]string{}}
	l.charts, l.upgrades = map[string]manifest.Chart{}, map[string]bool{}
	return l
}

func (l *loader) entryPos() manifest.Pos { return l.in.Settings.Pos() }

func (l *loader) defaultNamespace() string {
	return strings.ReplaceAll(cmp.Or(l.entry.Namespace, l.name), "_", "-")
}

func (l *loader) hasGenerated(text string) bool {
	return slices.ContainsFunc(l.generated, func(secret string) bool { return strings.Contains(text, secret) })
}

func downloadKey(r render.Remote) string {
	return manifest.Hash([]any{r.Kind, r.URL, r.Name, r.Version})[:16]
}

// fetch downloads remote input, and pins it to the digest that it had first. It returns nil after an error.
func (l *loader) fetch(ctx context.Context, r render.Remote, by manifest.Pos) map[string][]byte {
	key := downloadKey(r)
	pinned := l.recall().Digests[key]
	if r.Digest == "" {
		r.Digest = pinned
	}
	if len(l.after.Digests) >= maxDownloads {
		l.report.Stop(by, "the stack needs more than %d downloads; split it", maxDownloads)
		return nil
	}
	got, err := l.in.Fetch(ctx, r)
	if err != nil {
		what := strings.Join(strings.Fields(manifest.MaskText(r.URL)+" "+r.Name+" "+r.Version), " ")
		l.report.Errorf(RuleFetch, by, "download %s: %s", what, manifest.MaskText(err.Error()))
		return nil
	}
	l.after.Digests[key] = got.Digest
	return got.Files
}

// readFiles reads the stack's files. With isOverlay, a kustomization is built.
func (l *loader) readFiles(ctx context.Context, isOverlay bool) (out []*object) {
	if len(l.in.Plan.Files) > l.in.Tree.Limits.Units {
		l.report.Stop(l.entryPos(), "the stack has more than %d files; merge them", l.in.Tree.Limits.Units)
		return nil
	}
	for i, file := range l.in.Plan.Files {
		pos := manifest.Pos{File: file}
		first := len(out)
		switch {
		case isKustomization(file) && isOverlay:
			out = append(out, l.newBuild(pos).run(ctx, map[string]any{"resources": []string{inRepository(path.Dir(file))}})...)
		case isKustomization(file):
			l.report.Errorf(RuleKind, pos, "a kustomization is not a manifest; set format: kustomize for the stack")
		default:
			if data, err := l.in.Tree.Read(file); err != nil {
				l.report.Unreadable(file, err, l.entryPos())
			} else {
				out = append(out, l.parse(l.in.Values.Decrypt(file, data), origin{pos: pos, isExact: true, source: string(data)})...)
			}
		}
		for _, o := range out[first:] {
			o.role = l.roleOfFile(i)
		}
	}
	return out
}

// parse returns the objects of a YAML or JSON text.
func (l *loader) parse(data []byte, from origin) (out []*object) {
	roots, fault := yamlfile.ParseAll(data)
	switch {
	case fault != nil && falcoRule.Match(data):
		l.report.Errorf(RuleKind, from.pos, "the file %s, and move the file out of the stack", falcoAdvice)
	case fault != nil && from.isExact:
		l.report.Errorf(fault.Rule, manifest.Pos{File: from.pos.File, Line: fault.Line}, "%s", fault.Message)
	case fault != nil:
		l.report.Errorf(fault.Rule, from.pos, "line %d of the rendered output%s: %s", fault.Line, from.note, fault.Message)
	}
	for i := 0; i < len(roots) && l.report.Charge(diag.Weight{Bytes: len(data) / len(roots)}, from.pos); i++ {
		out = append(out, l.unwrap(roots[i], from)...)
	}
	return out
}

// unwrap returns an object, or the items of a list.
func (l *loader) unwrap(root *yaml.Node, from origin) (out []*object) {
	if l.objects++; l.objects > maxObjects {
		l.report.Stop(from.pos, "the stack has more than %d objects; split it", maxObjects)
		return nil
	}
	o := newObject(root, from, l.report)
	switch items := o.top().get("items"); {
	case len(root.Content) == 0:
	case strings.HasSuffix(o.kind, "List") && items.value != nil:
		for _, item := range items.items() {
			out = append(out, l.unwrap(item.value, from)...)
		}
	case o.kind == "":
		l.report.Errorf(RuleKind, o.top().pos(), "the document has no kind, so it is no Kubernetes object; "+
			"move it, or list the stack's files under files: in gitops.yaml")
	case o.name == "":
		o.top().get("metadata.name").refuse("is missing")
	default:
		out = []*object{o}
	}
	return out
}

// mapScalars replaces the text of each scalar below a node.
func mapScalars(n *yaml.Node, f func(string) string) {
	if n.Kind == yaml.ScalarNode {
		n.Value = f(n.Value)
	}
	for _, child := range n.Content {
		mapScalars(child, f)
	}
}
