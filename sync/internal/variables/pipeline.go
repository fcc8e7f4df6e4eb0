package variables

import (
	"regexp"
	"strings"
)

// This file fills the placeholders that a pipeline would fill, in files that are not Compose files.

// PipelineReference matches a placeholder, and captures its name, operator and default.
var PipelineReference = regexp.MustCompile(`\$?\$\{([A-Za-z_]\w*)(?:(:?[-=])([^{}]*))?\}`)

// Fill replaces ${NAME}, ${NAME:-default} and ${NAME:=default}. $${NAME} is the text itself, and so is an unset
// variable, for which it calls unset.
func Fill(text string, vars map[string]string, unset func(name string)) string {
	return PipelineReference.ReplaceAllStringFunc(text, func(match string) string {
		m := PipelineReference.FindStringSubmatch(match)
		switch value, isSet := vars[m[1]]; {
		case strings.HasPrefix(match, "$$"):
			return match[1:]
		case isSet && (value != "" || !strings.HasPrefix(m[2], ":")):
			return value
		case m[2] != "":
			return m[3]
		}
		unset(m[1])
		return match
	})
}

// FillSet is like [Fill], but leaves the default of an unset variable to the script that may contain it.
func FillSet(text string, vars map[string]string, unset func(name string)) string {
	return PipelineReference.ReplaceAllStringFunc(text, func(match string) string {
		m := PipelineReference.FindStringSubmatch(match)
		if _, isSet := vars[m[1]]; !isSet && m[2] != "" && !strings.HasPrefix(match, "$$") {
			return match
		}
		return Fill(match, vars, unset)
	})
}
