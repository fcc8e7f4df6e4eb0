package filetemplate

import (
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/hashicorp/go-envparse"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds the rules of templates with [manifest.FileTemplate.Nomad].

// maxEnvLine is the limit of Nomad's parser.
const maxEnvLine = 64 << 10

// ReadEnv adds the variables in the output of a template to env. Its errors quote no part of the output.
func ReadEnv(t manifest.FileTemplate, output string, env map[string]string) error {
	if !t.Nomad {
		return ParseEnv(output, env)
	}
	for line := range strings.Lines(output) {
		if len(line) >= maxEnvLine {
			return errors.New("a line of its output has 64KiB or more; write that value to a file")
		}
	}
	parsed, err := envparse.Parse(strings.NewReader(output))
	if failure, ok := errors.AsType[*envparse.ParseError](err); ok {
		return fmt.Errorf("line %d of its output is not NAME=VALUE with balanced quotes; "+
			"use letters, digits and _ in the name, and pass the value through toJSON", failure.Line)
	}
	maps.Copy(env, parsed)
	return err
}

// split follows consul-template for Nomad, which trims the text and finds no item in an empty one.
func (r *run) split(by, text string) []string {
	if r.measure(16, text); r.Nomad {
		if text = strings.TrimSpace(text); text == "" {
			return []string{}
		}
	}
	return strings.Split(text, by)
}
