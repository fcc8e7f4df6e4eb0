package traefik

import (
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// proxy is the configuration of Traefik itself.
type proxy struct {
	service *service
	static  settings // nil if it is unknown
	dynamic settings // of the file provider
	unread  string   // what is not in the work tree; it may restrict any router
}

var labelConstraint = regexp.MustCompile("^Label\\([`\"]([^`\"]+)[`\"], *[`\"]([^`\"]*)[`\"]\\)$")

func (s *service) arguments() (args []string) {
	for _, key := range []string{"entrypoint", "command"} {
		if nodes := s.keys[key]; len(nodes) > 0 {
			args = append(args, strings.Fields(s.last(key))...)
			for _, item := range nodes[len(nodes)-1].Content {
				args = append(args, s.stack.expand(resolve(item).Value, manifest.Pos{}).value)
			}
		}
	}
	return args
}

// imageName returns the last part of the image's repository.
func (s *service) imageName() string {
	image, _, _ := strings.Cut(s.last("image"), "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	return image
}

func (s *service) isTraefik() bool {
	args := s.arguments()
	return s.imageName() == "traefik" || (len(args) > 0 && path.Base(args[0]) == "traefik")
}

func (c *converter) readProxy() {
	p := &c.proxy
	all := slices.DeleteFunc(slices.Clone(c.services), func(s *service) bool { return !s.isTraefik() })
	if len(all) != 1 {
		p.unread = fmt.Sprintf("the stacks have %d Traefik services instead of one", len(all))
		return
	}
	p.service, p.dynamic = all[0], settings{}
	if p.static = c.readStatic(); p.static == nil {
		p.unread = "Traefik's static configuration file is not in the checkout"
		return
	}
	for _, key := range []string{"providers.file.filename", "providers.file.directory"} {
		if name := p.static.get(key).value; name != "" && !c.readDynamic(name) {
			p.unread = "the file provider's " + name + " is not in the checkout, or is a template"
		}
	}
	for _, provider := range p.static.below("providers").sections() {
		constraints := p.static.get("providers." + provider + ".constraints").value
		if !slices.Contains([]string{"docker", "swarm", "file", "providersthrottleduration"}, strings.ToLower(provider)) {
			p.unread = "Traefik also uses the provider " + provider
		} else if constraints != "" && !labelConstraint.MatchString(constraints) {
			p.unread = "Traefik's constraints may exclude some services"
		}
	}
}

// readStatic follows Traefik, which uses only the first of a file, arguments and the environment.
func (c *converter) readStatic() settings {
	s, flags := c.proxy.service, settings{}
	pos, args := manifest.Pos{File: s.file}, s.arguments()
	for i, arg := range args {
		if flag, ok := strings.CutPrefix(strings.Trim(arg, `"'`), "--"); ok {
			key, value, hasValue := strings.Cut(flag, "=")
			if !hasValue && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
				value = args[i+1]
			}
			flags[key] = literal(cmp.Or(strings.Trim(value, `"'`), "true"), pos)
		}
	}
	given := flags.get("configfile").value
	for _, base := range []string{given, "/etc/traefik/traefik", "/traefik"} {
		for _, suffix := range []string{"", ".toml", ".yaml", ".yml"} {
			if base == "" || (suffix == "") != (base == given) {
				continue
			}
			file, isMounted := c.mountedFile(base + suffix)
			if _, err := c.root.Stat(file); base != given && (!isMounted || (file != "" && err != nil && c.hasDirectory(base+suffix))) {
				continue
			}
			if config := (settings{}); c.readConfig(file, config) {
				return config
			}
			return nil
		}
	}
	if len(flags) > 0 {
		return flags
	}
	for _, node := range s.keys["environment"] {
		for name, value := range s.stack.pairs(node, s.file) {
			if key, ok := strings.CutPrefix(name, "TRAEFIK_"); ok {
				flags[strings.ToLower(strings.ReplaceAll(key, "_", "."))] = value
			}
		}
	}
	if len(flags) == 0 || len(s.keys["env_file"]) > 0 {
		return nil
	}
	return flags
}

func (c *converter) hasDirectory(target string) bool {
	dir, _ := c.mountedFile(path.Dir(target))
	_, err := c.root.Stat(dir)
	return err == nil
}

// mountedFile maps a path in Traefik's container to the work tree. It is empty for a mount of something else.
func (c *converter) mountedFile(target string) (file string, isMounted bool) {
	return c.mountedFileOf(c.proxy.service, target)
}

func (c *converter) mountedFileOf(s *service, target string) (file string, isMounted bool) {
	longest := 0
	target = path.Join("/", target)
	for _, key := range []string{"volumes", "configs", "secrets"} {
		for _, item := range s.items(key, "source", "target") {
			fields := append(strings.Split(item, ":"), "")
			source, at := fields[0], path.Join("/", cmp.Or(fields[1], fields[0]))
			rest, ok := strings.CutPrefix(target+"/", at+"/")
			if !ok || len(at) < longest {
				continue
			}
			file, isMounted, longest = "", true, len(at)
			if inside, err := filepath.Rel(c.root.Name(), source); err == nil && filepath.IsLocal(inside) {
				file = path.Join(filepath.ToSlash(inside), rest)
			} else if key == "volumes" && strings.HasPrefix(source, ".") {
				file = path.Join(s.stack.Dir, source, rest)
			}
		}
	}
	return file, isMounted
}

func (c *converter) readDynamic(target string) bool {
	start, _ := c.mountedFile(target)
	isComplete := true
	err := fs.WalkDir(c.root.FS(), start, func(name string, _ fs.DirEntry, err error) error {
		if slices.Contains([]string{".toml", ".yaml", ".yml"}, path.Ext(name)) {
			isComplete = c.readConfig(name, c.proxy.dynamic) && isComplete
		}
		return err
	})
	isBelow := func(item string) bool { return strings.Contains(item, ":"+strings.TrimSuffix(target, "/")+"/") }
	hasFurtherMount := slices.ContainsFunc(c.proxy.service.items("volumes", "source", "target"), func(item string) bool {
		return isBelow(item) && !strings.HasSuffix(strings.TrimSuffix(item, ":ro"), "/")
	})
	return err == nil && isComplete && !hasFurtherMount
}

// readConfig adds the values of a YAML or TOML file, and reports whether that worked.
func (c *converter) readConfig(file string, into settings) bool {
	content, err := c.read(file)
	if err != nil || strings.Contains(content, "{{") {
		return false
	}
	values, err := proxyrule.ParseFile(file, content)
	for key, value := range values {
		into[key] = literal(value, manifest.Pos{File: file})
	}
	return err == nil
}

// exposes reports whether Traefik reads the labels of a service.
func (p *proxy) exposes(s *service) bool {
	enable := s.labels.get("traefik.enable")
	isExposed := enable.isTrue() || enable == text{}
	if p.static == nil {
		return isExposed
	}
	providers := []string{"providers.docker", "providers.swarm"}
	if s.block != nil {
		providers = tagProviders
	}
	return isExposed && slices.ContainsFunc(providers, func(provider string) bool {
		label := labelConstraint.FindStringSubmatch(p.static.get(provider + ".constraints").value)
		needsLabel := strings.EqualFold(p.static.get(provider+".exposedbydefault").value, "false")
		return p.static.has(provider) && (enable.isTrue() || !needsLabel) && (len(label) == 0 || s.labels[label[1]].value == label[2])
	})
}

// defaultEntryPoints returns those of a router that names none.
func (p *proxy) defaultEntryPoints() []string {
	all := slices.DeleteFunc(p.static.below("entrypoints").sections(), func(name string) bool { return name == "traefik" })
	marked := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return !p.static.get("entrypoints." + name + ".asdefault").isTrue()
	})
	switch {
	case len(marked) > 0:
		return marked
	case len(all) > 0:
		return all
	}
	return []string{"http"}
}

var privateName = regexp.MustCompile(`(?i)intern(al|e\b)|intranet|private|no[nt]?-?public|tailscale|tailnet|wireguard|` +
	`netbird|vpn|admin|\b(lan|local|int|wg|office|home|mgmt)\b`)

// isPublic reports whether an entry point is reached as the ingress is: on port 80 or 443 of all addresses.
func (p *proxy) isPublic(entryPoint string) bool {
	if p.static == nil {
		return !privateName.MatchString(entryPoint) // the route awaits a review anyway
	}
	address := p.static.get("entrypoints." + entryPoint + ".address").value
	if entryPoint == "http" && len(p.static.below("entrypoints")) == 0 {
		address = ":80"
	}
	port, isWildcard := strings.CutPrefix(strings.TrimPrefix(strings.TrimSuffix(address, "/tcp"), "0.0.0.0"), ":")
	return isWildcard && p.service.publishesToAll(port)
}

// publishesToAll reports whether a container's port is port 80 or 443 of all addresses.
func (s *service) publishesToAll(port string) bool {
	if s.last("network_mode") == "host" {
		return port == "80" || port == "443"
	}
	return slices.ContainsFunc(s.items("ports", "host_ip", "published", "target"), func(item string) bool {
		item = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSuffix(item, "/tcp"), "0.0.0.0"), ":")
		return item == "80:"+port || item == "443:"+port
	})
}
