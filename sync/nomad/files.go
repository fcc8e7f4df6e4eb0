package nomad

import (
	"cmp"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts a task's directories, templates, artifacts and mounts. The task's directory is the container's root.

const (
	allocDir   = manifest.NomadAllocDir
	localDir   = "/local"
	secretsDir = "/secrets"
)

// directory returns the mount of a directory of the task. Only the one that all tasks of a group share is /alloc.
func (t *task) directory(dir string) manifest.Mount {
	top, below, _ := strings.Cut(strings.TrimPrefix(dir, "/"), "/")
	m := manifest.Mount{Kind: manifest.MountScratch, Source: t.at.Label() + "-" + top, Subpath: below, NoCopy: true, Mode: 0o777}
	switch "/" + top {
	case secretsDir:
		m.Size = 1 << 20
	case allocDir:
		m.Source = top
		fallthrough
	case localDir:
		if t.isSticky {
			m.Kind, m.Source = manifest.MountAnonymous, t.Name+"/"+notInName.ReplaceAllString(m.Source, "-")
		}
	}
	return m
}

func (t *task) mount(m manifest.Mount, target string, from *fields.Node) {
	m.Target = path.Join("/", target)
	t.k.Mounts = append(t.k.Mounts, m)
	t.stack.Track(t.k.Name+".mounts["+m.Target+"]", from)
}

// inTask returns the absolute form of a path in the task's directory.
func (t *task) inTask(n *fields.Node, fallback string) string {
	name := path.Clean(strings.TrimPrefix(strings.TrimPrefix(cmp.Or(t.constant(n), fallback), "/"), "../alloc/"))
	if strings.HasPrefix(n.Text, "../alloc/") {
		name = "alloc/" + name
	}
	if !fs.ValidPath(name) || name == "." {
		n.Refuse("must be a path inside the task's directory, such as local/app.conf")
	}
	return "/" + name
}

func (t *task) fileTargets() (out []string) {
	for _, m := range t.k.Mounts {
		if m.Kind == manifest.MountContent {
			out = append(out, m.Target)
		}
	}
	for _, file := range t.k.Templates {
		out = append(out, file.Target)
	}
	return out
}

func (t *task) readFiles() {
	for _, dir := range []string{allocDir, localDir, secretsDir} {
		t.mount(t.directory(dir), dir, t.at)
	}
	for _, n := range t.at.All("volume_mount") {
		m, ok := t.volumes[n.Get("volume").Str()]
		m.ReadOnly = n.Get("read_only").Bool(false) || m.ReadOnly
		if !ok {
			n.Get("volume").Refuse("names no volume of the group")
		}
		t.mount(m, t.constant(n.Get("destination")), n)
	}
	for _, n := range t.at.All("artifact") {
		t.readArtifact(n)
	}
	for _, n := range t.at.All("template") {
		t.readTemplate(n)
	}
}

var splitCall = regexp.MustCompile(`\bsplit\s+["` + "`" + `$(.]`)

func (t *task) readTemplate(n *fields.Node) {
	file := manifest.FileTemplate{
		Target: t.inTask(n.Get("destination"), ""), Text: n.Get("data").Sealable(), Env: n.Get("env").Bool(false),
		Delimiters: [2]string{n.Get("left_delimiter").Str(), n.Get("right_delimiter").Str()},
		UID:        n.Get("uid").Str(), GID: n.Get("gid").Str(),
	}
	mode, err := strconv.ParseUint(cmp.Or(n.Get("perms").Str(), "644"), 8, 9)
	file.Mode = uint32(mode)
	if err != nil {
		n.Get("perms").Refuse("must be an octal mode such as 644")
	}
	signal := n.Get("change_signal")
	switch n.Get("change_mode").OneOf("restart", "noop", "signal") {
	case "noop":
		file.OnChange = manifest.ChangeNothing
	case "signal":
		if file.OnChange = strings.ToUpper(signal.Str()); file.OnChange == "" {
			signal.Refuse("is missing")
		}
	}
	if source := n.Get("source"); source.Exists() {
		data, ok := t.stack.ReadArtifact(&t.k, t.inTask(source, ""))
		file.Text = string(data)
		if !ok || n.Get("data").Exists() {
			source.Refuse("must name a file of one of the task's artifacts, without data; or commit the template, and write " +
				"data = file(\"NAME\")")
			return
		}
	}
	t.k.Mounts = slices.DeleteFunc(t.k.Mounts, func(m manifest.Mount) bool { // the output replaces an artifact's file
		return m.Kind == manifest.MountContent && !m.Dir && m.Target == file.Target
	})
	file.Nomad = file.Env || splitCall.MatchString(file.Text)
	t.addTemplateVariables(file.Text, n)
	t.stack.AddTemplate(&t.k, file, n.Pos())
}

func (t *task) readDockerMounts(config *fields.Node) {
	for _, n := range config.All("volumes") {
		parts := append(strings.Split(t.constant(n), ":"), "")
		if len(parts) < 3 || len(parts) > 4 || !slices.Contains([]string{"", "ro", "rw", "z", "Z"}, parts[2]) {
			n.Refuse("has %.200q; use SOURCE:TARGET or SOURCE:TARGET:ro", n.Text)
			continue
		}
		t.bind(parts[0], parts[1], parts[2] == "ro", n)
	}
	for _, n := range append(config.All("mount"), config.All("mounts")...) {
		source, target, isReadOnly := t.constant(n.Get("source")), t.constant(n.Get("target")), n.Get("readonly").Bool(false)
		n.Get("bind_options").Get("propagation").OneOf("rprivate")
		size := n.Get("tmpfs_options").Get("size").Number(0, 1<<31-1)
		switch n.Get("type").OneOf("volume", "bind", "tmpfs") {
		case "bind":
			t.bind(source, target, isReadOnly, n)
		case "tmpfs":
			t.mount(manifest.Mount{Kind: manifest.MountTmpfs, Size: manifest.Bytes(size), ReadOnly: isReadOnly}, target, n)
		default:
			m := t.stack.AddVolume(manifest.Volume{Key: source, Name: source}, n)
			m.ReadOnly = isReadOnly
			t.mount(m, target, n)
		}
	}
}

// bind mounts a path of the host, or a relative one of the task's directory with its templates and artifacts.
func (t *task) bind(source, target string, isReadOnly bool, from *fields.Node) {
	target = path.Join("/", target)
	if path.IsAbs(source) {
		t.mount(manifest.Mount{Kind: manifest.MountBind, Source: path.Clean(source), ReadOnly: isReadOnly}, target, from)
		return
	}
	if source = path.Clean(strings.Replace(source, "../alloc", "alloc", 1)); !fs.ValidPath(source) || source == "." {
		from.Refuse("has the source %.200q; use an absolute path, or one inside the task's directory", source)
		return
	}
	if source = "/" + source; source == target {
		return
	}
	moved := func(name string) (string, bool) {
		rest, isBelow := strings.CutPrefix(name+"/", source+"/")
		return path.Join(target, rest), isBelow
	}
	if !slices.Contains(t.fileTargets(), source) {
		t.mount(t.directory(source), target, from)
	}
	for _, m := range slices.Clone(t.k.Mounts) {
		if to, isBelow := moved(m.Target); m.Kind == manifest.MountContent && isBelow {
			t.mount(m, to, from)
		} else if m.Kind == manifest.MountContent && strings.HasPrefix(source, m.Target+"/") {
			from.Refuse("mounts a part of an artifact's directory; mount %s as a whole", m.Target[1:])
		}
	}
	for _, file := range slices.Clone(t.k.Templates) {
		if to, isBelow := moved(file.Target); isBelow {
			file.Target, file.Env = to, false
			t.k.Templates = append(t.k.Templates, file)
		}
	}
}
