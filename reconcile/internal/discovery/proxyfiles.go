package discovery

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the hosts in the mounted files of a proxy, and the settings of Traefik.

// proxyFiles is what a service's command and mounted files say about it as a proxy.
type proxyFiles struct {
	needsEnable bool   // Traefik ignores containers without traefik.enable
	defaultRule string // of Traefik, as a template
	hosts       []host
	entryPoints map[string]uint16 // of Traefik
}

var (
	comment  = regexp.MustCompile(`(?m)(^|\s)#.*`)
	variable = regexp.MustCompile(`\{\$(\w+)(?::[^{}]*)?\}|\$\{(\w+)\}|\{\{ *env "(\w+)" *\}\}`)
	fallback = regexp.MustCompile(`^\{\$\w+:(.*)\}$`)
	// secretMarker stands for a secret variable in a host name. Only the proxy's node knows its value.
	secretMarker = regexp.MustCompile(`~\w+~`)
	entryPoint   = regexp.MustCompile(`(?i)([a-z0-9-]+)(?:[._]|[:\]][\s{]+)address\s*[=:]\s*["']?[\d.]*:(\d+)`)
	nginxFile    = regexp.MustCompile(`\.conf(\.template)?$|/sites-enabled/`)
	caddyFile    = regexp.MustCompile(`(?i)caddyfile$|\.caddy$`)
	traefikFile  = regexp.MustCompile(`\.(ya?ml|toml)$`)
)

func runsProxy(spec *manifest.Service, program string) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		image, _, _ := strings.Cut(path.Base(c.Image), "@")
		image, _, _ = strings.Cut(image, ":")
		isStarted := func(words *[]string) bool {
			return words != nil && len(*words) > 0 && path.Base((*words)[0]) == program
		}
		isVariant := program == caddy && strings.HasPrefix(image, caddy) // images with plugins
		return image == program || isVariant || isStarted(c.Entrypoint) || isStarted(c.Command)
	})
}

func readProxyFiles(spec *manifest.Service, files change.MountedFiles) proxyFiles {
	p := proxyFiles{entryPoints: map[string]uint16{}}
	isTraefik := runsProxy(spec, traefik)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		texts := map[string]string{}
		for _, m := range c.Mounts {
			if m.Digest != "" && files != nil {
				maps.Copy(texts, files(m))
			}
		}
		isOfProxy := func(name string) bool { return caddyFile.MatchString(name) || nginxFile.MatchString(name) }
		if !isTraefik && !slices.ContainsFunc(state.Keys(texts), isOfProxy) {
			continue
		}
		for _, name := range state.Keys(texts) {
			texts[name] = expand(comment.ReplaceAllString(texts[name], "$1"), spec, c)
		}
		var settings, nginx []string
		for _, name := range state.Keys(texts) {
			switch {
			case isTraefik && traefikFile.MatchString(name):
				settings = append(settings, texts[name])
			case caddyFile.MatchString(name):
				p.hosts = append(p.hosts, hostsInCaddyfile(texts[name], texts)...)
			case nginxFile.MatchString(name):
				nginx = append(nginx, texts[name])
			}
		}
		domain := expand("${URL}", spec, c) // as SWAG calls it
		p.hosts = append(p.hosts, hostsInNginx(strings.Join(nginx, "\n"), texts, domain)...)
		if isTraefik {
			p.readTraefik(c, settings)
		}
	}
	return p
}

// expand replaces the variables of a file. A secret one becomes a [secretMarker], and an unset one "$".
func expand(text string, spec *manifest.Service, c *manifest.Container) string {
	return variable.ReplaceAllStringFunc(text, func(use string) string {
		name := strings.Join(variable.FindStringSubmatch(use)[1:], "")
		value, isSet := c.Env[name]
		switch {
		case slices.Contains(spec.Sensitive, "containers["+c.Name+"].env."+name), len(manifest.Placeholders(value)) > 0:
			return "~" + name + "~"
		case !isSet:
			value = submatch(fallback, use)
		}
		return cmp.Or(value, "$")
	})
}

var (
	notExposed         = regexp.MustCompile(`(?i)exposedByDefault\W+false`)
	ruleLine           = regexp.MustCompile(`\brule\s*[:=](.*)`)
	ruleText           = regexp.MustCompile(`[!(]*[A-Za-z]+\(.*\)`)
	defaultRuleSetting = regexp.MustCompile(`(?i)defaultRule\s*[:=](.*)`)
	entryPointsSetting = regexp.MustCompile(`(?i)\bentryPoints\s*[:=][\s\[-]*["']?([\w-]+)`)
	serviceSetting     = regexp.MustCompile(`\bservice\s*[:=]\s*["']?([\w-]+)`)
)

// ruleIn returns the rule in the rest of a line of YAML or TOML.
func ruleIn(text string) string { return strings.ReplaceAll(ruleText.FindString(text), `\"`, `"`) }

func (p *proxyFiles) readTraefik(c *manifest.Container, settings []string) {
	text := strings.Join(settings, "\n")
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		for _, h := range hostsInRule(ruleIn(submatch(ruleLine, line))) {
			router := sectionAround(lines, i)
			h.entryPoints = words(strings.ToLower(submatch(entryPointsSetting, router)))
			if service := submatch(serviceSetting, router); service != "" && len(p.hosts) < maxPerSource {
				url := regexp.MustCompile(`(?is)[\s.]` + service + `(?::[\s{]+|\.)loadBalancer.*?\burl\W+([\w:/.-]+)`)
				h.upstream = upstreamAt(submatch(url, text), true)
			}
			p.hosts = append(p.hosts, h)
		}
	}
	if c.Entrypoint != nil {
		settings = append(settings, *c.Entrypoint...)
	}
	if c.Command != nil {
		settings = append(settings, *c.Command...)
	}
	for _, name := range state.Keys(c.Env) {
		settings = append(settings, name+"="+c.Env[name])
	}
	p.needsEnable = slices.ContainsFunc(settings, notExposed.MatchString)
	p.defaultRule = submatch(defaultRuleSetting, strings.Join(settings, "\n"))
	for _, m := range entryPoint.FindAllStringSubmatch(strings.Join(settings, "\n"), -1) {
		p.entryPoints[strings.ToLower(m[1])] = parsePort(m[2])
	}
}

// upstreamAt parses an upstream in a file.
func upstreamAt(text string, isHTTP bool) address {
	a, _ := parseAddress(text)
	if secretMarker.MatchString(a.host) { // it is on another machine, or it would be no secret
		a.host = "secret.invalid"
	}
	a.port = a.portOrDefault()
	if !isHTTP {
		a.port = 0
	}
	return a
}

// sectionAround returns the YAML mapping or TOML table that has a line.
func sectionAround(lines []string, at int) string {
	if serviceSetting.MatchString(lines[at]) {
		return lines[at]
	}
	indent := func(line string) int { return len(line) - len(strings.TrimLeft(line, " \t")) }
	isOutside := func(line string) bool {
		text := strings.TrimSpace(line)
		return text != "" && indent(line) < indent(lines[at]) || strings.HasPrefix(text, "[")
	}
	first, end := at, at
	for first > 0 && !isOutside(lines[first-1]) {
		first--
	}
	for end < len(lines) && !isOutside(lines[end]) {
		end++
	}
	return strings.Join(lines[first:end], "\n")
}

// cutBlock splits a text that follows an opening brace at the matching one.
func cutBlock(text string) (body, rest string) {
	depth := 1
	for i, r := range text {
		switch r {
		case '{':
			depth++
		case '}':
			depth--
		}
		if depth == 0 {
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

// nextBlock finds a block by its header, which ends with the brace. name is the header's first group.
func nextBlock(header *regexp.Regexp, text string) (name, body, rest string) {
	m := header.FindStringSubmatchIndex(text)
	if m == nil {
		return "", "", ""
	}
	body, rest = cutBlock(text[m[1]:])
	return text[m[2]:m[3]], body, rest
}

// includedBy returns the texts of the files that a pattern names. A relative pattern may start in any directory.
func includedBy(pattern string, texts map[string]string) (included []string) {
	pattern = path.Clean(strings.Trim(pattern, `"'`))
	glob := regexp.MustCompile("(^|/)" + strings.ReplaceAll(regexp.QuoteMeta(strings.ToValidUTF8(pattern, "")), `\*`, "[^/]*") + "$")
	for _, name := range state.Keys(texts) {
		if glob.MatchString(name) {
			included = append(included, texts[name])
		}
	}
	return included
}

// Includes are resolved to this depth, and until a text has this size.
const (
	maxIncludeDepth = 3
	maxIncludedSize = 4 << 20
)

// resolveIncludes replaces the directives that match with what include returns for their first group.
func resolveIncludes(text string, directive *regexp.Regexp, include func(arguments string) string) string {
	size := len(text)
	for range maxIncludeDepth {
		text = directive.ReplaceAllStringFunc(text, func(found string) string {
			if size > maxIncludedSize {
				return ""
			}
			included := include(submatch(directive, found))
			size += len(included)
			return included
		})
	}
	return text
}
