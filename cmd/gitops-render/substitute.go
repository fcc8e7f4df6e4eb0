package main

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/fluxcd/pkg/envsubst"
	"github.com/fluxcd/pkg/envsubst/parse"
	"sigs.k8s.io/yaml"
)

// This file substitutes variables as a Flux Kustomization's postBuild does: in the YAML text of each object.

type substitution struct {
	*substituteRequest
	real    realValues
	derived map[string]derivedValue
}

func substituteAll(req *substituteRequest) response {
	s := substitution{req, knownValues(req.Sealed), map[string]derivedValue{}}
	for name, text := range req.Variables {
		req.Variables[name] = strings.ReplaceAll(text, "\n", "")
		if value := s.real[text]; strings.Contains(value, "\n") {
			req.Variables[name] = s.derive(name, text, strings.ReplaceAll(value, "\n", ""), true)
		}
	}
	res := response{Derived: s.derived}
	for _, object := range req.Objects {
		out, err := s.apply(object)
		if err != nil {
			out = substituted{Error: err.Error()}
		}
		res.Substituted = append(res.Substituted, out)
	}
	return res
}

// derive returns the token of a value that is computed from sealed ones. It depends only on how it is computed.
func (s *substitution) derive(name, recipe, value string, isKnown bool) string {
	if value == "" && isKnown {
		return ""
	}
	sum := sha256.Sum256([]byte(recipe))
	token := "gitopssealed" + hex.EncodeToString(sum[:8])
	s.derived[token] = derivedValue{Name: name}
	if isKnown {
		s.derived[token], s.real[token] = derivedValue{name, value}, value
	}
	return token
}

func (s *substitution) lookUp(name string) (string, bool) { return s.Variables[name], true }
func (s *substitution) lookUpReal(name string) (string, bool) {
	return s.real.reveal(s.Variables[name]), true
}

var (
	expressionPattern = regexp.MustCompile(`\$\$|\$\{(?:[^{}]|\{[^{}]*\})*\}`)
	defaultOperators  = []string{"-", "+", "=", "?", ":-", ":+", ":=", ":?"}
)

func (s *substitution) apply(object string) (out substituted, err error) {
	data, err := yaml.JSONToYAML([]byte(object))
	if err != nil {
		return out, err
	}
	tree, err := parse.Parse(string(data))
	if err != nil {
		return out, err
	}
	visitExpressions(tree.Root, func(f *parse.FuncNode) {
		if _, isSet := s.Variables[f.Param]; !isSet && !slices.Contains(defaultOperators, f.Name) {
			out.Unset = append(out.Unset, f.Param)
		}
	})
	text, err := envsubst.Eval(expressionPattern.ReplaceAllStringFunc(string(data), s.sealExpression), s.lookUp)
	if err != nil {
		return out, err
	}
	actual, _ := envsubst.Eval(string(data), s.lookUpReal) // it was parsed above
	if revealed := s.real.reveal(text); revealed != actual && !tokenPattern.MatchString(revealed) {
		return out, errors.New("an expression cannot be computed from a sealed variable; simplify it")
	}
	var value any
	if err := yaml.Unmarshal([]byte(text), &value, func(d *json.Decoder) *json.Decoder { d.UseNumber(); return d }); err != nil {
		return out, errors.New("the result is not YAML; put quotes into the value that breaks it")
	}
	data, err = json.Marshal(mapTexts(value, func(text string) any { return s.wholeValue(text, &out) }))
	out.Object = string(data)
	return out, err
}

// sealExpression replaces an expression that applies a function to a sealed variable by the token of its result.
func (s *substitution) sealExpression(expression string) string {
	tree, err := parse.Parse(expression)
	if err != nil {
		return expression
	}
	name, recipe, hasFunction, isKnown := "", expression, false, true
	visitExpressions(tree.Root, func(f *parse.FuncNode) {
		hasFunction = hasFunction || f.Name != "" && !slices.Contains(defaultOperators, f.Name)
		if value := s.Variables[f.Param]; tokenPattern.MatchString(value) {
			name, recipe = f.Param, recipe+value
			isKnown = isKnown && !tokenPattern.MatchString(s.real.reveal(value))
		}
	})
	if name == "" || !hasFunction {
		return expression
	}
	value, _ := envsubst.Eval(expression, s.lookUpReal) // it was parsed above
	return s.derive(name, recipe, value, isKnown)
}

// wholeValue handles a field that is one sealed value, which YAML would read if it were in the text.
func (s *substitution) wholeValue(text string, out *substituted) string {
	value, unquoted := s.real[text], ""
	switch {
	case value == "":
	case strings.ContainsAny(value[:1], `"'`) && yaml.Unmarshal([]byte(value), &unquoted) == nil:
		return s.derive("quoted", fmt.Sprintf("unquote %s", text), unquoted, true)
	case strings.ContainsAny(value[:1], "[{") && json.Valid([]byte(value)):
		out.Collections = append(out.Collections, text)
	}
	return text
}

func visitExpressions(n parse.Node, visit func(*parse.FuncNode)) {
	var children []parse.Node
	switch n := n.(type) {
	case *parse.ListNode:
		children = n.Nodes
	case *parse.FuncNode:
		visit(n)
		children = n.Args
	}
	for _, child := range children {
		visitExpressions(child, visit)
	}
}
