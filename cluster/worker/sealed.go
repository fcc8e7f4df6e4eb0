package worker

import (
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var variableUse = regexp.MustCompile(`\{\$\w+\}`)

// ExpandVariables replaces each {$NAME} in a host name with that variable of a service, whatever its case. The result may
// have secret values, and must not be stored or shown.
func (w *Worker) ExpandVariables(spec *manifest.Service, host string) string {
	values, err := w.host.SealedValues(&converge.Assignment{Spec: *spec})
	return variableUse.ReplaceAllStringFunc(host, func(use string) string {
		for i := range spec.Containers {
			for name, value := range spec.Containers[i].Env {
				if err == nil && strings.EqualFold(use, "{$"+name+"}") {
					return strings.ToLower(values.Reveal(value))
				}
			}
		}
		return use
	})
}
