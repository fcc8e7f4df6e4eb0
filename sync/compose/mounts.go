package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// volumes converts the top-level volumes.
func (c *converter) volumes() {
	for _, key := range sortedKeys(c.project.Volumes) {
		in := c.project.Volumes[key]
		c.recordOrigin("volumes."+key, "volumes", key)
		var x extension.Volume
		c.Decode(in.Extensions, &x, "", "volumes", key)
		pos, _ := c.Locate("volumes", key)
		v := manifest.Volume{Name: in.Name, Key: key, External: bool(in.External), Options: in.DriverOpts, Labels: in.Labels}
		driver, _ := c.Locate("volumes", key, "driver")
		switch {
		case in.Driver == "" || in.Driver == "local":
			c.driverOptions(key, v.Options)
		case !slices.Contains(c.settings.File.VolumePlugins, in.Driver):
			c.Add(manifest.Notice, "volume-driver",
				driver, "", "volume driver %s is not enabled, so volume %s is local and pins its services to one "+
					"node; install its plugin and list it under volumePlugins: in gitops.yaml", in.Driver, key)
			v.Options = nil
			if c.users(key) > 0 {
				c.Lack(manifest.InputPlugin, in.Driver)
			}
		case swarmTemplate.MatchString(v.Name):
			c.Errorf("volume-template", driver, "volume %s of a plugin has a templated name; use a fixed name", key)
		default:
			in.Name = in.Driver + "." + in.Name
			v.Name, v.Driver, c.project.Volumes[key] = in.Name, in.Driver, in
		}
		templates := swarmTemplate.FindAllString(v.Name, -1)
		naming := func(field string) string {
			i := slices.IndexFunc(templates, func(of string) bool { return strings.Contains(of, field) })
			if i < 0 {
				return ""
			}
			return templates[i]
		}
		ofTask, ofNode := naming(".Task."), naming(".Node.")
		name, _ := c.Locate("volumes", key, "name")
		switch {
		case ofTask != "":
			if !v.Own() {
				c.Add(manifest.Error, "volume-template", name, "", "%s: a per-task volume must be a plain local "+
					"volume; remove external and driver_opts, or use one name for all tasks", ofTask)
			} else {
				c.Add(manifest.Notice, "volume-template", name, "",
					"%s: each task gets an anonymous volume that stays with its slot", ofTask)
			}
			c.perTask[key] = true
			continue
		case ofNode != "":
			in.Name = c.Out.ProjectName() + "_" + key
			for _, of := range templates {
				if !strings.Contains(of, ".Node.") { // each service has its own
					in.Name += "." + of
				}
			}
			v.Name, c.project.Volumes[key] = in.Name, in
			if v.External {
				c.Add(manifest.Error, "volume-template", name, "",
					"%s: an external volume must have the same name on all nodes; remove the template", ofNode)
			} else {
				c.Add(manifest.Notice, "volume-template", name, "",
					"%s: volume names do not vary by node; each node has its own data under the name %s",
					ofNode, v.Name)
			}
		}
		if v.Bind() {
			device := v.Options["device"]
			if _, ours := c.Tree.Rel(device); ours && !c.hosts[device] || !path.IsAbs(device) {
				c.Add(manifest.Error,
					"volume", pos, "",
					"volume %s binds a repository path; mount that path directly in the services", key)
			}
		}
		if v.Options["type"] == "tmpfs" && !v.IsPlugin() && c.users(key) > 1 {
			c.Add(manifest.Notice, "volume", pos, "",
				"volume %s is a separate tmpfs in each container; to share files, remove driver_opts", key)
		}
		if x.Storage == "shared" {
			c.shared[in.Name] = true
		}
		if swarmTemplate.MatchString(v.Name) {
			c.perService[key] = v
			continue
		}
		c.Out.Volumes = append(c.Out.Volumes, v)
	}
	slices.SortFunc(c.Out.Volumes, compareVolumes)
}

// users is how many services mount a volume.
func (c *converter) users(volume string) (n int) {
	for _, s := range c.project.Services {
		if slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Type == types.VolumeTypeVolume && v.Source == volume }) {
			n++
		}
	}
	return n
}

func compareVolumes(a, b manifest.Volume) int {
	return strings.Compare(a.Name+"\x00"+a.Key, b.Name+"\x00"+b.Key)
}

// ofService is the volume that a service has of those whose name is a template that names the service.
func (c *converter) ofService(in types.ServiceConfig, v manifest.Volume) (manifest.Volume, error) {
	var f manifest.TemplateFields
	var labels map[string]string
	if in.Deploy != nil {
		labels = in.Deploy.Labels
	}
	f.SetService(c.Out.Name, in.Name, labels)
	name, err := filled(v.Key, v.Name, f)
	if err != nil {
		return v, err
	}
	v.Name = name
	if !slices.ContainsFunc(c.Out.Volumes, func(o manifest.Volume) bool { return o.Name == v.Name && o.Key == v.Key }) {
		c.Out.Volumes = append(c.Out.Volumes, v)
		slices.SortFunc(c.Out.Volumes, compareVolumes)
	}
	return v, nil
}

// mounts converts volumes, tmpfs and configs of a service.
func (c *converter) mounts(in types.ServiceConfig, x *extension.Service) []manifest.Mount {
	var out []manifest.Mount
	seeds := map[string]bool{}
	for _, s := range x.Seed {
		seeds[path.Clean(s)] = true
	}
	for _, v := range in.Volumes {
		m, ok := c.mount(in, v, seeds, x.Storage == "shared")
		if !ok {
			continue
		}
		if x.Stateful.On && m.Kind == manifest.MountVolume && !m.Shared && c.own(m.Source) {
			m.Kind, m.Source = manifest.MountAnonymous, ""
		}
		c.recordOrigin(in.Name+".mounts["+m.Target+"]", "services", in.Name, "volumes", m.Target)
		out = append(out, m)
	}
	for _, s := range sortedKeys(seeds) {
		c.Refuse(in.Name, extension.Key+".seed",
			"no mount has the source %q; use a source from the service's volumes", s)
	}
	c.markInPlace(in.Name, x.UpdateInPlace, out)
	for _, t := range in.Tmpfs {
		if m, ok := c.tmpfs(in.Name, t); ok {
			c.recordOrigin(in.Name+".mounts["+m.Target+"]", "services", in.Name, "tmpfs", m.Target)
			out = append(out, m)
		}
	}
	for _, use := range in.Configs {
		if m, ok := c.config(in.Name, use); ok {
			c.recordOrigin(in.Name+".mounts["+m.Target+"]", "services", in.Name, "configs", use.Source)
			out = append(out, m)
		}
	}
	slices.SortStableFunc(out, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
	return out
}

// own says whether a volume is made for the stack: each task of a stateful service has one then.
func (c *converter) own(name string) bool {
	return slices.ContainsFunc(c.Out.Volumes, func(v manifest.Volume) bool { return v.Name == name && v.Own() })
}

func (c *converter) mount(
	in types.ServiceConfig, v types.ServiceVolumeConfig, seeds map[string]bool, shared bool,
) (manifest.Mount, bool) {
	var x extension.Mount
	c.Decode(v.Extensions, &x, in.Name, "services", in.Name, "volumes", v.Target)
	m := manifest.Mount{Target: path.Clean(v.Target), ReadOnly: v.ReadOnly, Shared: shared || x.Storage == "shared"}
	pos, _ := c.Locate("services", in.Name, "volumes", v.Target)
	fail := func(format string, args ...any) (manifest.Mount, bool) {
		c.Add(manifest.Error, "volume", pos, in.Name, format, args...)
		return m, false
	}
	switch v.Type {
	case types.VolumeTypeVolume:
		if x.Seed {
			return fail("x-gitops seed applies only to repository files, and %s is a volume; remove seed", m.Target)
		}
		if v.Volume != nil {
			m.NoCopy, m.Subpath = v.Volume.NoCopy, v.Volume.Subpath
		}
		if v.Source == "" {
			m.Kind = manifest.MountAnonymous
			return m, true
		}
		decl, ok := c.project.Volumes[v.Source]
		if !ok && manifest.Templated(v.Source) {
			return fail("a templated volume name must be declared, as in Swarm; "+
				"mount data:%s and add the top-level volumes: {data: {name: '%s'}}", m.Target, v.Source)
		}
		if !ok {
			return fail("undefined volume %q; declare it under the top-level volumes, or use ./%s for a path",
				v.Source, v.Source)
		}
		if c.perTask[v.Source] {
			m.Kind = manifest.MountAnonymous
			return m, true
		}
		m.Kind, m.Source = manifest.MountVolume, decl.Name
		m.Shared = m.Shared || c.shared[decl.Name]
		if named, ok := c.perService[v.Source]; ok {
			named, err := c.ofService(in, named)
			if err != nil {
				return fail("volume %s has an invalid name template: %s",
					v.Source, strings.TrimPrefix(err.Error(), "template: "))
			}
			m.Source = named.Name
		}
		return m, true
	case types.VolumeTypeTmpfs:
		m.Kind = manifest.MountTmpfs
		if v.Tmpfs != nil {
			m.Size, m.Mode = manifest.Bytes(v.Tmpfs.Size), v.Tmpfs.Mode
		}
		return m, true
	case types.VolumeTypeBind:
		return c.bind(in, v, m, x.Seed, seeds)
	}
	return fail("mount type %q is not supported; use volume, bind or tmpfs", v.Type)
}

// bind tells a host's path from one of the repository, and content from data.
func (c *converter) bind(in types.ServiceConfig, v types.ServiceVolumeConfig, m manifest.Mount, seed bool, seeds map[string]bool) (manifest.Mount, bool) {
	pos, _ := c.Locate("services", in.Name, "volumes", v.Target)
	source := path.Clean(v.Source)
	if home, ok := c.homes[source]; ok {
		if bound, isListed := c.onHost(m, home); isListed {
			return bound, true
		}
		c.Add(manifest.Notice, "path-home", pos, in.Name,
			"~ is not expanded, so the mount at %s is stored as %s under the data root; "+
				"use an absolute path for a host directory", m.Target, home)
		m.Kind, m.Source = manifest.MountData, home
		c.Out.Origins[in.Name+".mounts["+m.Target+"].home"] = pos // other stacks mean the same directory
		return m, true
	}
	if v.Bind != nil {
		if v.Bind.Recursive == "readonly" && !v.ReadOnly {
			c.Add(manifest.Error, "volume", pos, in.Name, "bind.recursive: readonly at %s needs read_only: true", m.Target)
		}
		m.Propagation, m.Recursive = v.Bind.Propagation, v.Bind.Recursive
	}
	name, ours := c.Tree.Rel(source)
	if !ours || c.hosts[source] {
		m.Kind, m.Source = manifest.MountBind, source
		m.MustExist = v.Bind == nil || !bool(v.Bind.CreateHostPath)
		if seed {
			c.Add(manifest.Error,
				"volume", pos, in.Name,
				"x-gitops seed applies only to repository files, and %s is a host path; remove seed", m.Target)
		}
		return m, true
	}
	c.relative[[2]string{in.Name, m.Target}] = name
	fromStack := c.fromStack(name)
	if seeds[fromStack] {
		delete(seeds, fromStack)
		seed = true
	}
	got, err := c.Tree.Content(name)
	for _, file := range c.storedFilesIn(name) {
		_, isStoredAsFile := c.Files[name]
		if err == nil || file == name && !isStoredAsFile { // a data directory may have its own copy
			c.Add(manifest.Warn, manifest.RuleEnvAbsent, pos, in.Name, "the mount at %s lacks the values stored for %s; "+
				"a program gets them only as variables, through env_file or environment", m.Target, file)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return c.data(in, m, fromStack, seed, pos)
	}
	if err != nil {
		c.Unreadable(name, err, pos)
		return m, false
	}
	for _, p := range got.Omitted {
		c.Add(manifest.Warn, p.Rule, pos, in.Name, "the mount at %s lacks %s: %s", m.Target, p.File, p.Message)
	}
	seed = seed || slices.ContainsFunc(c.plan.Entry.Seed, func(s string) bool { return path.Clean(s) == fromStack })
	if !c.Charge(diag.Weight{Bytes: len(got.Blobs)}, pos) {
		return m, false
	}
	maps.Copy(c.blobs, got.Blobs)
	out, ok := c.contentMount(m, name, got, seed), true
	if !seed {
		c.committed[[2]string{in.Name, m.Target}] = !v.ReadOnly
	}
	former := out
	former.Digest = got.FormerDigest
	switch {
	case got.OnlyPlaceholders && got.HasSubdirs: // data whose subdirectories the program expects
		out = c.contentMount(m, name, got, true)
	case got.OnlyPlaceholders:
		out, ok = c.data(in, m, fromStack, false, pos)
	}
	if out.Seed {
		if bound, isListed := c.onHost(m, out.Source); isListed {
			return bound, true
		}
	}
	if former != out {
		c.former = append(c.former, manifest.FormerMount{Container: in.Name, Mount: former})
	}
	return out, ok
}

// checkSeeds warns about the seeds in gitops.yaml that name no mount.
func (c *converter) checkSeeds() {
	seeded := map[string]bool{}
	for i := range c.Out.Services {
		for _, k := range c.Out.Services[i].StartOrder() {
			for _, m := range k.Mounts {
				seeded[m.Source] = seeded[m.Source] || m.Seed
			}
		}
	}
	for _, seed := range c.plan.Entry.Seed {
		if !seeded[kept(path.Clean(seed))] {
			c.Add(manifest.Warn, "settings", c.settings.Pos(), "",
				"seed %q has no effect, because no service mounts that committed path; correct or remove it", seed)
		}
	}
}

// contentMount completes the mount of a repository path. Only a seed is writable at first; see markWorkCopies.
func (c *converter) contentMount(m manifest.Mount, name string, got checkout.Content, seed bool) manifest.Mount {
	m.Kind, m.Source, m.Digest, m.Dir, m.Seed = manifest.MountContent, c.fromStack(name), got.Digest, got.IsDir, seed
	if seed {
		m.Source = kept(m.Source)
	}
	m.ReadOnly = m.ReadOnly || !seed
	if info, err := c.Tree.Stat(name); err == nil && !got.IsDir && info.Mode()&0o100 != 0 {
		m.Mode = 0o755
	}
	m.Propagation, m.Recursive = "", ""
	return m
}

// fromStack writes a path of the repository relative to the stack's directory, so that a moved stack mounts the same.
func (c *converter) fromStack(name string) string {
	rel, err := filepath.Rel(filepath.FromSlash(c.plan.Dir), filepath.FromSlash(name))
	if err != nil {
		return name // both are relative, so there always is a way
	}
	return filepath.ToSlash(rel)
}

// configEndings are of files that people mount to configure a program. As data they would start as an empty directory.
var configEndings = []string{".conf",
	".cfg", ".cnf", ".ini", ".json", ".yaml", ".yml", ".toml", ".xml", ".properties", ".env", ".sh", ".sql", ".js",
	".pem", ".crt", ".key", ".txt", ".html"}

// data keeps a path that is not in the commit like a volume.
func (c *converter) data(in types.ServiceConfig, m manifest.Mount, name string, seed bool, pos manifest.Pos) (manifest.Mount, bool) {
	if seed {
		c.Add(manifest.Error, "volume", pos, in.Name,
			"x-gitops seed: %s is not in the repository; commit it or remove seed", name)
		return m, false
	}
	if bound, isListed := c.onHost(m, kept(name)); isListed {
		return bound, true
	}
	isLikeFile := slices.Contains(configEndings, path.Ext(name)) || slices.Contains(configEndings, path.Ext(m.Target))
	inRepository := path.Join(c.plan.Dir, name)
	_, isStored := c.Files[inRepository]
	if _, absent := c.Tree.Stat(inRepository); isLikeFile && absent != nil && !c.dirs[inRepository] && !isStored {
		c.Lack(manifest.InputFile, kept(name))
		if !c.Tree.IsIgnoredByGit(inRepository) { // after an adoption, the node may have an ignored one
			c.Add(manifest.Notice, "data-like-file", pos, in.Name,
				"%s looks like a file but is not in the repository, so %s starts as an empty directory; commit the file",
				name, m.Target)
		}
	}
	m.Kind, m.Source = manifest.MountData, kept(name)
	if m.Source != name {
		c.Add(manifest.Notice, "data-outside", pos, in.Name,
			"%s is outside the stack's directory and is stored per stack; to share it, "+
				"use an external volume, or `gitopsctl adopt`, which keeps a shared path in place", name)
	}
	return m, true
}

// kept is where a stack keeps what a path relative to its directory names: always among its own data, also where the path leads out of the directory.
func kept(name string) string {
	if name == ".." {
		return "up"
	}
	if rest, out := strings.CutPrefix(name, "../"); out {
		return path.Join("up", kept(rest))
	}
	return name
}

// tmpfsOptions are passed to the runtime unchanged.
var tmpfsOptions = strings.Fields(`uid gid nr_inodes nr_blocks mpol huge noswap inode32 inode64 defaults rw
	exec noexec suid nosuid dev nodev sync async dirsync mand nomand
	atime noatime diratime nodiratime relatime norelatime strictatime nostrictatime
	private rprivate shared rshared slave rslave unbindable runbindable`)

// kernelSize matches the tmpfs sizes that only the kernel can resolve: a share of RAM, or no limit.
var kernelSize = regexp.MustCompile(`^([1-9]\d{0,3}%|0)$`)

// tmpfs reads the short form: /run:size=64m,mode=1777.
func (c *converter) tmpfs(service, spec string) (manifest.Mount, bool) {
	target, options, _ := strings.Cut(spec, ":")
	m := manifest.Mount{Kind: manifest.MountTmpfs, Target: path.Clean(target)}
	var rest []string
	for _, o := range strings.Split(options, ",") {
		key, value, _ := strings.Cut(o, "=")
		switch key {
		case "":
		case "size":
			size, err := bytesize.Parse(value)
			if kernelSize.MatchString(value) {
				rest, size = append(rest, o), 0
			} else if err != nil || size <= 0 {
				c.Refuse(service, "tmpfs", "%q: invalid size %q; use a value such as 64m or 50%%", spec, value)
				return m, false
			}
			m.Size = size
		case "mode":
			mode, err := strconv.ParseUint(value, 8, 32)
			if err != nil || mode > 0o7777 {
				c.Refuse(service, "tmpfs", "%q: mode %q is not an octal number such as 1777", spec, value)
				return m, false
			}
			m.Mode = uint32(mode)
		case "ro":
			m.ReadOnly = true
		default:
			if !slices.Contains(tmpfsOptions, key) {
				c.Refuse(service, "tmpfs", "%q: unknown option %q; see tmpfs(5) and mount(8)", spec, o)
				return m, false
			}
			rest = append(rest, o)
		}
	}
	m.Options = strings.Join(rest, ",")
	return m, true
}

// config mounts a config as a file of content.
func (c *converter) config(service string, use types.ServiceConfigObjConfig) (manifest.Mount, bool) {
	pos, _ := c.Locate("services", service, "configs", use.Source)
	target := cmp.Or(use.Target, "/"+use.Source)
	if !path.IsAbs(target) {
		target = "/" + target
	}
	c.numbers(service, "configs."+use.Source, "config "+use.Source, use.UID, use.GID)
	m := manifest.Mount{Kind: manifest.MountContent, Target: path.Clean(target), ReadOnly: true, UID: use.UID, GID: use.GID, Mode: 0o444}
	if use.Mode != nil {
		m.Mode = uint32(*use.Mode) & 0o7777
	}
	decl, ok := c.project.Configs[use.Source]
	if !ok {
		c.Add(manifest.Error, "config-unknown", pos, service,
			"undefined config %q; declare it under the top-level configs", use.Source)
		return m, false
	}
	at, _ := c.Locate("configs", use.Source)
	switch {
	case bool(decl.External): // see externalConfigs
		return m, false
	case decl.File != "":
		name, inside := c.Tree.Rel(decl.File)
		if !inside {
			c.Add(manifest.Error, "path-outside", at, service,
				"the file of config %s is outside the repository; commit it and use a relative path", use.Source)
			return m, false
		}
		got, err := c.Tree.Content(name)
		if err == nil && got.IsDir {
			err = fmt.Errorf("%s is a directory, not a file", name)
		}
		if errors.Is(err, fs.ErrNotExist) {
			c.Errorf("file-missing", at, "file %s is not in the repository; commit it or correct the path, or set external: true "+
				"and run `gitopsctl secret set config.%s < %[1]s`", name, use.Source)
			return m, false
		}
		if err != nil {
			c.Unreadable(name, err, at)
			return m, false
		}
		m.Source, m.Digest = c.fromStack(name), got.Digest
		maps.Copy(c.blobs, got.Blobs)
		return m, true
	}
	if decl.Environment != "" {
		if _, set := c.vars.Lookup(decl.Environment); !set {
			c.Add(manifest.Error, "variable-required",
				at, service,
				"config %s uses variable %s, which is not set; set it in .env, in gitops.yaml or with --var",
				use.Source, decl.Environment)
			return m, false
		}
	} else if decl.Content == "" && !c.IsWritten("configs", use.Source, "content") {
		c.Add(manifest.Error, "config", at, service,
			"config %s has no content; set file, content or environment", use.Source)
		return m, false
	}
	if !c.Charge(diag.Weight{Bytes: len(decl.Content)}, pos) {
		return m, false
	}
	data := []byte(decl.Content)
	m.Digest = checkout.Digest(data)
	c.blobs[m.Digest] = manifest.BlobRef{Data: data, Size: int64(len(data))}
	return m, true
}

// secrets converts the top-level secrets. Their values go where no log, diff or hash sees them.
func (c *converter) secrets() {
	for _, key := range sortedKeys(c.project.Secrets) {
		in := c.project.Secrets[key]
		pos, _ := c.Locate("secrets", key)
		c.recordOrigin("secrets."+key, "secrets", key)
		if in.External {
			c.Out.Secrets = append(c.Out.Secrets, manifest.Secret{Name: in.Name, Key: key, External: true})
			continue
		}
		s := manifest.Secret{Name: c.Out.Name + "/" + key, Key: key}
		if c.Needs != nil {
			source := stackvalues.SecretSource{Variable: in.Environment}
			if file, isInside := c.Tree.Rel(in.File); isInside && in.File != "" {
				source.File = file
			}
			c.Needs.Inputs.Secrets[key] = source
		}
		value, elsewhere := c.secretValue(key, in, pos)
		if elsewhere != "" {
			// People keep such files out of Git on purpose: the value then comes the way of external secrets.
			s.External = true
			if file, isInside := c.Tree.Rel(in.File); c.Needs != nil && isInside && c.Tree.Hidden[file] {
				c.Needs.SecretFiles[s.Name] = file
			}
			advice := "set it with: gitopsctl secret set " + s.Name
			if privateKeyFile.MatchString(in.File) {
				advice = "it gets mode 0444 unless a service sets `mode:`; " + advice
			}
			c.Add(manifest.Notice, "secret-elsewhere", pos, "", "secret %s has no value in this revision (%s); %s", key, elsewhere, advice)
		} else if value != nil {
			c.Out.SecretValues[s.Name] = value
		}
		c.Out.Secrets = append(c.Out.Secrets, s)
	}
	slices.SortFunc(c.Out.Secrets, func(a, b manifest.Secret) int { return strings.Compare(a.Name+"\x00"+a.Key, b.Name+"\x00"+b.Key) })
}

// secretValue reads the value of a secret. When the revision does not hold it, elsewhere says why; nil without that is an error told.
func (c *converter) secretValue(key string, in types.SecretConfig, pos manifest.Pos) (value []byte, elsewhere string) {
	switch {
	case in.Environment != "" && in.File != "":
		c.Errorf("secret", pos, "secret %s has both file: and environment:; keep one of them", key)
		return nil, ""
	case in.Environment != "":
		v, set := c.vars.Lookup(in.Environment)
		if !set {
			return nil, "variable " + in.Environment + " is not set"
		}
		value = []byte(v)
	case in.File != "":
		name, inside := c.Tree.Rel(in.File)
		if !inside {
			return nil, "its file is a host path"
		}
		data, err := c.Tree.Read(name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, "file " + name + " is not in the repository"
		}
		if err != nil {
			c.Unreadable(name, err, pos)
			return nil, ""
		}
		value = data
	default:
		c.Errorf("secret", pos, "secret %s has no value; set file, environment or external: true", key)
		return nil, ""
	}
	if len(value) > manifest.MaxSecret {
		c.Errorf("limit", pos, "secret %s has %d bytes, more than the limit of %s; split it or use a volume",
			key, len(value), manifest.Bytes(manifest.MaxSecret))
		return nil, ""
	}
	return slices.Concat([]byte{}, value), ""
}

func (c *converter) secretUses(in types.ServiceConfig) []manifest.SecretUse {
	var out []manifest.SecretUse
	for _, use := range in.Secrets {
		decl, ok := c.project.Secrets[use.Source]
		if !ok {
			pos, _ := c.Locate("services", in.Name, "secrets", use.Source)
			c.Add(manifest.Error, "secret-unknown", pos, in.Name,
				"undefined secret %q; declare it under the top-level secrets", use.Source)
			continue
		}
		u := manifest.SecretUse{Secret: c.Out.Name + "/" + use.Source, Target: use.Target, UID: use.UID, GID: use.GID}
		if decl.External {
			u.Secret = decl.Name
		}
		u.Target = cmp.Or(u.Target, use.Source)
		if !path.IsAbs(u.Target) {
			u.Target = "/run/secrets/" + u.Target
		}
		u.Target = path.Clean(u.Target)
		if use.Mode != nil {
			u.Mode = uint32(*use.Mode) & 0o7777
		}
		c.numbers(in.Name, "secrets."+use.Source, "secret "+use.Source, use.UID, use.GID)
		c.recordOrigin(in.Name+".secrets["+u.Target+"]", "services", in.Name, "secrets", use.Source)
		out = append(out, u)
	}
	slices.SortStableFunc(out, func(a, b manifest.SecretUse) int { return strings.Compare(a.Target, b.Target) })
	return out
}

// privateKeyFile matches the usual names of keys that their programs refuse if others can read them.
var privateKeyFile = regexp.MustCompile(`ssh|(^|/)id_[a-z0-9]+$|\.(key|pem)$`)
