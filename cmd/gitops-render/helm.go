package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	commonutil "helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/loader/archive"
	chart "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	chartutil "helm.sh/helm/v4/pkg/chart/v2/util"
	"helm.sh/helm/v4/pkg/engine"
	"helm.sh/helm/v4/pkg/ignore"
)

// kubernetesVersion is the version that charts see, and the one that gitopsd's behavior is compared with.
const kubernetesVersion = "v1.34.0"

// supportedAPIs are announced beside Helm's defaults, which name no kinds.
var supportedAPIs = strings.Fields(`apps/v1/Deployment apps/v1/StatefulSet apps/v1/DaemonSet batch/v1/CronJob
	autoscaling/v2/HorizontalPodAutoscaler policy/v1/PodDisruptionBudget networking.k8s.io/v1/Ingress
	networking.k8s.io/v1/NetworkPolicy gateway.networking.k8s.io/v1 gateway.networking.k8s.io/v1/HTTPRoute`)

// maxPasses bounds the renderings of a chart whose output never settles, such as one that counts up with lookup.
const maxPasses = 5

// renderChart renders a release, after the requested changes of its generated values.
func renderChart(req *helmRequest) (response, error) {
	values := newStableValues(req)
	for _, from := range req.Inherit {
		values.inherit(from)
	}
	render := func() (map[string]string, error) {
		install := values.renderInstall(req)
		outputs, err := settle(req, values)
		if err == nil {
			values.addInstalled(outputs, install)
		}
		return outputs, err
	}
	outputs, err := render()
	if err != nil {
		return response{}, err
	}
	secrets := values.describe(req, outputs)
	used, err := values.edit(req, secrets)
	if err == nil && len(used) > 0 {
		outputs, err = render()
		secrets = values.describe(req, outputs)
	}
	if err != nil {
		return response{}, err
	}
	values.enforce(outputs, secrets)
	return response{
		Outputs: outputs, State: values.state, Generated: values.secrets(), Secrets: secrets, Used: used,
		Chart: values.chart.Name, ChartVersion: values.chart.Version,
	}, nil
}

// settle renders a release until another pass would change nothing. Lookups then find what they will find later, and
// no generated value of a Secret has changed.
func settle(req *helmRequest, values *stableValues) (map[string]string, error) {
	for range maxPasses {
		outputs, err := renderChecked(req, values)
		if errors.As(err, new(*sealedError)) { // its text has no value
			return nil, err
		}
		if err != nil {
			return nil, errors.New(values.mask(err.Error()))
		}
		if !values.rebind(outputs) && !values.remember(outputs) {
			values.addKept(outputs)
			return outputs, nil
		}
	}
	return nil, errors.New("the chart renders differently each time that it looks up its own objects; " +
		"supply those as existing Secrets")
}

// renderOnce renders a chart. reveal, unless it is nil, replaces the texts of its values.
func renderOnce(req *helmRequest, stable *stableValues, reveal func(string) any) (map[string]string, error) {
	c, err := loadChart(req.Files)
	if err != nil {
		return nil, err
	}
	stable.chart = c.Metadata
	values, err := stable.mergeValues(req)
	if err != nil {
		return nil, err
	}
	if reveal != nil {
		values, _ = mapTexts(values, reveal).(map[string]any)
	}
	if err := chartutil.ProcessDependencies(c, values); err != nil {
		return nil, err
	}
	capabilities := common.DefaultCapabilities.Copy()
	capabilities.APIVersions = slices.Concat(capabilities.APIVersions, supportedAPIs)
	version, err := common.ParseKubeVersion(kubernetesVersion)
	if err != nil {
		return nil, err
	}
	capabilities.KubeVersion = *version
	options := common.ReleaseOptions{Name: req.Release, Namespace: req.Namespace, Revision: 1}
	// Charts refuse to upgrade if their lookups find nothing.
	options.IsUpgrade = req.IsUpgrade && !stable.isFresh
	options.IsInstall = !options.IsUpgrade
	top, err := commonutil.ToRenderValues(c, values, options, capabilities)
	if err != nil {
		return nil, err
	}
	outputs, err := engine.Engine{CustomTemplateFuncs: stable.functions()}.RenderWithContext(context.Background(), c, top)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(outputs, func(name, text string) bool {
		return path.Base(name) == "NOTES.txt" || strings.TrimSpace(text) == ""
	})
	for _, crd := range c.CRDObjects() { // the caller refuses them, so their size is of no use
		outputs[crd.Filename] = fmt.Sprintf("{kind: CustomResourceDefinition, metadata: {name: %q}}", path.Base(crd.Name))
	}
	return outputs, nil
}

func loadChart(files map[string][]byte) (*chart.Chart, error) {
	rules, err := ignore.Parse(bytes.NewReader(files[ignore.HelmIgnore]))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", ignore.HelmIgnore, err)
	}
	rules.AddDefaults()
	var list []*archive.BufferedFile
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if !isIgnored(rules, name) {
			list = append(list, &archive.BufferedFile{Name: name, Data: bytes.TrimPrefix(files[name], []byte("\ufeff"))})
		}
	}
	c, err := loader.LoadFiles(list)
	if err != nil {
		return nil, err
	}
	if c.Metadata.Type == "library" {
		return nil, fmt.Errorf("%s is a library chart, which deploys nothing", c.Name())
	}
	dropRemoteSchemas(c)
	return c, nil
}

var remoteReference = regexp.MustCompile(`"\$ref"\s*:\s*"[^#]`)

// dropRemoteSchemas removes the values schemas that refer to others, since nothing can be downloaded here.
func dropRemoteSchemas(c *chart.Chart) {
	if remoteReference.Match(c.Schema) {
		c.Schema = nil
	}
	for _, dependency := range c.Dependencies() {
		dropRemoteSchemas(dependency)
	}
}

func isIgnored(rules *ignore.Rules, file string) bool {
	for name := file; name != "." && name != "/"; name = path.Dir(name) {
		if rules.Ignore(name, entryInfo{isDir: name != file}) {
			return true
		}
	}
	return false
}

// entryInfo has the only method that the rules call.
type entryInfo struct {
	fs.FileInfo
	isDir bool
}

func (e entryInfo) IsDir() bool { return e.isDir }
