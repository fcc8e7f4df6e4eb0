package extension

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts programs without an image, dynamic ports and gangs.

// Resources gives a converter what is outside the stack's own files.
type Resources interface {
	// MountArtifact downloads a file or an archive and returns its mounts, or nil after it has reported an error.
	MountArtifact(a Artifact, pos manifest.Pos) []manifest.Mount
	// Variable returns a variable of the stack.
	Variable(name string) (value string, ok bool)
	// HasKeys reports whether StoredKeys would find the name.
	HasKeys(name string) bool
	// StoredKeys returns the keys of a secret store's path or of a stored env file. It returns nil if they are not
	// known, which it reports.
	StoredKeys(name string, pos manifest.Pos) map[string]string
	// JSONKeys returns the sorted keys of a secret store's path whose values are not strings.
	JSONKeys(name string) []string
}

// Artifact is a download that a container mounts.
type Artifact struct {
	URL      string `yaml:"url" doc:"HTTPS URL of a file, or of a .tar, .tar.gz, .tgz or .zip archive. Required."`
	Checksum string `yaml:"checksum" doc:"sha256:HEX of the download. Required."`
	Target   string `yaml:"target" doc:"Absolute path of the file, or of the directory that gets the archive's entries. Required."`
	// InDirectory puts a single file into Target, under the name that it has in the URL.
	InDirectory bool   `yaml:"-"`
	FileName    string `yaml:"-"` // replaces that name
	// MayPin allows another kind of checksum or none. The artifact then keeps the content of its first download.
	MayPin    bool   `yaml:"-"`
	Archive   string `yaml:"-"` // replaces the extension of the URL; false means no archive
	Directory string `yaml:"-"` // the part of an archive or a repository to use
	IsGit     bool   `yaml:"-"`
	Ref       string `yaml:"-"`
}

// hostProgramPaths hold the host's programs and what they need. /bin and /lib are links into /usr.
var hostProgramPaths = []string{"/etc/alternatives", "/etc/ssl/certs", "/usr"}

// MountHostPrograms gives a container without an image the programs of its node.
func (c *Converter) MountHostPrograms(k *manifest.Container, pos manifest.Pos) {
	for _, dir := range hostProgramPaths {
		k.Mounts = append(k.Mounts, manifest.Mount{Kind: manifest.MountBind, Source: dir, Target: dir, ReadOnly: true, MustExist: true})
		c.Out.Origins[k.Name+".mounts["+dir+"]"] = pos
	}
}

// ApplyFiles converts the keys that give a container files: hostPrograms, artifacts and templates.
func (c *Converter) ApplyFiles(k *manifest.Container) {
	x := cmp.Or(c.services[k.Name], &Service{})
	at := func(parts ...string) manifest.Pos {
		pos, _ := c.Locate(append([]string{"services", k.Name, Key}, parts...)...)
		return pos
	}
	isProgram, before := k.Image == manifest.ScratchImage, len(k.Mounts)
	switch {
	case x.HostPrograms && !isProgram:
		c.Refuse(k.Name, Key+".hostPrograms", "would hide the image's programs; set image: scratch")
	case isProgram && k.Command == nil && k.Entrypoint == nil:
		c.Refuse(k.Name, "image", "scratch has no program; set command, and hostPrograms or artifacts under %s", Key)
	case x.HostPrograms:
		c.MountHostPrograms(k, at("hostPrograms"))
	}
	if isProgram {
		k.PullPolicy = manifest.PullNever
	}
	for i, a := range x.Artifacts {
		k.Mounts = append(k.Mounts, c.Resources.MountArtifact(a, at("artifacts", strconv.Itoa(i)))...)
	}
	if len(k.Mounts) > before {
		k.Mounts = slices.Clone(k.Mounts)
		slices.SortStableFunc(k.Mounts, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
	}
	for i, t := range x.Templates {
		pos := at("templates", strconv.Itoa(i))
		if (t.Source == "") == (t.Text == "") {
			c.Add(manifest.Error, RuleTemplate, pos, k.Name, "a template needs either source or text")
		} else if t.Source == "" {
			c.AddTemplate(k, t.convert(t.Text, i), pos)
		} else if data, err := c.Tree.Read(path.Join(c.Out.Dir, t.Source)); err != nil {
			c.Unreadable(path.Join(c.Out.Dir, t.Source), err, pos)
		} else {
			c.AddTemplate(k, t.convert(string(data), i), pos)
		}
	}
}

const maxDynamicPorts = 32

var portName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,30}$`)

func (c *Converter) applyDynamicPorts(s *manifest.Service, ports map[string]yamlfile.Scalar) {
	const key = Key + ".dynamicPorts"
	if len(ports) > maxDynamicPorts || len(ports) > 0 && s.NetworkMode == "none" {
		c.Refuse(s.Name, key, "needs a network, and at most %d ports", maxDynamicPorts)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		target, err := strconv.ParseUint(strings.Replace(string(ports[name]), "same", "0", 1), 10, 16)
		if err != nil || !portName.MatchString(name) || target != 0 && s.NetworkMode == "host" {
			c.Refuse(s.Name, key+"."+name, "use a name of lowercase letters, digits and _, and a container port or same; the host's network needs same")
		}
		s.DynamicPorts = append(s.DynamicPorts, manifest.DynamicPort{Name: name, Target: uint16(target)})
		setField(s.Main(), "PORT_"+strings.ToUpper(name), manifest.PortField(name))
	}
}

func setField(k *manifest.Container, name, value string) {
	if k.Env == nil {
		k.Env = map[string]string{}
	}
	k.Env[name], k.UsesFields = value, k.UsesFields || manifest.HasFields(value)
}

// completeGangs makes a change to one job of a gang run all of them again, at once.
func (c *Converter) completeGangs() {
	members := map[string][]any{}
	for i := range c.Out.Services {
		if s := &c.Out.Services[i]; s.JobLimit.Gang != "" {
			members[s.JobLimit.Gang] = append(members[s.JobLimit.Gang], manifest.Hash([]any{s.Replicas, s.Containers}))
		}
	}
	for i := range c.Out.Services {
		if s := &c.Out.Services[i]; s.JobLimit.Gang != "" {
			setField(s.Main(), "GITOPS_GANG_VERSION", manifest.Hash(members[s.JobLimit.Gang])[:12])
			s.Update.Parallelism = 0
		}
	}
}
