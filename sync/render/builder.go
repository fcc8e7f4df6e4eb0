package render

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Builder assembles a stack for a format without x-gitops, whose keys come from services: in gitops.yaml.
type Builder struct {
	*Converter
	in     *Input
	drafts []*Draft //inplace:ok they are collected for one stack
}

// Draft is a service that a reader fills in.
type Draft struct {
	manifest.Service                //inplace:ok it is being built, and nothing else has it yet
	Keys             map[string]any // x-gitops, as the file implies it; gitops.yaml overrides it
	Expose           []string       // container ports, of which a route may take the only one
	pos              manifest.Pos
}

// NewBuilder starts a stack, and makes its stored variables available.
func (in *Input) NewBuilder() *Builder {
	in.Values.UseSets(slices.Concat(in.SourceVariables(), in.StackVariables(in.rendering.Found.Name)), in.Base)
	b := &Builder{in: in}
	b.Converter = in.NewStack(builderDocument{b}, nil)
	return b
}

// SharedNetwork returns the network of a stack that has no way to declare one.
func (in *Input) SharedNetwork() string {
	return cmp.Or(in.Plan.Entry.Network, settings.NormalizeName(cmp.Or(in.Source(), "source"))+".pods")
}

// AddService adds a service on the shared network, with one replica that always restarts.
func (b *Builder) AddService(name string, from *fields.Node) *Draft {
	if other := b.find(name); other != nil {
		from.Refuse("has the same name as the one at %s:%d; give each file its own stack, with files: in gitops.yaml",
			other.pos.File, other.pos.Line)
	}
	d := &Draft{Keys: map[string]any{}, pos: from.Pos()}
	d.Name, d.Replicas, d.Restart.Condition, d.Update.Parallelism = name, 1, manifest.RestartAny, 1
	d.Networks = []manifest.Attachment{{Network: b.in.SharedNetwork()}}
	b.drafts, b.Out.Origins[name] = append(b.drafts, d), d.pos
	return d
}

// Track records the field that a part of a service or container comes from, such as web.privileged.
func (b *Builder) Track(part string, from *fields.Node) *fields.Node {
	if from.Exists() {
		b.Out.Origins[part] = from.Pos()
	}
	return from
}

// Image returns the normalized form of an image reference.
func (b *Builder) Image(text string, from *fields.Node) string {
	named, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		from.Refuse("is %.200q, which is not an image reference: %v; correct it, or set image under services: in gitops.yaml",
			text, err)
		return ""
	}
	return reference.TagNameOnly(named).String()
}

// ImageOverride returns the image that gitops.yaml sets for a container, or "".
func (b *Builder) ImageOverride(container string) string { return b.in.Plan.Entry.ImageOf(container) }

// Capabilities returns capabilities as a container lists them.
func Capabilities(names []string) (out []string) {
	for _, name := range names {
		out = append(out, strings.TrimPrefix(strings.ToUpper(name), "CAP_"))
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// AddVolume declares a named volume, unless the stack has it.
func (b *Builder) AddVolume(v manifest.Volume, from *fields.Node) manifest.Mount {
	if !slices.ContainsFunc(b.Out.Volumes, func(o manifest.Volume) bool { return o.Name == v.Name }) {
		b.Out.Volumes, b.Out.Origins["volumes."+v.Key] = append(b.Out.Volumes, v), from.Pos()
	}
	return manifest.Mount{Kind: manifest.MountVolume, Source: v.Name}
}

// HasRoutes reports whether gitops.yaml gives a service a route.
func (b *Builder) HasRoutes(service string) bool {
	keys := b.in.Plan.Entry.Services[service]
	return keys["route"] != nil || keys["routes"] != nil
}

func (b *Builder) find(name string) *Draft {
	if i := slices.IndexFunc(b.drafts, func(d *Draft) bool { return d.Name == name }); i >= 0 {
		return b.drafts[i]
	}
	return nil
}

// Build applies gitops.yaml and returns the stack, or nil after an error.
func (b *Builder) Build() *manifest.Stack {
	overrides := b.in.Plan.Entry.Services
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		if b.find(name) == nil && b.Errors == 0 {
			b.Errorf("settings-value", b.in.Settings.Pos(), "services: the stack has no service %q; correct the name", name)
		}
	}
	if b.Errors > 0 || b.Stopped() {
		return nil
	}
	slices.SortFunc(b.drafts, func(x, y *Draft) int { return strings.Compare(x.Name, y.Name) })
	for _, d := range b.drafts {
		maps.Copy(d.Keys, overrides[d.Name])
		b.complete(d)
		b.Out.Services = append(b.Out.Services, d.Service)
	}
	b.Finish(nil, nil)
	b.in.Seal(b.Out, b.in.rendering.Blobs)
	b.CheckRouteSecrets()
	b.CheckScrapeLabels()
	b.in.resources.storePins(b.Out)
	return b.Out
}

// Seal completes the stack of a translated format: it sorts the volumes, and moves stored values into secrets.
func (in *Input) Seal(out *manifest.Stack, blobs map[string]manifest.BlobRef) {
	out.Volumes = slices.Clone(out.Volumes)
	slices.SortFunc(out.Volumes, func(x, y manifest.Volume) int { return strings.Compare(x.Name, y.Name) })
	sealer := stackvalues.Sealer{
		Resolver: in.Values, Out: out, Blobs: blobs, KeepEncrypted: true,
		SecretFile: func(string) (string, bool) { return "", false },
	}
	sealer.Seal()
}

// ApplyKeys applies x-gitops keys to a service of a translated format.
func ApplyKeys(c *Converter, s *manifest.Service, keys map[string]any) {
	delete(keys, settings.ImageKey) // the reader has applied it
	c.DecodeService(s.Name, map[string]any{extension.Key: keys})
	c.ApplyFiles(s.Main())
	c.ApplyJob(s)
	c.ApplyScheduling(s)
	c.ApplyTraffic(s)
}

func (b *Builder) complete(d *Draft) {
	if replicas, ok := d.Keys["replicas"].(int); ok && replicas >= 0 && !d.IsGlobal() {
		d.Replicas = replicas
		delete(d.Keys, "replicas")
	}
	if d.NetworkMode != "" {
		d.Networks, d.Ports = nil, nil
	} else {
		b.Out.Networks = []manifest.Network{{Name: b.in.SharedNetwork(), Key: "pods"}}
	}
	slices.SortFunc(d.Ports, manifest.ComparePorts)
	slices.Sort(d.ExtraHosts)
	d.Ports, d.ExtraHosts = slices.Compact(d.Ports), slices.Compact(d.ExtraHosts)
	for i := range d.Containers {
		k := &d.Containers[i]
		b.in.Settings.ApplyResourceDefaults(b.Out, k.Name, &k.Resources)
		slices.SortStableFunc(k.Mounts, func(x, y manifest.Mount) int { return strings.Compare(x.Target, y.Target) })
		slices.SortFunc(k.Ulimits, func(x, y manifest.Ulimit) int { return strings.Compare(x.Name, y.Name) })
		slices.SortFunc(k.DependsOn, func(x, y manifest.Dependency) int { return strings.Compare(x.Service, y.Service) })
		k.MapSealable(func(text string) string { k.UsesFields = k.UsesFields || manifest.HasFields(text); return text })
	}
	ApplyKeys(b.Converter, &d.Service, d.Keys)
	d.Update.StartFirst = d.Update.StartFirst && !d.Exclusive && b.CanOverlap(d)
	d.Rollback = d.Update
	d.Rollback.FailureAction = ""
}

// CanOverlap reports whether an old and a new task of a service can run side by side.
func (b *Builder) CanOverlap(d *Draft) bool {
	plain := d.Service
	plain.Canary, plain.BlueGreen = nil, nil
	return len(b.Out.Obstacles(&plain)) == 0
}

// builderDocument implements [extension.Document].
type builderDocument struct{ *Builder }

func (b builderDocument) Locate(path ...string) (manifest.Pos, bool) {
	if len(path) < 2 || b.find(path[1]) == nil {
		return b.in.Settings.Pos(), false
	}
	d := b.find(path[1])
	if len(path) < 4 || path[2] != extension.Key {
		return d.pos, len(path) == 2
	}
	if _, isSet := b.in.Plan.Entry.Services[d.Name][path[3]]; isSet {
		return b.in.Settings.Pos(), extension.HasPath(d.Keys, path[3:])
	}
	return d.pos, extension.HasPath(d.Keys, path[3:])
}

func (b builderDocument) LookupService(name string) (extension.ServiceInfo, bool) {
	if d := b.find(name); d != nil {
		return extension.ServiceInfo{HasRestartPolicy: true, Expose: d.Expose}, true
	}
	return extension.ServiceInfo{}, false
}

// LookupSecret makes a secret of the stack's variable of that name.
func (b builderDocument) LookupSecret(key string) (string, bool) {
	value, ok := b.Resources.Variable(key)
	secret := manifest.Secret{Name: b.Out.Name + "/" + key, Key: key}
	if ok && !slices.Contains(b.Out.Secrets, secret) {
		b.Out.Secrets, b.Out.SecretValues[secret.Name] = append(b.Out.Secrets, secret), []byte(value)
		slices.SortFunc(b.Out.Secrets, func(x, y manifest.Secret) int { return strings.Compare(x.Name, y.Name) })
	}
	return secret.Name, ok
}
