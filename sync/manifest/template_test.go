package manifest

import (
	"strings"
	"testing"
)

func TestTemplatesThatEnd(t *testing.T) {
	for _, text := range []string{
		"{{.Service.Name}}-{{ .Task.Slot }}.{{- .Node.Hostname -}}",
		`{{index .Service.Labels "com.docker.stack.namespace"}}{{.Service.Labels.tier}}`,
		`{{if eq .Task.Slot "1"}}a{{else if and (eq .Task.Slot "}}") .Node.Platform.OS}}b{{else}}c{{end}}`,
		`{{.Task.Slot | eq "2"}} }} {`,
	} {
		if err := CheckTemplate(text); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
	for _, text := range []string{
		"{{range 9223372036854775807}}{{end}}{{.Task.Slot}}",
		"{{.Task.Slot}}{{-\nrange 9223372036854775807}}{{end}}",
		`{{if eq "}}" "{{"}}{{range 9223372036854775807}}{{end}}{{end}}`,
		`{{eq "\"}}" (printf "%1000000d" 1)}}`,
		"{{eq `\"` (printf `%1000000d\"` 1)}}",
		`{{/* }} */}}{{.Task.Slot}}`,
		`{{define "x"}}{{template "x"}}{{end}}`,
		`{{$x := .Task.Slot}}`,
		`{{.Service.Labels}}`,
		`{{.}}`,
		`{{.Task.Slot`,
		strings.Repeat("{{.Task.Slot}}", maxTemplateActions+1),
	} {
		if CheckTemplate(text) == nil {
			t.Errorf("%.100s is taken", text)
		}
	}
}
