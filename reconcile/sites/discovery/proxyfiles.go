package discovery

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the hosts in the mounted files of a proxy.

// proxyFiles is what a service's command and mounted files say about it as a proxy.
type proxyFiles struct {
	needsEnable bool   // Traefik ignores containers without traefik.enable
	defaultRule string // of Traefik, as a template
	hosts       []host
	entryPoints map[string]uint16 // of Traefik; "http" and "https" are also the default ports of Caddy
}

var (
	variable = regexp.MustCompile(`\{\$(\w+)(?::[^{}]*)?\}|\$\{(\w+)\}|\{env\.(\w+)\}|\{\{ *env ["\x60](\w+)["\x60] *\}\}`)
	fallback = regexp.MustCompile(`^\{\$\w+:(.*)\}$`)
	// secretMarker stands for a secret variable in a host name. Only the proxy's node knows its value.
	secretMarker = regexp.MustCompile(`~\w+~`)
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

// IsDockerTraefik reports whether a service looks like a Traefik that finds its servers through the Docker API.
func IsDockerTraefik(spec *manifest.Service) bool {
	return spec.UsesDockerAPI() && runsProxy(spec, traefik)
}

func readProxyFiles(spec *manifest.Service, files change.MountedFiles) proxyFiles {
	p := parseProxyFiles(spec, files, unknownValue)
	p.hosts = slices.DeleteFunc(p.hosts, hasIncompleteName)
	return p
}

// parseProxyFiles reads the files with a text in place of each variable that has no value.
func parseProxyFiles(spec *manifest.Service, files change.MountedFiles, unset string) proxyFiles {
	p := proxyFiles{entryPoints: map[string]uint16{}}
	isTraefik := runsProxy(spec, traefik)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		texts := mountedTexts(c, files)
		isOfProxy := func(name string) bool { return caddyFile.MatchString(name) || nginxFile.MatchString(name) }
		if !isTraefik && !slices.ContainsFunc(state.Keys(texts), isOfProxy) {
			continue
		}
		variables := func(text string) string { return expand(text, spec, c, unset) }
		p.readCaddyfiles(caddySyntax.with(variables), texts)
		domain := expand("${URL}", spec, c, unknownValue) // as SWAG calls it
		p.hosts = append(p.hosts, hostsInNginx(nginxSyntax.with(variables), texts, domain)...)
		if isTraefik {
			for _, name := range namesMatching(traefikFile, texts) {
				texts[name] = variables(texts[name])
			}
			p.readTraefik(c, texts)
		}
	}
	return p
}

// mountedTexts returns the files that a container mounts from Git, by their paths in it.
func mountedTexts(c *manifest.Container, files change.MountedFiles) map[string]string {
	texts := map[string]string{}
	for _, m := range c.Mounts {
		if m.Digest != "" && files != nil {
			maps.Copy(texts, files(m))
		}
	}
	return texts
}

func namesMatching(pattern *regexp.Regexp, texts map[string]string) []string {
	return slices.DeleteFunc(state.Keys(texts), func(name string) bool { return !pattern.MatchString(name) })
}

// unknownValue stands for a value that is not known. It makes a host name invalid.
const unknownValue = "$"

// expand replaces the variables of a file. A secret one becomes a [secretMarker], and one without a value unset.
func expand(text string, spec *manifest.Service, c *manifest.Container, unset string) string {
	return variable.ReplaceAllStringFunc(text, func(use string) string {
		name := strings.Join(variable.FindStringSubmatch(use)[1:], "")
		value, isSet := c.Env[name]
		switch {
		case slices.Contains(spec.Sensitive, "containers["+c.Name+"].env."+name), len(manifest.Placeholders(value)) > 0:
			return "~" + name + "~"
		case !isSet:
			value = submatch(fallback, use)
		}
		return cmp.Or(value, unset)
	})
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
