package kubernetes

import (
	"context"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/renderer"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file substitutes variables: by Flux's rules, or in place of a pipeline.

// postBuild holds the variables of a Flux Kustomization.
type postBuild struct {
	vars map[string]string
	// isComplete is set if every ConfigMap and Secret of substituteFrom is known, so that Flux would lack the same variables.
	isComplete bool
}

func (l *loader) substitutes() bool { return l.entry.Substitute != nil && *l.entry.Substitute }

func optsOut(o *object) bool {
	const key = "kustomize" + fluxSuffix + "/substitute"
	return o.annotation(key).str() == "disabled" || o.top().get("metadata.labels").whole().key(key).str() == "disabled"
}

// applyPostBuild replaces the objects by the result of Flux's substitution. With nil, they stay as they are.
func (l *loader) applyPostBuild(ctx context.Context, objects []*object, post *postBuild) {
	req := &renderer.SubstituteRequest{Variables: map[string]string{}, Sealed: map[string]string{}}
	var sent []int
	for i, o := range objects {
		switch text := string(manifest.Canonical(o.plain())); {
		case !strings.Contains(text, "$") || optsOut(o) || l.isSkipped(o):
		case post == nil:
			l.reportUnsubstituted(o, manifest.Error)
		default:
			sent, req.Objects = append(sent, i), append(req.Objects, l.tokenize(text, req.Sealed))
		}
	}
	if len(sent) == 0 {
		return
	}
	for name, value := range post.vars {
		req.Variables[name] = l.tokenize(value, req.Sealed)
	}
	res, err := renderer.Run(ctx, renderer.Request{Substitute: req}, nil)
	if err != nil {
		l.in.SkipCache()
		l.report.Errorf(RuleRender, objects[sent[0]].top().pos(), "substitute variables: %v", err)
		return
	}
	for token, derived := range res.Derived {
		l.tokens[token] = l.in.Values.SealVariable(token, manifest.Variable{Name: derived.Name, Value: derived.Value})
	}
	for k, result := range res.Substituted {
		objects[sent[k]] = l.readSubstituted(objects[sent[k]], result, post)
	}
}

func (l *loader) readSubstituted(o *object, result renderer.Substituted, post *postBuild) *object {
	root, _ := yamlfile.Parse([]byte(result.Object))
	if root == nil {
		o.top().add(manifest.Error, RuleRender, "cannot have its variables substituted: %.300s; write $${ for the text ${, "+
			"or label it kustomize%s/substitute: disabled", result.Error, fluxSuffix)
		return o
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(result.Unset))) {
		severity, effect := l.in.Values.UnsetLevel, " and so is empty"
		if !post.isComplete {
			severity, effect = manifest.Error, ""
		}
		l.reportUnset(o, severity, name, effect)
		l.in.Values.Lack(manifest.InputVariable, name)
	}
	if len(result.Collections) > 0 && o.kind == "HelmRelease" {
		l.refuseDeciding(o.top().pos(), result.Collections, "it is a list or a mapping in the values of "+o.String())
	}
	from := o.origin
	from.pos, from.isExact = o.top().pos(), false
	mapScalars(root, l.restoreTokens)
	return newObject(root, from, l.report)
}

func (l *loader) reportUnset(o *object, severity manifest.Severity, name, effect string) {
	if needs := l.in.Values.Needs; needs != nil {
		needs.Missing[name] = variables.Reference{Pos: o.top().pos()}
	}
	o.top().add(severity, "variable-unset", "uses ${%s}, which is not set%s; run `gitopsctl var set --stack %s %[1]s`, "+
		"or write $${%[1]s} for the text itself", name, effect, l.name)
}

// reportUnsubstituted reports the variables of the stack that an object names in vain, unless the entry has decided.
func (l *loader) reportUnsubstituted(o *object, severity manifest.Severity) {
	vars := l.in.Variables(l.in.Values.Stored)
	if l.entry.Substitute != nil || len(vars) == 0 {
		return
	}
	for _, m := range variables.PipelineReference.FindAllStringSubmatch(string(manifest.Canonical(o.plain())), -1) {
		if _, isSet := vars[m[1]]; isSet && !strings.HasPrefix(m[0], "$$") {
			delete(vars, m[1])
			o.top().add(severity, "variable-unused", "has the text ${%s}, which is not replaced by the stack's variable; "+
				"in gitops.yaml, set substitute: true for the stack to replace it, or false to keep it", m[1])
		}
	}
}

// fillPlaceholders does what a pipeline does before it applies the objects, if the entry asks for it.
func (l *loader) fillPlaceholders(objects []*object) {
	vars := l.in.Variables(l.in.Values.Stored)
	for i, o := range objects {
		if !l.substitutes() {
			l.reportUnsubstituted(o, manifest.Warn)
			continue
		}
		mapScalars(o.root, func(text string) string {
			return variables.FillSet(text, vars, func(name string) {
				l.reportUnset(o, l.in.Values.UnsetLevel, name, " and so stays as text")
			})
		})
		objects[i] = newObject(o.root, o.origin, l.report)
	}
}

// substituteValues replaces the variables in Helm values. One that is true or false becomes a boolean, since a
// template would take both texts as true.
func substituteValues(n *yaml.Node, replace func(string) string) {
	if text := replace(n.Value); n.Kind == yaml.ScalarNode && text != n.Value {
		n.Value, n.Tag = text, "!!str"
		if text == "true" || text == "false" {
			n.Tag, n.Style = "!!bool", 0
		}
	}
	for _, child := range n.Content {
		substituteValues(child, replace)
	}
}
