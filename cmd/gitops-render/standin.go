package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

// This file keeps the tokens of sealed values from deciding anything. A chart is rendered a second time with the real
// values, and the two results may differ only in those values.

// realValues holds the sealed values by token.
type realValues map[string]string

var tokenPattern = regexp.MustCompile(`gitopssealed[0-9a-f]{16}`)

// knownValues leaves out the values that a client lacks, or has only a stand-in for.
func knownValues(sealed map[string]string) realValues {
	out := maps.Clone(sealed)
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" || strings.Contains(value, "[[sealed.") })
	return out
}

func (s *stableValues) known() realValues { return knownValues(s.sealed) }

func (r realValues) reveal(text string) string {
	return tokenPattern.ReplaceAllStringFunc(text, func(token string) string {
		if value, ok := r[token]; ok {
			return value
		}
		return token
	})
}

// asText is the value that a chart gets in the second rendering.
func (r realValues) asText(text string) any { return r.reveal(text) }

// asYAML is like asText, but keeps the meaning of the values that a condition would take as false, and of true.
func (r realValues) asYAML(text string) any {
	var value any
	if yaml.Unmarshal([]byte(r[text]), &value) == nil && (value == true || value == false || r[text] == "0") ||
		r[text] == "null" {
		return value
	}
	return r.reveal(text)
}

// renderChecked renders a chart once, and fails if a sealed value would have changed the result.
func renderChecked(req *helmRequest, s *stableValues) (map[string]string, error) {
	outputs, err := renderOnce(req, s, nil)
	known := s.known()
	if err != nil || len(known) == 0 {
		return outputs, err
	}
	defer func(lookedUp map[string]bool) { s.lookedUp = lookedUp }(s.lookedUp)
	completed, problem := s.compare(req, outputs, known)
	if problem == nil {
		return completed, nil
	}
	causes := slices.Sorted(maps.Keys(known))
	for _, token := range causes {
		if _, own := s.compare(req, outputs, realValues{token: known[token]}); own != nil {
			causes, problem = []string{token}, own
			break
		}
	}
	return nil, &sealedError{causes, problem}
}

// sealedError says that a result depends on the values of tokens.
type sealedError struct {
	tokens []string
	error
}

var templatePosition = regexp.MustCompile(`[\w./-]+/templates/[\w./-]+:\d+`)

// compare renders with real values. It returns the outputs, completed with what the chart computes from them.
func (s *stableValues) compare(req *helmRequest, outputs map[string]string, r realValues) (map[string]string, error) {
	actual, err := renderOnce(req, s, r.asYAML)
	if err != nil {
		actual, err = renderOnce(req, s, r.asText)
	}
	if err != nil { // its text may quote a value
		return nil, errors.New(strings.TrimSpace("the chart rejects the value " + templatePosition.FindString(err.Error())))
	}
	out, names := maps.Clone(outputs), maps.Clone(outputs)
	maps.Copy(names, actual)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if r.reveal(outputs[name]) == actual[name] {
			continue
		}
		documents, others := documentSeparator.Split(outputs[name], -1), documentSeparator.Split(actual[name], -1)
		isSame := len(documents) == len(others)
		for i := 0; isSame && i < len(documents); i++ {
			documents[i], isSame = s.completeDocument(documents[i], others[i], r)
		}
		if !isSame {
			return nil, fmt.Errorf("the value changes what %s renders", name)
		}
		out[name] = strings.Join(documents, "\n---\n")
	}
	return out, nil
}

// completeDocument compares an object with its rendering from real values, and takes over the parts that stay sealed.
func (s *stableValues) completeDocument(text, actual string, r realValues) (completed string, isSame bool) {
	var object, other map[string]any
	exact := func(d *json.Decoder) *json.Decoder { d.UseNumber(); return d }
	switch {
	case r.reveal(text) == actual:
		return text, true
	case yaml.Unmarshal([]byte(text), &object, exact) != nil || yaml.Unmarshal([]byte(actual), &other, exact) != nil:
		return text, false
	}
	c := comparison{stableValues: s, real: r, kind: fmt.Sprint(object["kind"]), isSame: true}
	result := c.walk(object, other, "")
	if data, err := json.Marshal(result); err == nil && c.isChanged {
		text = string(data)
	}
	return text, c.isSame
}

type comparison struct {
	*stableValues
	real              realValues
	kind              string
	isSame, isChanged bool
}

// sealablePath matches the fields whose secret text never reaches a spec.
var sealablePath = regexp.MustCompile(`^\.(data|stringData)\.|\.env\.value$|\.(args|command)$|\.metadata\.annotations\.`)

func (c *comparison) walk(v, actual any, path string) any {
	switch v := v.(type) {
	case map[string]any:
		other, ok := actual.(map[string]any)
		c.isSame = c.isSame && (ok || actual == nil) && len(other) == len(v)
		for key := range v {
			value, has := other[c.real.reveal(key)]
			c.isSame = c.isSame && has
			v[key] = c.walk(v[key], value, path+"."+key)
		}
		return v
	case []any:
		other, ok := actual.([]any)
		c.isSame = c.isSame && ok && len(other) == len(v)
		for i := 0; c.isSame && i < len(v); i++ {
			v[i] = c.walk(v[i], other[i], path)
		}
		return v
	case string:
		return c.text(v, actual, path)
	}
	c.isSame = c.isSame && reflect.DeepEqual(v, actual)
	return v
}

func (c *comparison) text(text string, actual any, path string) string {
	other, isText := actual.(string)
	isComputed := tokenPattern.MatchString(text) || slices.Contains(c.derived, text) ||
		c.kind == "Secret" && strings.HasPrefix(path, ".data.")
	switch {
	case c.real.reveal(text) == fmt.Sprint(actual):
		return text
	case isText && isComputed && other != "" && sealablePath.MatchString(path):
		c.derived, c.isChanged = append(c.derived, other), true
		return other
	}
	c.isSame = false
	return text
}
