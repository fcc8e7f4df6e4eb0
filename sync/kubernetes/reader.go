// Package kubernetes reads Kubernetes manifests, Kustomize overlays, Helm charts and Flux objects.
//
// Each format yields a list of objects, and one converter turns those into a stack. Helm and Kustomize run in the
// program gitops-render, which receives all its input from this package. A field that the converter does not read is
// looked up in the table of passive.go, and refused if it is not there.
package kubernetes

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// Reader is one of the formats. It implements [render.Reader].
type Reader string

var _ render.ProblemFilter = Reader("")

// The formats.
const (
	Manifests Reader = "kubernetes"
	Kustomize Reader = "kustomize"
	Helm      Reader = "helm"
	Flux      Reader = "flux"
)

// The rules of this package's problems.
const (
	RuleField   = "kubernetes-field"
	RuleKind    = "kubernetes-kind"
	RuleAPI     = "kubernetes-api"
	RuleIgnored = "kubernetes-ignored"
	RuleMissing = "kubernetes-missing"
	RuleRender  = "kubernetes-render"
	RuleFetch   = "kubernetes-fetch"
)

const chartFile = "Chart.yaml"

var kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}

func isKustomization(file string) bool { return slices.Contains(kustomizationNames, path.Base(file)) }

func isManifest(file string) bool {
	base := path.Base(file)
	isSettings := base == "gitops.yaml" || strings.HasPrefix(base, ".")
	return !isSettings && slices.Contains([]string{".yaml", ".yml", ".json"}, path.Ext(base))
}

// Format implements [render.Reader].
func (r Reader) Format() render.Format {
	titles := map[Reader]string{Manifests: "YAML", Kustomize: "kustomization.yaml", Helm: chartFile, Flux: "YAML"}
	return render.Format{Name: string(r), Title: titles[r]}
}

// Detect implements [render.Reader].
func (r Reader) Detect(dir render.Dir) ([]string, *manifest.Problem) {
	var files []string
	for _, e := range dir.Entries {
		file := path.Join(dir.Path, e.Name())
		switch {
		case e.IsDir():
		case r == Helm && e.Name() == chartFile, (r == Kustomize || r == Flux) && isKustomization(file):
			return []string{file}, nil
		case (r == Manifests || r == Flux) && isManifest(file):
			files = append(files, file)
		}
	}
	return files, nil
}

// Read implements [render.Reader].
func (r Reader) Read(ctx context.Context, in *render.Input, out *render.Result) {
	earlier := *in.Report
	l := newLoader(in, out.Found.Name)
	if r.read(ctx, l, out); out.Stack == nil {
		return
	}
	// Only the converted stack shows which data a release has, and so whose generated values it needs, and
	// whether it is an upgrade.
	successions, upgrades := l.findSuccessions(), l.findUpgrades(out.Stack)
	if len(successions) > 0 || !maps.Equal(upgrades, l.upgrades) {
		*in.Report = earlier
		clear(out.Blobs)
		l = newLoader(in, out.Found.Name)
		l.successions, l.upgrades, out.Stack = successions, upgrades, nil
		r.read(ctx, l, out)
	}
}

func (r Reader) read(ctx context.Context, l *loader, out *render.Result) {
	var objects []*object
	switch r {
	case Helm:
		objects = l.readRelease(ctx)
	case Flux:
		objects = l.expandFlux(ctx, l.readFiles(ctx, true))
	default:
		objects = l.readFiles(ctx, r == Kustomize)
		l.fillPlaceholders(objects)
	}
	if r != Helm {
		objects = l.applyOverrides(ctx, objects, "")
		l.warnAboutParent()
	}
	if !manifest.HasErrors(l.report.Problems) && !l.report.Stopped() {
		out.Stack, out.Pods = convert(l, objects, out.Blobs)
	}
}

// FilterProblems implements [render.ProblemFilter]. It refuses stacks that define the same Service, because requests
// would reach either.
func (r Reader) FilterProblems(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem {
	if r != Manifests { // once for all formats
		return problems
	}
	owners := map[[2]string]string{}
	b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(stack manifest.Stack) bool {
		for i := range stack.Services {
			s := &stack.Services[i]
			for k := 0; k < len(s.Frontends) && len(s.Networks) > 0; k++ {
				key := [2]string{s.Networks[0].Network, s.Frontends[k].Name}
				if owner, isTaken := owners[key]; isTaken && owner != stack.Name {
					pos := stack.Origin(s.Name + ".frontends")
					problems = append(problems, manifest.Problem{
						Severity: manifest.Error, Rule: RuleField, Stack: stack.Name, File: pos.File, Line: pos.Line,
						Message: "stack " + owner + " also defines the Service " + key[1] +
							"; give one of the stacks another namespace or network in gitops.yaml",
					})
					return true
				}
				owners[key] = stack.Name
			}
		}
		return false
	})
	if !manifest.HasErrors(problems) { // a broken stack may have the Service
		problems = append(problems, unknownServices(b.Stacks)...)
	}
	return problems
}
