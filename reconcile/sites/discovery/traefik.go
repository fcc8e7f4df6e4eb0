package discovery

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file reads the files, flags and variables of Traefik.

// settings are those of Traefik, by dotted key.
type settings = map[string]string

// router is an HTTP router in a file.
type router struct{ name, rule, service, entryPoints string }

// traefikConfig is what one file has.
type traefikConfig struct {
	static   settings
	routers  []router
	services map[string]settings
	err      error // of a file that is no template
}

func parseTraefikFile(name, text string) traefikConfig {
	c := traefikConfig{services: map[string]settings{}}
	c.static, c.err = proxyrule.ParseFile(name, text)
	versions := []settings{c.static}
	isTemplate := strings.Contains(text, "{{")
	if isTemplate {
		versions = parseTemplate(name, text)
		if c.err != nil {
			c.static = versions[0]
		}
		c.err = nil
	}
	for _, version := range versions {
		maps.Copy(c.services, proxyrule.Objects(version, "http.services"))
		routers := proxyrule.Objects(version, "http.routers")
		for _, key := range state.Keys(routers) {
			get := func(setting string) string { return proxyrule.Get(routers[key], setting) }
			r := router{name: key, rule: get("rule"), service: get("service"), entryPoints: get("entrypoints")}
			if !slices.Contains(c.routers, r) {
				c.routers = append(c.routers, r)
			}
		}
	}
	c.addStrayRules(c.static)
	if isTemplate || c.err != nil {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "rule") {
				c.addStrayRules(parseTemplate(name, strings.TrimSpace(line))[0])
			}
		}
	}
	return c
}

// addStrayRules adds a nameless router for each rule that is misplaced, or in a file that does not parse. Its hosts
// must stay sites, so that a commit that breaks the file is rolled back.
func (c *traefikConfig) addStrayRules(all settings) {
	for _, key := range state.Keys(all) {
		isRule := strings.HasSuffix("."+key, ".rule") && !strings.Contains(key, "labels.")
		isKnown := func(r router) bool { return r.rule == all[key] }
		if isRule && !slices.ContainsFunc(c.routers, isKnown) {
			c.routers = append(c.routers, router{rule: all[key]})
		}
	}
}

func (p *proxyFiles) readTraefik(c *manifest.Container, texts map[string]string) {
	var routers []router
	services := map[string]settings{}
	for _, name := range namesMatching(traefikFile, texts) {
		config := parseTraefikFile(name, texts[name])
		routers = append(routers, config.routers...)
		maps.Copy(services, config.services)
		p.readStatic(config.static)
	}
	p.readStatic(traefikFlags(c))
	p.readStatic(traefikVariables(c))
	for _, r := range routers[:min(len(routers), maxPerSource)] {
		upstream := serverOf(services, r.service)
		for _, h := range hostsInRule(r.rule) {
			h.entryPoints = words(strings.ToLower(r.entryPoints))
			h.upstream = upstream
			p.hosts = append(p.hosts, h)
		}
	}
}

// serverOf returns the first server of a service of the file provider, which may consist of other services.
func serverOf(services map[string]settings, name string) address {
	for range maxIncludeDepth {
		service := services[proxyrule.KeyOf(strings.TrimSuffix(name, "@file"))]
		get := func(key string) string { return proxyrule.Get(service, key) }
		if url := get("loadbalancer.servers[0].url"); url != "" {
			return upstreamAt(url, true)
		}
		name = cmp.Or(get("weighted.services[0].name"), get("failover.service"), get("mirroring.service"))
	}
	return address{}
}

var listenPort = regexp.MustCompile(`^(?:[\d.]*|\[::\]):(\d+)`)

func (p *proxyFiles) readStatic(static settings) {
	entryPoints := proxyrule.Objects(static, "entrypoints")
	for _, name := range state.Keys(entryPoints) {
		if port := parsePort(submatch(listenPort, proxyrule.Get(entryPoints[name], "address"))); port != 0 {
			p.entryPoints[strings.ToLower(name)] = port
		}
	}
	providers := proxyrule.Objects(static, "providers")
	for _, name := range state.Keys(providers) {
		p.needsEnable = p.needsEnable || strings.EqualFold(proxyrule.Get(providers[name], "exposedbydefault"), "false")
		p.defaultRule = cmp.Or(p.defaultRule, proxyrule.Get(providers[name], "defaultrule"))
	}
}

var flagStart = regexp.MustCompile(`(?:^|\s)["']?--`)

// traefikFlags reads a container's command, which may be a shell script.
func traefikFlags(c *manifest.Container) settings {
	none := new([]string)
	command := strings.Join(slices.Concat(*cmp.Or(c.Entrypoint, none), *cmp.Or(c.Command, none)), " ")
	flags := settings{}
	for _, flag := range flagStart.Split(command, -1)[1:] {
		if at := strings.IndexAny(flag, "= "); at > 0 {
			value, _, _ := strings.Cut(flag[at+1:], "\n")
			flags[flag[:at]] = strings.ReplaceAll(strings.Trim(value, `"'\ `), `\"`, `"`)
		}
	}
	return flags
}

func traefikVariables(c *manifest.Container) settings {
	all := settings{}
	for _, name := range state.Keys(c.Env) {
		if key, isSetting := strings.CutPrefix(name, "TRAEFIK_"); isSetting {
			all[strings.ReplaceAll(key, "_", ".")] = c.Env[name]
		}
	}
	return all
}
