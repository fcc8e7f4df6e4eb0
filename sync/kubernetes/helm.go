package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

const (
	maxChartSize  = 32 << 20
	maxChartDepth = 5 // of dependencies in the repository
)

// release is a Helm release to render.
type release struct {
	name, namespace string
	pos             manifest.Pos      // where it is declared
	dir             string            // of a chart in the repository
	files           map[string][]byte // nil after an error
	values          []string
	flux            *renderer.FluxValues
	isTemplate      bool // rendered as by `helm template`, so never an upgrade
}

// readRelease renders the chart of the stack's entry.
func (l *loader) readRelease(ctx context.Context) []*object {
	e := l.entry
	r := &release{name: cmp.Or(e.Release, l.name), namespace: cmp.Or(e.Namespace, l.name), pos: l.entryPos()}
	r.name, r.namespace = strings.ReplaceAll(r.name, "_", "-"), strings.ReplaceAll(r.namespace, "_", "-")
	valuesFiles := slices.Clone(l.in.Plan.Files[1:]) // the overrides of this cluster
	for _, file := range slices.Backward(e.ValuesFiles) {
		valuesFiles = slices.Insert(valuesFiles, 0, path.Join(l.in.Base, file))
	}
	for _, file := range valuesFiles {
		if data, err := l.in.Tree.Read(file); err != nil {
			l.report.Unreadable(file, err, r.pos)
		} else {
			r.values = append(r.values, l.readValues(file, data))
		}
	}
	r.values = append(r.values, l.inlineValues())
	if c := e.Chart; c != nil {
		remote := render.Remote{Kind: render.RemoteChart, URL: c.URL, Name: c.Name, Version: string(c.Version), Digest: c.Digest}
		r.files = l.fetch(ctx, remote, r.pos)
	} else {
		r.dir = l.in.Plan.Dir
		r.files = l.readChart(ctx, r.dir, r.pos, 0)
	}
	var out []*object
	outputs := l.renderChart(ctx, r)
	for _, template := range slices.Sorted(maps.Keys(outputs)) {
		out = append(out, l.parseRendered(r, template, outputs[template])...)
	}
	return out
}

// readValues returns the text of a values file. The values that SOPS encrypted stay out of specs.
func (l *loader) readValues(file string, data []byte) string {
	plain := l.in.Values.Decrypt(file, data)
	root, fault := yamlfile.Parse(plain)
	if fault != nil {
		l.report.Errorf(fault.Rule, manifest.Pos{File: file, Line: fault.Line}, "%s", fault.Message)
	} else if root != nil && sops.HasCiphertext(data) {
		l.hideValues(root, func(value string) bool { return !strings.Contains(string(data), value) })
	}
	if !l.substitutes() {
		return string(plain)
	}
	return variables.FillSet(string(plain), l.in.Variables(l.in.Values.Stored), func(name string) {
		l.in.Values.Needs.Require(name)
		l.report.Add(l.in.Values.UnsetLevel, "variable-unset", manifest.Pos{File: file}, "", "${%s} is not set and so "+
			"stays as text; run `gitopsctl var set --stack %s %[1]s`, or write $${%[1]s}", name, l.name)
	})
}

// hideValues records the scalars below a node that are secret.
func (l *loader) hideValues(root *yaml.Node, isSecret func(string) bool) {
	const shortest = 6 // shorter ones would match ordinary text
	for i, n := range root.Content {
		isKey := root.Kind == yaml.MappingNode && i%2 == 0
		if l.hideValues(n, isSecret); !isKey && len(n.Value) >= shortest && isSecret(n.Value) {
			l.generated = append(l.generated, n.Value)
		}
	}
}

// inlineValues returns the values of the stack's entry, with its variables substituted.
func (l *loader) inlineValues() string {
	var root yaml.Node
	if err := root.Encode(l.entry.Values); err != nil {
		l.report.Errorf("settings-value", l.entryPos(), "values: %v", err)
		return ""
	}
	vars := l.in.Variables(l.in.Values.Stored)
	substituteValues(&root, func(text string) string {
		return variables.Fill(text, vars, func(name string) {
			l.in.Values.Needs.Require(name)
			l.report.Errorf("variable-required", l.entryPos(), "values use the variable %s, which is not set; "+
				"run `gitopsctl var set --stack %s %[1]s`, or write $${%[1]s} for the text itself", name, l.name)
		})
	})
	return l.encodeValues(node{value: &root}.toValue(), l.entryPos())
}

func (l *loader) encodeValues(values any, pos manifest.Pos) string {
	data, err := json.Marshal(values)
	if err != nil {
		l.report.Errorf(RuleField, pos, "invalid values: %v", err)
	}
	return string(data)
}

// readChart reads a chart of the repository with its dependencies. It returns nil after an error.
func (l *loader) readChart(ctx context.Context, dir string, by manifest.Pos, depth int) map[string][]byte {
	content, err := l.in.Tree.Content(dir)
	if err != nil {
		l.report.Unreadable(dir, err, by)
		return nil
	}
	var entries []manifest.ListingEntry
	_ = json.Unmarshal(content.Blobs[content.Digest].Data, &entries) // a file has none, which is reported below
	files, size := map[string][]byte{}, int64(0)
	for _, e := range entries {
		file := path.Join(dir, e.Path)
		if size += e.Size; size > maxChartSize {
			l.report.Stop(by, "the chart %s has more than %s; move other files out of it", dir, manifest.Bytes(maxChartSize))
			return nil
		}
		if e.Link != "" {
			files[e.Path], err = l.in.Tree.Read(file)
		} else {
			files[e.Path], err = os.ReadFile(l.in.Tree.Abs(content.Blobs[e.Digest].Path)) // Content has recorded it
		}
		if err != nil {
			l.report.Unreadable(file, err, by)
			return nil
		}
	}
	if files[chartFile] == nil {
		l.report.Errorf("file-missing", by, "%s has no %s", dir, chartFile)
		return nil
	}
	return l.addDependencies(ctx, files, dir, by, depth)
}

// addDependencies adds the charts that Chart.yaml lists and charts/ lacks, in the versions of Chart.lock. dir is empty
// for a chart outside the repository.
func (l *loader) addDependencies(
	ctx context.Context, files map[string][]byte, dir string, by manifest.Pos, depth int,
) map[string][]byte {
	list := func(file string) (out []node) {
		from := origin{pos: by}
		if dir != "" {
			from = origin{pos: manifest.Pos{File: path.Join(dir, file)}, isExact: true}
		}
		if root, _ := yamlfile.Parse(files[file]); root != nil { // Helm reports a fault
			o := newObject(root, from, l.report)
			o.kind = "Chart"
			out = o.top().get("dependencies").items()
		}
		return out
	}
	locked := map[string]string{}
	for _, d := range slices.Concat(list("Chart.lock"), list("requirements.lock")) {
		locked[d.get("name").str()] = d.get("version").str()
	}
	for _, d := range slices.Concat(list(chartFile), list("requirements.yaml")) {
		name, repository := d.get("name").str(), strings.TrimSuffix(d.get("repository").str(), "/")
		vendored := regexp.MustCompile(`^charts/` + regexp.QuoteMeta(name) + `(/Chart\.yaml|-v?\d[^/]*\.tgz)$`)
		if slices.ContainsFunc(slices.Collect(maps.Keys(files)), vendored.MatchString) {
			continue
		}
		remote := render.Remote{
			Kind: render.RemoteChart, URL: repository, Name: name, Version: cmp.Or(locked[name], d.get("version").str(), "*"),
		}
		var own map[string][]byte
		switch local, isLocal := strings.CutPrefix(repository, "file://"); {
		case isLocal && dir != "" && depth < maxChartDepth && !path.IsAbs(local):
			own = l.readChart(ctx, path.Join(dir, local), d.pos(), depth+1)
		case strings.HasPrefix(repository, "oci://"):
			remote.URL, remote.Name = repository+"/"+name, ""
			fallthrough
		case strings.HasPrefix(repository, "http"):
			own = l.fetch(ctx, remote, d.pos())
		default:
			d.refuse("is not in charts/; give it an https:// or oci:// repository, or a file:// path in this repository")
		}
		if own == nil {
			return nil
		}
		for file, data := range own {
			files[path.Join("charts", name, file)] = data
		}
	}
	return files
}

var templatePosition = regexp.MustCompile(`[\w.-]+/((?:charts/[\w.-]+/)*templates/[\w./-]+):(\d+)`)

// renderChart returns the YAML of each template.
func (l *loader) renderChart(ctx context.Context, r *release) map[string]string {
	req := &renderer.HelmRequest{Files: r.files, Release: r.name, Namespace: r.namespace, Sealed: map[string]string{}}
	l.addState(req, r)
	if r.files == nil || manifest.HasErrors(l.report.Problems) {
		return nil
	}
	for _, text := range r.values {
		req.Values = append(req.Values, l.tokenize(text, req.Sealed))
	}
	req.Flux = r.flux
	if r.flux != nil {
		r.flux.Inline = l.tokenize(r.flux.Inline, req.Sealed)
		for i := range r.flux.From {
			r.flux.From[i].Text = l.tokenize(r.flux.From[i].Text, req.Sealed)
		}
	}
	res, err := renderer.Run(ctx, renderer.Request{Helm: req}, nil)
	switch {
	case err != nil:
		l.in.SkipCache()
		l.report.Errorf(RuleRender, r.pos, "release %s: %v", r.name, err)
	case len(res.Deciding) > 0:
		l.refuseDeciding(r.pos, res.Deciding, "in release "+r.name+" "+res.Error)
	case res.Error != "":
		pos := r.pos
		if m := templatePosition.FindStringSubmatch(res.Error); len(m) > 2 && l.isInChart(r, m[1]) {
			pos.File = path.Join(r.dir, m[1])
			pos.Line, _ = strconv.Atoi(m[2])
		}
		l.report.Errorf(RuleRender, pos, "release %s: %.1000s", r.name, strings.Join(strings.Fields(l.restoreTokens(res.Error)), " "))
	default:
		l.keepState(r, &res)
	}
	return res.Outputs
}

func (l *loader) isInChart(r *release, file string) bool {
	return r.dir != "" && file != "" && !l.in.Tree.IsAbsent(path.Join(r.dir, file))
}

// parseRendered returns the objects that a template produced.
func (l *loader) parseRendered(r *release, template, text string) []*object {
	from := origin{pos: r.pos}
	if _, file, _ := strings.Cut(template, "/"); l.isInChart(r, file) {
		from = origin{pos: manifest.Pos{File: path.Join(r.dir, file)}, source: string(r.files[file])}
	} else if template != "" {
		from.note = fmt.Sprintf(" (%s)", template)
	}
	objects := l.parse([]byte(text), from)
	l.adopt(r, objects)
	return objects
}

// adopt gives rendered objects their release's namespace, and their placeholders back.
func (l *loader) adopt(r *release, objects []*object) {
	for _, o := range objects {
		o.namespace, l.releaseOf[o] = cmp.Or(o.namespace, r.namespace), r.key()
		l.restoreObject(o)
	}
}
