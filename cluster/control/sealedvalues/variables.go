package sealedvalues

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Secrets that only servers can open, to render revisions.
const (
	variablesPrefix = ".variables/"
	SOPSPrefix      = ".sops/" // age keys by team.Scope.Key of the recipient, as JSON strings
)

// VariablesName returns the name of the secret that holds the [manifest.VariableSet] of a scope.
func VariablesName(scope manifest.VariableScope) string {
	file := scope.File
	if scope.Mounted { // an env file may have the same path
		file = "./" + file
	}
	return variablesOf(scope.Source, scope.Preview) + scope.Owner() + "/" + file
}

func variablesOf(source string, preview bool) string {
	if preview {
		source += "#"
	}
	return variablesPrefix + source + "/"
}

// valueSecrets returns the secrets that a source is rendered with. A preview, named SOURCE#NUMBER,
// runs unmerged code, so it gets only the preview variables and no key.
func valueSecrets(v *state.View, source string) (out []state.Secret) {
	parent, isPreview := state.ParentSource(source)
	for _, e := range v.Secrets.Below(variablesOf(parent, isPreview)) {
		out = append(out, e.Value)
	}
	if !isPreview {
		for key, e := range v.Secrets.Below(SOPSPrefix) {
			if _, scope := team.SplitKey(key[len(SOPSPrefix):]); scope.Contains(team.Scope{Source: source}) {
				out = append(out, e.Value)
			}
		}
	}
	return out
}

// ValuesVersion changes when the variables, keys or edits of generated values of a source do. It
// decrypts nothing, and is empty if there are none.
func ValuesVersion(v *state.View, source string) string {
	const nonceBytes = 25 // each encryption starts with a new nonce
	var version []byte
	for _, s := range valueSecrets(v, source) {
		version = append(version, s.Sealed[:min(len(s.Sealed), nonceBytes)]...)
	}
	for name := range v.Secrets.Below(editsPrefix + source + "/") {
		version = append(version, name...)
	}
	return string(version)
}

// Values unseals what a source is rendered with.
func (store *Store) Values(v *state.View, source string) (*manifest.Values, error) {
	out := &manifest.Values{Deployed: func() []manifest.DeployedStack { return deployedFor(store.View(), source) }}
	out.Remembered = func(stack string) ([]byte, error) { return store.remembered(source, stack) }
	out.Generated = func() (manifest.GeneratedValues, error) { return store.generatedValues(source) }
	out.Login = func(registry string) (user, password string) {
		user, password, _ = store.LoginFor(source, "", registry) // without it, the registry reports that one is needed
		return user, password
	}
	if src, _ := v.Sources.Get(source); src.Value.Accepted.Commit != "" { // otherwise the record is of a removed source
		files, _ := EncryptedFiles.Get(v, source)
		out.Encrypted = files.Value
	}
	for _, s := range valueSecrets(v, source) {
		var err error
		if strings.HasPrefix(s.Name, SOPSPrefix) {
			var key string
			err = store.Decode(s, &key)
			out.AgeKeys = append(out.AgeKeys, key)
		} else {
			var set manifest.VariableSet
			err = store.Decode(s, &set)
			out.Sets = append(out.Sets, set)
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Decode unseals a secret that holds JSON. Its errors do not quote the content.
func (store *Store) Decode(s state.Secret, into any) error {
	data, err := store.Open(s)
	if err != nil {
		return err
	}
	defer clear(data)
	if json.Unmarshal(data, into) != nil {
		return fmt.Errorf("secret %s has an unknown format; upgrade gitopsd on this node", s.Name)
	}
	return nil
}

// deployedFor returns the stacks that a source is rendered with. A preview keeps the names of its parent's stacks, but
// installs their charts itself.
func deployedFor(v *state.View, source string) []manifest.DeployedStack {
	parent, number, isPreview := strings.Cut(source, "#")
	out := DeployedStacks(v, parent)
	if !isPreview {
		return out
	}
	for i := range out {
		out[i].StableServices, out[i].StableReleases, out[i].Installs = nil, nil, nil
	}
	for _, own := range DeployedStacks(v, source) {
		name := strings.TrimSuffix(own.Name, "-pr-"+number)
		at := slices.IndexFunc(out, func(d manifest.DeployedStack) bool { return d.Name == name })
		if at < 0 {
			at, out = len(out), append(out, manifest.DeployedStack{Name: name})
		}
		out[at].StableServices, out[at].StableReleases, out[at].Installs = own.StableServices, own.StableReleases, own.Installs
	}
	return out
}

// DeployedStacks describes the stacks of a source that have an applied release.
func DeployedStacks(v *state.View, source string) (out []manifest.DeployedStack) {
	for name, e := range v.Stacks.All() {
		if st := &e.Value; st.Source == source && st.Applied != nil && !st.Removing {
			d := manifest.DeployedStack{Name: name, Dir: st.Dir, Ignores: ignoredSettings(v, st)}
			addRelease(v, &d, st.Applied.Release, true)
			d.DataPaths = dataPaths(v, st.Applied.Release)
			d.Ciphertext = compat.DeployedCiphertext(v, st)
			d.Built = fallbackBuilds(v, st.Applied.Release)
			if d.Workloads != nil && compat.PredatesReading(v, st) {
				d.Open = openEntrances(v, st.Applied.Release)
			}
			if d.Workloads != nil {
				addCharts(v, &d, st)
				applied, _ := v.Releases.Get(st.Applied.Release)
				d.AddClaims(&applied.Value.Stack)
			}
			for _, earlier := range st.History { // their data may still exist
				addRelease(v, &d, earlier.Release, false)
			}
			out = append(out, d)
		}
	}
	return out
}

// dataPaths returns the sorted sources of a release's data mounts.
func dataPaths(v *state.View, release string) (sources []string) {
	rel, _ := v.Releases.Get(release)
	for _, hash := range rel.Value.Services {
		containers := v.ServiceSpec(hash).Containers
		for i := range containers {
			for _, m := range containers[i].Mounts {
				if m.Kind == manifest.MountData {
					sources = append(sources, m.Source)
				}
			}
		}
	}
	slices.Sort(sources)
	return slices.Compact(sources)
}

// openEntrances lists the hosts and the published ports of a release.
func openEntrances(v *state.View, release string) (out []string) {
	stack, _ := v.Rendered(release)
	for i := range stack.Services {
		for _, r := range stack.Services[i].Routes {
			out = append(out, r.Host)
		}
		for _, p := range stack.Services[i].Ports {
			out = append(out, fmt.Sprintf("%d/%s", p.Published, p.Proto()))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// addCharts adds what tells the install of a Helm release from an upgrade.
func addCharts(v *state.View, d *manifest.DeployedStack, st *state.Stack) {
	applied, _ := v.Releases.Get(st.Applied.Release)
	for _, chart := range applied.Value.Stack.Charts {
		if chart.Install != "" {
			if d.Installs == nil {
				d.Installs = map[string]string{}
			}
			d.Installs[chart.Release] = chart.Install
		}
	}
	if st.Stable != nil {
		stable, _ := v.Releases.Get(st.Stable.Release)
		d.StableServices = stable.Value.Names()
		for _, chart := range stable.Value.Stack.Charts {
			d.StableReleases = append(d.StableReleases, chart.Release)
		}
	}
}

// addRelease adds the names that tie a release to its data.
func addRelease(v *state.View, d *manifest.DeployedStack, hash string, isApplied bool) {
	release := v.Releases.Ref(hash)
	if release == nil {
		return
	}
	if isApplied {
		d.IsEmpty = len(release.Value.Services) == 0
		d.Node = release.Value.Stack.Node
		d.Project = release.Value.Stack.Project
	}
	for _, vol := range release.Value.Stack.Volumes {
		if vol.External && !slices.Contains(d.ExternalVolumes, vol.Name) {
			d.ExternalVolumes = append(d.ExternalVolumes, vol.Name)
		}
	}
	for name, hash := range release.Value.Services {
		spec := v.Specs.Ref(hash)
		if _, isKnown := d.Workloads[name]; isKnown || spec == nil {
			continue
		}
		w, isWorkload := spec.Value.Service.Workload()
		if !isWorkload {
			return
		}
		if d.Workloads == nil {
			d.Workloads = map[string]manifest.DeployedWorkload{}
		}
		w.Main = cmp.Or(release.Value.Stack.MainContainers[name], name)
		if isApplied || len(w.Claims) > 0 {
			d.Workloads[name] = w
		}
	}
}

func ignoredSettings(v *state.View, st *state.Stack) (out []string) {
	if slices.ContainsFunc(st.Wanted.Problems, compat.IgnoresComposeFile) {
		out = append(out, "COMPOSE_FILE")
	}
	if st.AsRendered {
		return out
	}
	release, _ := v.Releases.Get(st.Applied.Release)
	for _, hash := range release.Value.Services {
		spec, _ := v.Specs.Get(hash)
		if slices.ContainsFunc(spec.Value.Service.Containers, func(c manifest.Container) bool {
			return c.Platform == ""
		}) {
			return append(out, "DOCKER_DEFAULT_PLATFORM")
		}
	}
	return out
}

// fallbackBuilds returns the sorted images that a release builds because they could not be pulled.
func fallbackBuilds(v *state.View, release string) (images []string) {
	rel, _ := v.Releases.Get(release)
	for _, hash := range rel.Value.Services {
		spec := v.Specs.Ref(hash)
		for i := 0; spec != nil && i < len(spec.Value.Service.Containers); i++ {
			for _, b := range spec.Value.Service.Containers[i].Builds {
				if b.IsFallback {
					images = append(images, b.Tag)
				}
			}
		}
	}
	slices.Sort(images)
	return slices.Compact(images)
}
