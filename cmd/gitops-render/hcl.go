package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/ext/typeexpr"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
)

// This file evaluates the HCL2 of a Nomad job: variables, locals, functions and dynamic blocks. It knows no other part
// of the job's schema.

// evaluator panics with a fault at the first error.
type evaluator struct {
	*hclRequest
	parent conversation
}

type fault struct {
	at   hcl.Range
	text string
}

func check(diags hcl.Diagnostics, at hcl.Range) {
	for _, d := range diags {
		if d.Severity == hcl.DiagError {
			if d.Subject != nil {
				at = *d.Subject
			}
			panic(fault{at, strings.TrimSuffix(d.Summary+": "+d.Detail, ": ")})
		}
	}
}

func evaluateJob(parent conversation, req *hclRequest) (res response) {
	defer func() {
		if f, ok := recover().(fault); ok {
			res = response{Error: f.text, File: f.at.Filename, Line: f.at.Start.Line}
		} else if res.Tree == nil {
			res = response{Error: "the file cannot be evaluated"}
		}
	}()
	e := evaluator{req, parent}
	ctx := &hcl.EvalContext{Functions: e.functions(), Variables: map[string]cty.Value{}}
	body := parseHCL(req.Job)
	assigned := map[string]cty.Value{}
	for _, file := range req.VarFiles {
		for name, a := range parseHCL(file).Attributes {
			assigned[name] = evaluate(a.Expr, ctx)
		}
	}
	variables, locals, rest := map[string]cty.Value{}, hclsyntax.Attributes{}, &hclsyntax.Body{Attributes: body.Attributes}
	for _, b := range body.Blocks {
		switch {
		case b.Type == "variable" && len(b.Labels) == 1:
			variables[b.Labels[0]] = e.variable(b.Labels[0], b.Body.Attributes, b.DefRange(), assigned, ctx)
		case b.Type == "variables":
			for name, a := range b.Body.Attributes {
				variables[name] = e.variable(name, hclsyntax.Attributes{"default": a}, a.SrcRange, assigned, ctx)
			}
		case b.Type == "locals":
			maps.Copy(locals, b.Body.Attributes)
		default:
			rest.Blocks = append(rest.Blocks, b)
		}
	}
	ctx.Variables["var"] = cty.ObjectVal(variables)
	for _, b := range body.Blocks {
		if b.Type == "variable" {
			validate(b, ctx)
		}
	}
	evaluateLocals(locals, ctx)
	return response{Tree: &node{Line: 1, IsObject: true, Children: expandBody(rest, ctx)}}
}

func parseHCL(f namedFile) *hclsyntax.Body {
	file, diags := hclsyntax.ParseConfig(f.Data, f.Name, hcl.InitialPos)
	check(diags, hcl.Range{Filename: f.Name})
	body, _ := file.Body.(*hclsyntax.Body) // what ParseConfig returns
	return body
}

// variable returns the value of an input variable: that of the stack, of a variable file, or its default.
func (e evaluator) variable(
	name string, keys hclsyntax.Attributes, at hcl.Range, assigned map[string]cty.Value, ctx *hcl.EvalContext,
) cty.Value {
	value, isSet := assigned[name]
	kind := cty.DynamicPseudoType
	if a := keys["default"]; a != nil && !isSet {
		value, isSet = evaluate(a.Expr, ctx), true
	}
	if a := keys["type"]; a != nil {
		var diags hcl.Diagnostics
		kind, diags = typeexpr.TypeConstraint(a.Expr)
		check(diags, at)
	}
	if text, ok := e.Variables[name]; ok {
		isStructured := !kind.IsPrimitiveType() && kind != cty.DynamicPseudoType || isSet && !value.IsNull() && !value.Type().IsPrimitiveType()
		value, isSet = cty.StringVal(text), true
		if isSealed(text) && (isStructured || kind == cty.Number || kind == cty.Bool) {
			panic(fault{at, fmt.Sprintf("the variable %s is not a string, so it cannot be sealed; store it with --plain", name)})
		} else if isStructured {
			expr, diags := hclsyntax.ParseExpression([]byte(text), at.Filename, at.Start)
			check(diags, at)
			value = evaluate(expr, ctx)
		}
	}
	if !isSet {
		panic(fault{at, fmt.Sprintf("the variable %s is not set; add it under vars: in gitops.yaml, or use `gitopsctl var set`", name)})
	}
	value, err := convert.Convert(value, kind)
	if err != nil {
		panic(fault{at, fmt.Sprintf("the variable %s has another type: %v", name, err)})
	}
	return value
}

func validate(variable *hclsyntax.Block, ctx *hcl.EvalContext) {
	for _, rule := range variable.Body.Blocks {
		condition, message := rule.Body.Attributes["condition"], rule.Body.Attributes["error_message"]
		if rule.Type != "validation" || condition == nil || message == nil {
			panic(fault{rule.DefRange(), "a variable can only have validation blocks, with condition and error_message"})
		}
		value := ctx.Variables["var"].GetAttr(variable.Labels[0])
		if !holdsSealed(value) && !evaluate(condition.Expr, ctx).RawEquals(cty.True) {
			panic(fault{rule.DefRange(), text(evaluate(message.Expr, ctx), rule.DefRange())})
		}
	}
}

// evaluateLocals evaluates each local after those that it refers to.
func evaluateLocals(locals hclsyntax.Attributes, ctx *hcl.EvalContext) {
	values, begun := map[string]cty.Value{}, map[string]bool{}
	var visit func(name string)
	visit = func(name string) {
		if a := locals[name]; a != nil && !begun[name] {
			begun[name] = true
			for _, ref := range a.Expr.Variables() {
				if path := stepsOf(ref); path[0] == "local" && len(path) > 1 {
					visit(path[1])
				}
			}
			ctx.Variables["local"] = cty.ObjectVal(values)
			values[name] = evaluate(a.Expr, ctx)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(locals)) {
		visit(name)
	}
	ctx.Variables["local"] = cty.ObjectVal(values)
}

func stepsOf(ref hcl.Traversal) []string {
	path := []string{ref.RootName()}
	for _, step := range ref[1:] {
		switch step := step.(type) {
		case hcl.TraverseAttr:
			path = append(path, step.Name)
		case hcl.TraverseIndex:
			path = append(path, text(step.Key, step.SrcRange))
		}
	}
	return path
}

// evaluate leaves a reference to an unknown name as the text ${NAME}, because Nomad fills those in on the node.
func evaluate(expr hcl.Expression, ctx *hcl.EvalContext) cty.Value {
	var unknown [][]string
	for _, ref := range expr.Variables() {
		isKnown := false
		for scope := ctx; scope != nil && !isKnown; scope = scope.Parent() {
			_, isKnown = scope.Variables[ref.RootName()]
		}
		if !isKnown {
			unknown = append(unknown, stepsOf(ref))
		}
	}
	if unknown != nil {
		ctx = ctx.NewChild()
		ctx.Variables = asWritten(unknown, 0)
	}
	value, diags := expr.Value(ctx)
	check(diags, expr.Range())
	return value
}

func asWritten(paths [][]string, depth int) map[string]cty.Value {
	out, below := map[string]cty.Value{}, map[string][][]string{}
	for _, path := range paths {
		if len(path) == depth+1 {
			out[path[depth]] = cty.StringVal("${" + strings.Join(path, ".") + "}")
		} else {
			below[path[depth]] = append(below[path[depth]], path)
		}
	}
	for name, paths := range below {
		out[name] = cty.ObjectVal(asWritten(paths, depth+1))
	}
	return out
}

func text(v cty.Value, at hcl.Range) string {
	v, err := convert.Convert(v, cty.String)
	if err != nil || v.IsNull() {
		panic(fault{at, errors.Join(errors.New("a string is required"), err).Error()})
	}
	return v.AsString()
}

func expandBody(body *hclsyntax.Body, ctx *hcl.EvalContext) (out []*node) {
	byPosition := func(a, b *hclsyntax.Attribute) int { return a.SrcRange.Start.Byte - b.SrcRange.Start.Byte }
	for _, a := range slices.SortedFunc(maps.Values(body.Attributes), byPosition) {
		if value := evaluate(a.Expr, ctx); !value.IsNull() {
			out = append(out, toNode(a.Name, value, a.SrcRange))
		}
	}
	for _, b := range body.Blocks {
		if b.Type == "dynamic" {
			out = append(out, expandDynamic(b, ctx)...)
		} else {
			out = append(out, &node{Key: b.Type, Line: b.TypeRange.Start.Line, Labels: b.Labels, IsObject: true, Children: expandBody(b.Body, ctx)})
		}
	}
	return out
}

func expandDynamic(b *hclsyntax.Block, ctx *hcl.EvalContext) (out []*node) {
	keys, at := b.Body.Attributes, b.DefRange()
	if len(b.Labels) != 1 || keys["for_each"] == nil || len(b.Body.Blocks) != 1 || b.Body.Blocks[0].Type != "content" {
		panic(fault{at, "a dynamic block needs one label, for_each and one content block"})
	}
	iterator, all := b.Labels[0], evaluate(keys["for_each"].Expr, ctx)
	if a := keys["iterator"]; a != nil {
		iterator = hcl.ExprAsKeyword(a.Expr)
	}
	if all.IsNull() || !all.CanIterateElements() {
		panic(fault{at, "for_each must be a list, a set or a map"})
	}
	for key, value := range all.Elements() {
		scope := ctx.NewChild()
		scope.Variables = map[string]cty.Value{iterator: cty.ObjectVal(map[string]cty.Value{"key": key, "value": value})}
		n := &node{Key: b.Labels[0], Line: at.Start.Line, IsObject: true, Children: expandBody(b.Body.Blocks[0].Body, scope)}
		if a := keys["labels"]; a != nil {
			for _, label := range toNode("", evaluate(a.Expr, scope), at).Children {
				n.Labels = append(n.Labels, label.Text)
			}
		}
		out = append(out, n)
	}
	return out
}

func toNode(key string, v cty.Value, at hcl.Range) *node {
	n := &node{Key: key, Line: at.Start.Line}
	if v.IsNull() || !v.CanIterateElements() {
		n.Text = text(v, at)
		return n
	}
	n.IsObject = v.Type().IsObjectType() || v.Type().IsMapType()
	n.IsList = !n.IsObject
	for name, element := range v.Elements() {
		if n.IsList {
			n.Children = append(n.Children, toNode(key, element, at))
		} else if !element.IsNull() {
			n.Children = append(n.Children, toNode(name.AsString(), element, at))
		}
	}
	return n
}
