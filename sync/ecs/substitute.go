package ecs

import (
	"encoding/json"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file does what a pipeline does before it registers a task definition.

// jsonPart matches a string, or the text between two strings.
var jsonPart = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[^"]+`)

// fillPlaceholders replaces each ${NAME} if the stack's entry asks for it. In a string, a value is text. Elsewhere it
// is JSON, such as a number. Every line keeps its number.
func fillPlaceholders(in *render.Input, file string, data []byte) []byte {
	wish, vars := in.Plan.Entry.Substitute, in.Variables(in.Values.Stored)
	if wish != nil && !*wish {
		return data
	}
	var out strings.Builder
	pos, reported := manifest.Pos{File: file}, map[string]bool{}
	report := func(severity manifest.Severity, rule, name, format string) {
		if !reported[name] {
			reported[name] = true
			in.Report.Add(severity, rule, pos, "", format, name, in.Report.Stack)
		}
	}
	fill := func(reference string, isInString bool) string {
		name := variables.PipelineReference.FindStringSubmatch(reference)[1]
		_, isSet := vars[name]
		if wish == nil {
			if isSet && !strings.HasPrefix(reference, "$$") {
				report(manifest.Warn, "variable-unused", name, "the text ${%s} is not replaced by the variable of stack %s; "+
					"in gitops.yaml, set substitute: true for the stack to replace it, or false to keep it")
			}
			return reference
		}
		own := map[string]string{}
		if value, isSet := vars[name]; isSet && in.Report.Charge(diag.Weight{Bytes: len(value)}, pos) {
			own[name] = encodeValue(value, isInString)
		}
		return variables.FillSet(reference, own, func(string) {
			if needs := in.Values.Needs; needs != nil {
				needs.Missing[name] = variables.Reference{Pos: pos}
			}
			report(in.Values.UnsetLevel, "variable-unset", name, "${%s} is not set and so stays as text; run "+
				"`gitopsctl var set --stack %s %[1]s`, or write $${%[1]s} for the text itself")
		})
	}
	for line := range strings.Lines(string(data)) {
		pos.Line++
		out.WriteString(jsonPart.ReplaceAllStringFunc(line, func(part string) string {
			return variables.PipelineReference.ReplaceAllStringFunc(part, func(reference string) string {
				return fill(reference, part[0] == '"')
			})
		}))
	}
	return []byte(out.String())
}

func encodeValue(value string, isInString bool) string {
	quoted, _ := json.Marshal(value) // any string has an encoding
	switch {
	case isInString:
		return string(quoted[1 : len(quoted)-1])
	case len(manifest.Placeholders(value)) > 0: // its field decides whether it may be sealed
		return string(quoted)
	}
	return strings.ReplaceAll(value, "\n", " ")
}
