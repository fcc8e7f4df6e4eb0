package compose

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkServices checks the limits and the ports of all services, because compose-go expands unused ones too.
func (s *scanner) checkServices(u *unit) {
	list := u.services()
	if len(list) > s.Tree.Limits.Services {
		s.Stop(u.pos(list[s.Tree.Limits.Services][0]),
			"the file has %d services, more than the limit of %d; split the stack", len(list), s.Tree.Limits.Services)
		return
	}
	for _, kv := range list {
		name, svc := kv[0].Value, kv[1]
		s.checkServiceSize(u, kv[0], svc)
		for _, p := range u.completeItems(yamlfile.Child(svc, "ports")) {
			if p.Kind != yaml.ScalarNode {
				continue
			}
			ports, err := types.ParsePortConfig(u.text(p))
			if err != nil {
				s.Add(manifest.Error, "port", u.pos(p), name,
					"invalid port %q: %s", diag.Shorten(u.text(p)), portProblem(u.text(p)))
			}
			u.ports[name] += len(ports)
			if !s.countPorts(u.pos(p), name, len(ports)) {
				return
			}
		}
	}
}

// checkService checks the short forms in a service, and the paths of its mounts and env files.
func (s *scanner) checkService(u *unit, name string, svc *yaml.Node) {
	for _, h := range u.completeItems(yamlfile.Child(svc, "extra_hosts")) {
		if h.Kind == yaml.ScalarNode && !strings.ContainsAny(u.text(h), ":=") {
			s.Add(manifest.Error, "extra-hosts", u.pos(h), name,
				"extra_hosts: %q has no address; use NAME=ADDRESS", diag.Shorten(u.text(h)))
		}
	}
	for _, v := range u.completeItems(yamlfile.Child(svc, "volumes")) {
		s.checkVolume(u, name, v)
	}
	for _, e := range yamlfile.Items(yamlfile.Child(svc, "env_file")) {
		file := e
		if e.Kind == yaml.MappingNode {
			file = yamlfile.Child(e, "path")
		}
		if file != nil && path.IsAbs(u.text(file)) && !manifest.IsWithin(path.Clean(u.text(file)), s.Tree.Root) {
			continue // never read; the cluster can store its variables
		}
		s.confine(u, name, "env_file", file)
	}
	for _, e := range yamlfile.Items(yamlfile.Child(svc, "label_file")) {
		s.confine(u, name, "label_file", e)
	}
}

// countPorts adds to the stack's published ports, because compose-go expands each range in each service. It returns
// false if there are too many, which it reports once.
func (s *scanner) countPorts(pos manifest.Pos, service string, ports int) bool {
	if s.ports <= s.Tree.Limits.Ports {
		if s.ports += ports; s.ports > s.Tree.Limits.Ports {
			s.Add(manifest.Error, "limit", pos, service,
				"the stack publishes more than %d ports; publish fewer, or use network_mode: host", s.Tree.Limits.Ports)
		}
	}
	return s.ports <= s.Tree.Limits.Ports
}

var portRanges = regexp.MustCompile(`(?:^|:)(\d{1,5})(?:-(\d{1,5}))?:(\d{1,5})(?:-(\d{1,5}))?(?:/\w+)?$`)

// portProblem explains why the short form of a port is invalid.
func portProblem(text string) string {
	if m := portRanges.FindStringSubmatch(text); m != nil {
		var n [4]int
		for i := range n {
			n[i], _ = strconv.Atoi(cmp.Or(m[i+1], m[i])) // a single port is its own end
		}
		switch host, container := n[1]-n[0]+1, n[3]-n[2]+1; {
		case slices.Max(n[:]) > 65535:
			return "use port numbers from 1 to 65535"
		case host < 1 || container < 1:
			return "a range ends before it starts; put the lower port first"
		case host != container && container > 1:
			return fmt.Sprintf("the ranges differ in length (%d on the host, %d in the container); make them equal",
				host, container)
		}
	}
	return `use HOST:CONTAINER in quotes, such as "8080:80"`
}

var mountOptions = []string{"ro", "rw", "nocopy", "z", "Z", "cached", "delegated", "consistent",
	"rprivate", "private", "rshared", "shared", "rslave", "slave"}

func (s *scanner) checkVolume(u *unit, service string, v *yaml.Node) {
	var kind, source string
	switch v.Kind {
	case yaml.ScalarNode:
		text := u.text(v)
		parsed, err := format.ParseVolume(text)
		if err != nil {
			s.Add(manifest.Error, "volume", u.pos(v), service,
				"invalid volume %q (check for empty variables); use SOURCE:TARGET or SOURCE:TARGET:ro",
				diag.Shorten(text))
			return
		}
		if parts := strings.Split(text, ":"); len(parts) > 2 {
			for _, o := range strings.Split(parts[len(parts)-1], ",") {
				if !slices.Contains(mountOptions, o) {
					s.Add(manifest.Error, "volume", u.pos(v),
						service, "volume %q: unknown option %q; %s", diag.Shorten(text), o, diag.Suggest(o, mountOptions))
				}
			}
		}
		if len(text) > 2 && text[1] == ':' && parsed.Target == text { // as in Docker Compose
			s.Add(manifest.Error, "volume", u.pos(v), service,
				"volume %q is parsed as a Windows drive; use a volume name longer than one letter", diag.Shorten(text))
			return
		}
		kind, source = parsed.Type, parsed.Source
	case yaml.MappingNode:
		if k := yamlfile.Child(v, "type"); k != nil {
			kind = u.text(k)
		}
		if src := yamlfile.Child(v, "source"); src != nil {
			source = u.text(src)
		}
	}
	switch {
	case kind != types.VolumeTypeBind:
		return
	case source == "":
		s.Add(manifest.Error, "volume", u.pos(v), service,
			"the bind mount has no source; set a repository or host path")
	case strings.HasPrefix(source, "~"):
		expanded := paths.ExpandUser(source)
		if !path.IsAbs(expanded) {
			expanded = s.Tree.Abs(path.Join(u.base, expanded))
		}
		s.homes[path.Clean(expanded)] = path.Join("home", strings.TrimLeft(strings.TrimPrefix(source, "~"), "/"))
	case path.IsAbs(source):
		s.hosts[path.Clean(source)] = true
		s.checkHostRoot(u, service, v, source)
	case manifest.IsWithin(path.Join(u.base, source), ".."):
		name := path.Clean(source)
		if isOnHost(u.vars.Values[HostPathsVariable], name) {
			s.homes[s.Tree.Abs(path.Join(u.base, name))] = kept(name)
			return
		}
		s.Add(manifest.Error, "path-outside", u.pos(v), service, "mount source %s is outside the repository; use an absolute "+
			"path for a host directory, or set `vars: {%s: %s=/HOST/PATH}` in gitops.yaml", source, HostPathsVariable, name)
	default:
		if strings.HasSuffix(source, "/") {
			s.dirs[path.Join(u.base, source)] = true
		}
		if _, err := s.Tree.Resolve(path.Join(u.base, source)); errors.Is(err, checkout.ErrOutside) {
			s.Add(manifest.Error, "path-outside", u.pos(v), service,
				"mount source %s is outside the repository; use an absolute path for a host directory", source)
		}
	}
}

// checkFiles checks the paths of the top-level configs and secrets.
func (s *scanner) checkFiles(u *unit) {
	for _, section := range []string{"configs", "secrets"} {
		for _, kv := range yamlfile.Pairs(yamlfile.Child(u.root, section)) {
			file := yamlfile.Child(kv[1], "file")
			if section == "secrets" && file != nil && (path.IsAbs(u.text(file)) || strings.HasPrefix(u.text(file), "~")) {
				continue // never read here; see secretValue
			}
			s.confine(u, "", section+"."+kv[0].Value+".file", file)
		}
	}
}

// confine checks that a path stays inside the repository. Whether it exists is checked when it is read.
func (s *scanner) confine(u *unit, service, what string, n *yaml.Node) {
	if n == nil || n.Kind != yaml.ScalarNode || u.lacksVariable(n) {
		return
	}
	name := u.text(n)
	switch {
	case name == "" || name == "/dev/null":
		return
	case strings.HasPrefix(name, "~"):
		s.Add(manifest.Error, "path-home", u.pos(n), service,
			"%s: %s: ~ is not expanded; commit the file and use a relative path", what, name)
		return
	case path.IsAbs(name):
		s.Add(manifest.Error, "path-outside", u.pos(n), service,
			"%s: %s is a host path; commit the file and use a relative path", what, name)
		return
	}
	if _, err := s.Tree.Resolve(path.Join(u.base, name)); errors.Is(err, checkout.ErrOutside) {
		s.Add(manifest.Error, "path-outside", u.pos(n), service,
			"%s: %s is outside the repository; commit the file and use a relative path", what, name)
	}
}
