package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// route is an element of x-gitops: routes.
type route struct {
	Host           string            `yaml:"host"`
	Path           string            `yaml:"path,omitempty"`
	Exact          bool              `yaml:"exact,omitempty"`
	PathRegex      string            `yaml:"pathRegex,omitempty"`
	Headers        map[string]string `yaml:"headers,omitempty,flow"`
	StripPrefix    bool              `yaml:"stripPrefix,omitempty"`
	Port           any               `yaml:"port,omitempty"`
	Protocol       string            `yaml:"protocol,omitempty"`
	TLS            string            `yaml:"tls,omitempty"`
	Sticky         bool              `yaml:"sticky,omitempty"`
	RequestHeaders map[string]string `yaml:"requestHeaders,omitempty,flow"`
	Access         []string          `yaml:"access,omitempty,flow"`
}

func (c *converter) edit(file string, value any, keys ...string) error {
	content, err := c.read(file)
	if err == nil {
		content, err = insert(content, keys, value)
	}
	if err != nil {
		return fmt.Errorf("%s: add %s: %w; nothing was written", file, strings.Join(keys, "."), err)
	}
	c.files[file] = content
	return nil
}

func (c *converter) write() error {
	routes, awaited := map[*service][]route{}, map[string]string{}
	for _, r := range c.routers {
		if !r.isRouted() {
			continue
		}
		if r.target.hasRoutes {
			c.addStep("check the routes of service %s in %s, which it had already", r.target.name, r.target.file)
			continue
		}
		for _, rule := range r.rules {
			if err := c.writeRule(rule, r.target.stack, awaited); err != nil {
				return err
			}
			r.route.Access = append(r.route.Access, rule.name)
			if awaited[rule.name] != "" {
				r.awaited = append(r.awaited, awaited[rule.name])
			}
		}
		routes[r.target] = append(routes[r.target], c.routesOf(r)...)
	}
	for _, s := range c.services {
		if len(routes[s]) > 0 {
			if err := c.edit(s.file, routes[s], s.routesKeys()...); err != nil {
				return err
			}
		}
	}
	for key := range c.proxy.static {
		if key = strings.ToLower(key); strings.Contains(key, ".dnschallenge") {
			c.addStep("Traefik used the DNS challenge; run `gitopsctl ingress set --dns-provider NAME --acme-challenge dns-01`")
		} else if strings.HasSuffix(key, ".trustedips") {
			c.addStep("Traefik trusted other proxies; run `gitopsctl ingress set --trusted-proxies CIDRS`")
		}
	}
	return nil
}

func (c *converter) routesOf(r *router) (all []route) {
	seen := map[string]bool{}
	for _, m := range r.matches {
		if seen[m.key()] {
			continue
		}
		seen[m.key()] = true
		out := r.route
		out.Host, out.TLS, out.Headers = m.host.raw, c.tlsOf(m.host.value), map[string]string{}
		for name, value := range m.headers {
			out.Headers[name] = value.raw
		}
		if out.TLS == manifest.TLSInternal {
			c.addStep("some hosts had no certificate resolver and now have tls: internal; " +
				"trust `gitopsctl ingress ca`, or set certificate on their routes")
		}
		if c.leavesRestOfSegment(r, m) {
			rest := out
			rest.PathRegex = `^\Q` + m.path.raw + `\E[^/]`
			if !m.path.hasVariable() {
				rest.PathRegex = "^" + regexp.QuoteMeta(m.path.raw) + "[^/]"
			}
			all = append(all, rest)
		}
		switch out.Exact = m.kind == exactPath; {
		case m.kind == regexPath:
			out.PathRegex = m.path.raw
		case out.Exact || m.path.value != "/":
			out.Path = m.path.raw
			out.StripPrefix, _ = r.strips(m)
		}
		all = append(all, out)
	}
	return all
}

// writeRule defines a rule on first use. It records in awaited what the rule still lacks.
func (c *converter) writeRule(rule *accessRule, user *stack, awaited map[string]string) error {
	if isOlder, exists := c.rules[rule.name]; exists {
		if isOlder && rule.body != nil {
			c.addStep("check that your access rule %s is as strict as the middleware of that name", rule.name)
		}
		return nil
	}
	c.rules[rule.name] = false
	home, place := cmp.Or(rule.home, user), "the top-level x-gitops: accessRules of any stack"
	if home.isNomad() {
		place = "accessRules of any stack in gitops.yaml"
		if rule.body["basicAuth"] != nil {
			rule.body, rule.hint = nil, "store the users of its middleware with `gitopsctl var set`, and name that variable in basicAuth"
		}
	}
	if rule.body == nil {
		awaited[rule.name] = "the access rule " + rule.name
		c.addStep("define the access rule %s under %s: %s", rule.name, place, rule.hint)
		return nil
	}
	if home.isNomad() {
		return c.edit(c.settingsFile, rule.body, append(slices.Clip(home.entry), "accessRules", rule.name)...)
	}
	if home == c.proxy.stackOrNil() && home != user {
		c.addStep("keep %s when you remove the Traefik service, because it defines access rules", home.Files[0])
	}
	if secret, ok := rule.body["basicAuth"].(string); ok {
		source := c.writeUsers(rule, home)
		if source == nil {
			source, awaited[rule.name] = map[string]any{"external": true}, "the secret "+secret
			c.addStep("store the users of middleware %s (%s), one on each line: gitopsctl secret set %s",
				rule.from.name, rule.from.pos.File, secret)
		}
		if err := c.edit(home.Files[0], source, "secrets", secret); err != nil {
			return err
		}
	}
	return c.edit(home.Files[0], rule.body, "x-gitops", "accessRules", rule.name)
}

func (p *proxy) stackOrNil() *stack {
	if p.service == nil {
		return nil
	}
	return p.service.stack
}

// writeUsers returns the definition of the secret with a middleware's users, or nil if they are not in the work tree.
// Users from a variable are not copied, because they may be kept out of Git on purpose.
func (c *converter) writeUsers(rule *accessRule, home *stack) map[string]any {
	options := rule.from.settings.below("basicauth")
	users, file := options.get("users"), options.get("usersfile").value
	if file != "" {
		if c.proxy.service == nil || users.raw != "" {
			return nil
		}
		file, _ = c.mountedFile(file)
		content, _ := c.read(file)
		relative, err := filepath.Rel(home.Dir, file)
		if _, invalid := manifest.ParseUsers([]byte(content)); invalid != nil || err != nil {
			return nil
		}
		return map[string]any{"file": filepath.ToSlash(relative)}
	}
	name, content := rule.name+".htpasswd", strings.Join(splitList(users.value), "\n")+"\n"
	_, invalid := manifest.ParseUsers([]byte(content))
	_, absent := c.root.Lstat(path.Join(home.Dir, name))
	if invalid != nil || absent == nil || users.hasVariable() || c.isIgnored(rule.from.pos.File) {
		return nil
	}
	c.files[path.Join(home.Dir, name)] = content
	return map[string]any{"file": name}
}

func (c *converter) isIgnored(file string) bool {
	return slices.ContainsFunc(c.ignored, func(name string) bool { return strings.HasPrefix(file+"/", path.Clean(name)+"/") })
}

// FileNames returns the sorted keys of Files.
func (r *Result) FileNames() []string { return slices.Sorted(maps.Keys(r.Files)) }
