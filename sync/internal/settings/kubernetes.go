package settings

import (
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/distribution/reference"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// Chart names a Helm chart outside the repository.
type Chart struct {
	URL     string          `yaml:"url" doc:"An OCI reference such as oci://registry.example.org/charts/shop, or the HTTPS URL of a chart repository."`
	Name    string          `yaml:"name" doc:"Name of the chart in an HTTPS repository."`
	Version yamlfile.Scalar `yaml:"version" doc:"Version or range. The chart that it first resolves to is kept until it changes. Required."`
	Digest  string          `yaml:"digest" doc:"sha256:HEX of the OCI manifest or the chart archive. Default: that of the first download."`
}

var (
	dnsLabel     = regexp.MustCompile(`^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)?$`)
	sha256Digest = regexp.MustCompile(`^(sha256:[0-9a-f]{64})?$`)
)

// validateKubernetes checks the keys of an entry that only some formats have.
func (e *Stack) validateKubernetes(defaultFormat string, fail func(format string, args ...any)) {
	for _, name := range slices.Sorted(maps.Keys(e.Services)) {
		if image, isSet := e.Services[name][ImageKey]; isSet && e.ImageOf(name) == "" {
			fail("services.%s.image is %.200v; use an image reference such as registry.example.org/app:1", name, image)
		}
	}
	isDefault := e.Format == "" || e.Format == defaultFormat
	switch {
	case e.Format != "helm" && (e.Chart != nil || e.Release != "" || len(e.Values)+len(e.ValuesFiles) > 0):
		fail("chart, release, values and valuesFiles need format: helm")
	case isDefault && (e.Namespace+e.Host+e.Network != "" || len(e.Services)+len(e.Skip) > 0):
		fail("namespace, host, network, services and skip do not apply to Compose files; set format, or use x-gitops")
	case isDefault && (e.Substitute != nil || len(e.AllowFrom) > 0):
		fail("substitute and allowFrom do not apply to Compose files; remove them, and set allowFrom in a route")
	case isDefault && e.DisableWait:
		fail("disableWait does not apply to Compose files; use depends_on")
	case !dnsLabel.MatchString(e.Namespace):
		fail("invalid namespace %q; use lowercase letters, digits and -", e.Namespace)
	case e.Chart == nil:
	case e.Name == "" || e.Chart.URL == "" || e.Chart.Version == "":
		fail("a stack with chart needs name, chart.url and chart.version")
	case !sha256Digest.MatchString(e.Chart.Digest):
		fail("chart.digest is %q; use sha256: and 64 hexadecimal digits", e.Chart.Digest)
	}
}

// IdleKeys returns the keys of an entry that have no effect on its format, which is not Compose.
func (e *Stack) IdleKeys() (keys []string) {
	isKubernetes := e.Format != "nomad" && e.Format != "ecs"
	for _, k := range []struct {
		name   string
		isIdle bool
	}{
		{"profiles", len(e.Profiles) > 0}, {"seed", len(e.Seed) > 0}, {"envFiles", len(e.EnvFiles) > 0},
		{"keepEncrypted", e.KeepEncrypted}, {"dataRoot", e.DataRoot != "" && isKubernetes},
		{"namespace", e.Namespace != "" && !isKubernetes}, {"host", e.Host != "" && !isKubernetes},
		{"skip", len(e.Skip) > 0 && !isKubernetes}, {"allowFrom", len(e.AllowFrom) > 0 && !isKubernetes},
		{"disableWait", e.DisableWait && !isKubernetes},
		{"substitute", e.Substitute != nil && e.Format == "nomad"},
	} {
		if k.isIdle {
			keys = append(keys, k.name)
		}
	}
	return keys
}

// ImageKey is the key under services: that replaces the image of a service's main container.
const ImageKey = "image"

// ImageOf returns the normalized image that the entry sets for a service, or "".
func (e *Stack) ImageOf(service string) string {
	text, _ := e.Services[service][ImageKey].(string)
	named, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		return ""
	}
	return reference.TagNameOnly(named).String()
}

// readHelmValues reads the values of each entry as Helm reads a values file: a date stays text, and the booleans are
// those of YAML 1.1, such as no and off.
func (s *File) readHelmValues() {
	for i, entry := range yamlfile.Items(yamlfile.Child(s.root, "stacks")) {
		if values := yamlfile.Child(entry, "values"); values != nil && i < len(s.Stacks) {
			tagOlderBooleans(values)
			s.Stacks[i].Values, _ = yamlfile.ToValue(values, func(n *yaml.Node) string { return n.Value }).(map[string]any)
		}
	}
}

func tagOlderBooleans(n *yaml.Node) {
	n = yamlfile.Deref(n)
	var value bool
	if isPlain := n.Kind == yaml.ScalarNode && n.Style == 0; isPlain && n.ShortTag() == "!!str" && n.Decode(&value) == nil {
		n.Tag = "!!bool"
		n.Value = strconv.FormatBool(value)
	}
	for _, child := range n.Content {
		tagOlderBooleans(child)
	}
}
