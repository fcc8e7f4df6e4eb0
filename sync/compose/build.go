package compose

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/dockerfile"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// buildKeys is what may stand below build. The converter reports those that do not apply, and only
// if the image is built.
const buildKeys = "context dockerfile dockerfile_inline target args args.* labels labels.* " +
	"additional_contexts additional_contexts.* secrets secrets.[].source secrets.[].target secrets.[].uid " +
	"secrets.[].gid secrets.[].mode network privileged entitlements pull no_cache no_cache_filter " +
	"extra_hosts extra_hosts.* shm_size ulimits ulimits.* ulimits.*.soft ulimits.*.hard " +
	"ssh ssh.* cache_from cache_to tags platforms isolation provenance sbom"

const (
	maxBuildTimeout = 6 * time.Hour
	maxBuildChain   = 16 // builds for one image
)

// isBuilt reports whether a service's image is built instead of pulled, and explains why it is not.
func (c *converter) isBuilt(p *part) bool {
	in, k := p.compose, p.service.Main()
	if in.Build != nil && gitContext.MatchString(in.Build.Context) {
		c.reportGitContext(in)
		return false
	}
	if in.Build == nil || in.Image == "" {
		return in.Build != nil
	}
	dir, inside := c.Tree.Rel(in.Build.Context)
	image := manifest.Buildable{Stack: c.Out.Name, Service: in.Name, Image: k.Image, Platform: k.Platform, PullPolicy: k.PullPolicy}
	why := "%s is built only if it cannot be pulled; set pull_policy: build to deploy each change of the context"
	switch {
	case !inside || c.Tree.IsAbsent(dir):
		why = "the build context is not in the repository, so %s is pulled; commit the context to build it"
	case in.PullPolicy == types.PullPolicyBuild:
		return true
	case k.PullPolicy == manifest.PullAlways:
		why = "build is ignored, because pull_policy has %s pulled; set pull_policy: build to build it"
	case c.input.IsUnpullable(image):
		return true
	}
	c.Report(manifest.Notice, "build", in.Name, "build", why, in.Image)
	return false
}

// gitContext matches a Git URL as a build context, with its directory.
var gitContext = regexp.MustCompile(`^(?:https?://|git://|ssh://|git@|github\.com/)[^#]*(?:#[^:]*(?::(.*))?)?$`)

// reportGitContext does not repeat the URL, which may contain a token.
func (c *converter) reportGitContext(in types.ServiceConfig) {
	dir := in.Name + "-src"
	fix := "run `git submodule add URL " + manifest.ShellWord(path.Join(c.plan.Dir, dir)) + "`, and write `context: ./" +
		path.Join(dir, gitContext.FindStringSubmatch(in.Build.Context)[1]) + "`"
	if in.Image == "" {
		c.Report(manifest.Error, "build-only", in.Name, "build", "a Git URL as the build context is not fetched; %s", fix)
		return
	}
	c.Report(manifest.Warn, "build", in.Name, "build", "a Git URL as the build context is not fetched, so %s must be in "+
		"a registry; to build it, %s", in.Image, fix)
}

// builds gives a build to each service that has one, and to each that runs another service's image. It returns
// the former by the image that they make.
func (c *converter) builds(parts map[string]*part) map[string]*manifest.Container {
	byImage := map[string]*manifest.Container{}
	for _, name := range sortedKeys(parts) {
		p, k := parts[name], parts[name].service.Main()
		c.refuseBuiltNames(name, "image", k.Image)
		if !c.isBuilt(p) {
			continue
		}
		c.recordOrigin(name+".builds", "services", name, "build")
		chain := buildChain{converter: c, platform: k.Platform, timeout: c.buildTimeout(p)}
		if !chain.add(p.compose, nil) {
			continue
		}
		last := &chain.builds[len(chain.builds)-1]
		last.Service, last.Tag = "", k.Image
		last.IsFallback = p.compose.Image != "" && p.compose.PullPolicy != types.PullPolicyBuild
		byImage[cmp.Or(k.Image, "docker.io/library/"+c.Out.ProjectName()+"-"+name+":latest")] = k
		k.Builds, k.PullPolicy = chain.builds, manifest.PullNever
		k.Image = path.Join(manifest.BuildRegistry, imagePath(c.Out.Name), imagePath(name)) +
			":" + manifest.Hash(k.BuildBlobs())[:12]
	}
	for _, p := range parts {
		k := p.service.Main()
		if from := byImage[k.Image]; from != nil && k.PullPolicy != manifest.PullAlways {
			k.Image, k.Builds, k.PullPolicy = from.Image, from.Builds, from.PullPolicy
		}
	}
	return byImage
}

// refuseBuiltNames keeps a stack from naming the images that were built for another one.
func (c *converter) refuseBuiltNames(service, key string, images ...string) {
	for _, image := range images {
		if strings.HasPrefix(image, manifest.BuildRegistry+"/") {
			c.Refuse(service, key, "%s is reserved for built images; use a build section or a service: context",
				manifest.BuildRegistry)
		}
	}
}

var nonAlphanumeric = regexp.MustCompile(`[^a-z0-9]+`)

// imagePath turns a name into a component of an image reference.
func imagePath(name string) string {
	return cmp.Or(strings.Trim(nonAlphanumeric.ReplaceAllString(strings.ToLower(name), "-"), "-"), "x")
}

func (c *converter) buildTimeout(p *part) manifest.Duration {
	text := p.extension.BuildTimeout
	limit, err := time.ParseDuration(text)
	if isValid := err == nil && limit > 0 && limit <= maxBuildTimeout; text != "" && !isValid {
		c.Refuse(p.compose.Name, extension.Key+".buildTimeout", "%q is not a duration of at most 6h, such as 45m", text)
	}
	return manifest.Duration(limit)
}

// buildChain collects the builds for one image, dependencies first.
type buildChain struct {
	*converter
	platform string
	timeout  manifest.Duration
	builds   []manifest.Build
}

// add appends the build of a service. parents are the services that wait for it.
func (c *buildChain) add(in types.ServiceConfig, parents []string) bool {
	if slices.ContainsFunc(c.builds, func(b manifest.Build) bool { return b.Service == in.Name }) {
		return true
	}
	if slices.Contains(parents, in.Name) || len(parents)+len(c.builds) >= maxBuildChain {
		c.Refuse(in.Name, "build.additional_contexts",
			"the service: contexts form a cycle or need more than %d builds; remove one", maxBuildChain)
		return false
	}
	b := c.buildOptions(in)
	b.Timeout, b.Contexts = c.timeout, map[string]manifest.BuildContext{}
	var absent []absentEnvFile
	for _, name := range sortedKeys(in.Build.AdditionalContexts) {
		b.Contexts[name] = c.additionalContext(in, name, parents, &absent)
		if b.Contexts[name] == (manifest.BuildContext{}) {
			return false
		}
	}
	dir, ok := c.contextDir(in.Name, "build.context", in.Build.Context)
	if !ok {
		return false
	}
	file := path.Join(dir, cmp.Or(in.Build.Dockerfile, "Dockerfile"))
	if _, err := c.Tree.Stat(file); errors.Is(err, fs.ErrNotExist) && path.Base(file) == "Dockerfile" {
		lower := path.Join(path.Dir(file), "dockerfile")
		if _, err := c.Tree.Stat(lower); err == nil {
			file = lower
		}
	}
	b.Context = c.hashContext(in.Name, "", dir, &absent, file+".dockerignore", path.Join(dir, ".dockerignore"))
	if b.Context == "" || !c.readDockerfile(in, file, &b, absent) {
		return false
	}
	c.builds = append(c.builds, b)
	return true
}

// absentEnvFile is a stored env file that a build context would have under Compose.
type absentEnvFile struct {
	file    string // in the repository
	context string // the name of an additional context, or empty
	name    string // in the context
}

func (c *buildChain) readDockerfile(in types.ServiceConfig, file string, b *manifest.Build, absent []absentEnvFile) bool {
	pos, _ := c.Locate("services", in.Name, "build")
	text := in.Build.DockerfileInline
	if text == "" {
		data, err := c.Tree.Read(file)
		if err != nil {
			c.Unreadable(file, err, pos)
			return false
		}
		text = string(data)
	}
	archs := []string{"amd64", "arm64"}
	if parts := strings.Split(c.platform, "/"); len(parts) > 1 {
		archs = []string{strings.Join(parts[1:], "/")}
	}
	parsed := dockerfile.Parse(text)
	images, bad := parsed.BaseImages(b, archs)
	if bad != nil {
		if in.Build.DockerfileInline == "" {
			pos = manifest.Pos{File: file, Line: bad.Line}
		}
		c.converter.Add(manifest.Error, "dockerfile", pos, in.Name, "build of %s: %v", in.Name, bad)
		return false
	}
	for _, f := range absent {
		if parsed.MayRead(f.context, f.name) {
			c.Lack(manifest.InputBuildEnv, f.file)
			c.converter.Add(manifest.Warn, manifest.RuleEnvAbsent, pos, in.Name, "the build context lacks the values stored "+
				"for %s; pass plain ones under build.args and others under build.secrets, or list the file in .dockerignore", f.file)
		}
	}
	c.refuseBuiltNames(in.Name, "build", images...)
	data := []byte(parsed.Text)
	b.BaseImages, b.Dockerfile = images, checkout.Digest(data)
	c.blobs[b.Dockerfile] = manifest.BlobRef{Data: data, Size: int64(len(data))}
	return true
}

// additionalContext returns the zero value after reporting an error.
func (c *buildChain) additionalContext(
	in types.ServiceConfig, context string, parents []string, absent *[]absentEnvFile,
) manifest.BuildContext {
	const key = "build.additional_contexts"
	value := in.Build.AdditionalContexts[context]
	if name, ok := strings.CutPrefix(value, types.ServicePrefix); ok {
		if other := c.project.AllServices()[name]; other.Build == nil {
			c.Refuse(in.Name, key, "%q is not a service with a build section; use docker-image:// for an image", name)
		} else if c.add(other, append(slices.Clip(parents), in.Name)) {
			return manifest.BuildContext{Service: name}
		}
	} else if image, ok := strings.CutPrefix(value, "docker-image://"); ok {
		named, err := reference.ParseNormalizedNamed(image)
		if err == nil {
			return manifest.BuildContext{Image: reference.TagNameOnly(named).String()}
		}
		c.Refuse(in.Name, key, "invalid image reference; use a value such as docker-image://alpine:3")
	} else if dir, ok := c.contextDir(in.Name, key, value); ok {
		return manifest.BuildContext{Digest: c.hashContext(in.Name, context, dir, absent, path.Join(dir, ".dockerignore"))}
	}
	return manifest.BuildContext{}
}

func (c *converter) contextDir(service, key, context string) (string, bool) {
	dir, inside := c.Tree.Rel(context)
	if !inside {
		c.Report(manifest.Error, RuleBuildOnly, service, key,
			"%s is not a directory of the repository; commit it or add it as a submodule, and use a relative path", key)
	}
	return dir, inside
}

// hashContext returns the digest of a context's listing, or "" after reporting an error. The first
// of the ignore files that exists applies. It adds the context's stored env files to absent.
func (c *converter) hashContext(service, context, dir string, absent *[]absentEnvFile, ignoreFiles ...string) string {
	pos, _ := c.Locate("services", service, "build")
	got, isIgnored, err := c.Tree.BuildContext(dir, ignoreFiles)
	if err != nil {
		c.Unreadable(dir, err, pos)
		return ""
	}
	for _, p := range got.Omitted {
		c.Add(manifest.Warn, p.Rule, pos, service, "the build context lacks %s: %s", p.File, p.Message)
	}
	for _, file := range slices.DeleteFunc(c.storedFilesIn(dir), isIgnored) {
		*absent = append(*absent, absentEnvFile{file, context, strings.TrimPrefix(file, dir+"/")})
	}
	if !c.Charge(diag.Weight{Bytes: len(got.Blobs)}, pos) {
		return ""
	}
	maps.Copy(c.blobs, got.Blobs)
	return got.Digest
}

// buildOptions converts the keys of a build that name no file.
func (c *converter) buildOptions(in types.ServiceConfig) manifest.Build {
	from := in.Build
	b := manifest.Build{
		Service: in.Name, Target: from.Target, Args: c.resolveMapping(from.Args), Labels: from.Labels,
		Secrets: c.buildSecrets(in), Pull: from.Pull, NoCache: from.NoCache, NoCacheStages: from.NoCacheFilter,
		ExtraHosts: sorted(from.ExtraHosts.AsList("=")), ShmSize: manifest.Bytes(from.ShmSize),
		Privileged: from.Privileged || slices.Contains(from.Entitlements, "security.insecure"),
	}
	in.Ulimits = from.Ulimits
	b.Ulimits = ulimits(in)
	switch {
	case from.Network == "host" || from.Network == "none":
		b.Network = from.Network
	case slices.Contains(from.Entitlements, "network.host"):
		b.Network = "host"
	case from.Network != "" && from.Network != "default":
		c.Refuse(in.Name, "build.network", "unknown value %q; use default, none or host", from.Network)
	}
	if len(from.SSH) > 0 {
		c.Refuse(in.Name, "build.ssh", "builds have no SSH agent; pass the key under build.secrets")
	}
	for _, key := range []string{"cache_from", "cache_to", "tags", "platforms", "isolation", "provenance", "sbom"} {
		if c.IsWritten("services", in.Name, "build", key) {
			c.Notice(in.Name, "build."+key,
				"build.%s is ignored: the image is built for one platform with a local cache, and is not pushed", key)
		}
	}
	return b
}

func (c *converter) buildSecrets(in types.ServiceConfig) map[string]string {
	out := map[string]string{}
	for _, use := range in.Build.Secrets {
		at := slices.IndexFunc(c.Out.Secrets, func(s manifest.Secret) bool { return s.Key == use.Source })
		id := cmp.Or(use.Target, use.Source)
		switch {
		case at < 0:
			c.Report(manifest.Error, "secret-unknown", in.Name, "build.secrets",
				"undefined secret %q; declare it under the top-level secrets", use.Source)
		case strings.ContainsAny(id, ",\"\r\n"):
			c.Refuse(in.Name, "build.secrets", "invalid target %q; remove commas and quotes", id)
		default:
			out[id] = c.Out.Secrets[at].Name
		}
	}
	return out
}

// resolveMapping takes the entries without a value from the stack's variables, or drops them.
func (c *converter) resolveMapping(in types.MappingWithEquals) map[string]string {
	out := map[string]string{}
	for name, value := range in {
		if value != nil {
			out[name] = *value
		} else if inherited, ok := c.vars.Lookup(name); ok {
			out[name] = inherited
		}
	}
	return out
}

// RuleBuildOnly is the rule of a service whose image can be neither pulled nor built.
const RuleBuildOnly = "build-only"
