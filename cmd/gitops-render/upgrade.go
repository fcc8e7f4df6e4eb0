package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	chart "helm.sh/helm/v4/pkg/chart/v2"
	"sigs.k8s.io/yaml"
)

// This file gives an upgrade what the install would have left in a Kubernetes cluster.

// asksForUpgrade reports whether a chart may render an upgrade differently.
func asksForUpgrade(c *chart.Chart) bool {
	for _, t := range c.Templates {
		if bytes.Contains(t.Data, []byte("IsUpgrade")) || bytes.Contains(t.Data, []byte("IsInstall")) {
			return true
		}
	}
	return slices.ContainsFunc(c.Dependencies(), asksForUpgrade)
}

// renderInstall returns the install that precedes an upgrade, or nil. Without a state, as in a client, it also supplies
// the objects that the chart looks up, since many charts refuse to upgrade without them.
func (s *stableValues) renderInstall(req *helmRequest) map[string]string {
	if !req.IsUpgrade {
		return nil
	}
	if c, err := loadChart(req.Files); err != nil || !asksForUpgrade(c) { // the upgrade reports the error
		return nil
	}
	install, values := *req, s
	install.IsUpgrade = false
	if req.State != nil {
		install.State = s.state
		values = newStableValues(&install) // a copy
	}
	outputs, _ := settle(&install, values) // a chart may refuse to install with the values of an upgrade
	if values != s {
		s.derived = append(s.derived, values.secrets()...)
	}
	return outputs
}

type objectHead struct {
	Kind     string
	Metadata struct {
		Name, Namespace string
		Annotations     map[string]string
	}
}

func (s *stableValues) eachObject(outputs map[string]string, f func(template, id, document string, head objectHead)) {
	for _, template := range slices.Sorted(maps.Keys(outputs)) {
		for _, document := range documentSeparator.Split(outputs[template], -1) {
			var o objectHead
			if yaml.Unmarshal([]byte(document), &o) == nil && o.Kind != "" { // the caller reports invalid YAML
				f(template, o.Kind+"/"+cmp.Or(o.Metadata.Namespace, s.namespace)+"/"+o.Metadata.Name, document, o)
			}
		}
	}
}

// addInstalled adds the objects that only the install renders and that Helm does not delete: hooks, and those with the
// resource policy keep. Secrets and ConfigMaps stay too, because those may use them.
func (s *stableValues) addInstalled(outputs, install map[string]string) {
	if install == nil {
		return
	}
	rendered := map[string]bool{}
	s.eachObject(outputs, func(_, id, _ string, _ objectHead) { rendered[id] = true })
	s.eachObject(install, func(template, id, document string, o objectHead) {
		hook, isData := o.Metadata.Annotations["helm.sh/hook"], o.Kind == "Secret" || o.Kind == "ConfigMap"
		isHook := strings.Contains(hook, "-install")
		if rendered[id] || !isHook && !isData && o.Metadata.Annotations["helm.sh/resource-policy"] != "keep" {
			return
		}
		if isHook { // whatever else it names, this upgrade does not run it
			var object map[string]any
			_ = yaml.Unmarshal([]byte(document), &object) // eachObject has parsed it
			o.Metadata.Annotations["helm.sh/hook"] = "post-install"
			if metadata, ok := object["metadata"].(map[string]any); ok {
				metadata["annotations"] = o.Metadata.Annotations
			}
			encoded, _ := json.Marshal(object) // it was converted from JSON
			document = string(encoded)
		}
		outputs[template] += "\n---\n" + document
	})
}
