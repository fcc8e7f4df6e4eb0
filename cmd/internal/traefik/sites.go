package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has what nginx-proxy and caddy-docker-proxy share. Their sites become routers, so that the same rules
// hold back a route that would get the requests of a protected site.

// siteProxy is nginx-proxy or caddy-docker-proxy.
type siteProxy struct {
	name     string
	service  *service // nil unless the stacks have exactly one
	unread   string   // what may restrict any request
	lookFor  string   // the restrictions that it can hold
	mounts   []string // targets
	settings settings // its environment

	acmeDifferences []string
}

// findProxy finds a proxy by its image. isInert matches the mount targets and variables that restrict nothing.
func (c *converter) findProxy(name string, isInert *regexp.Regexp) *siteProxy {
	p := &siteProxy{name: name}
	all := slices.DeleteFunc(slices.Clone(c.services), func(s *service) bool { return s.imageName() != name })
	if len(all) != 1 {
		p.unread = fmt.Sprintf("the stacks have %d %s services instead of one", len(all), name)
		return p
	}
	p.service, p.settings = all[0], all[0].env
	for _, key := range []string{"volumes", "configs", "secrets"} {
		for _, item := range p.service.items(key, "source", "target") {
			fields := append(strings.Split(item, ":"), "")
			p.mounts = append(p.mounts, path.Clean(cmp.Or(fields[1], fields[0])))
		}
	}
	unread := slices.DeleteFunc(slices.Concat(p.mounts, slices.Sorted(maps.Keys(p.settings))), isInert.MatchString)
	for _, key := range []string{"build", "command", "entrypoint", "extends", "env_file", "volumes_from"} {
		if len(p.service.keys[key]) > 0 {
			unread = append(unread, key)
		}
	}
	if len(unread) > 0 {
		p.unread = name + " has " + strings.Join(unread, ", ") + ", which this command does not evaluate"
	}
	return p
}

// mergeSiteSettings records the environment and the labels of one file.
func (s *service) mergeSiteSettings(file string, keys map[string]*yaml.Node) {
	for key, into := range map[string]settings{"environment": s.env, "labels": s.allLabels} {
		if node := keys[key]; node != nil && (node.Tag == "!reset" || node.Tag == "!override") {
			clear(into)
		}
	}
	env := s.stack.pairs(keys["environment"], file)
	passThrough := func(name string) { env[name] = s.stack.expand("${"+name+"}", env[name].pos) }
	for name, value := range entries(keys["environment"]) {
		if value.Tag == "!!null" {
			passThrough(name)
		}
	}
	if list := keys["environment"]; list != nil && list.Kind == yaml.SequenceNode {
		for _, item := range list.Content {
			if name := resolve(item).Value; !strings.Contains(name, "=") {
				passThrough(name)
			}
		}
	}
	maps.Copy(s.env, env)
	maps.Copy(s.allLabels, s.stack.pairs(keys["labels"], file))
	maps.Copy(s.allLabels, s.stack.pairs(entries(keys["deploy"])["labels"], file))
}

// addInheritedSiteSettings takes what comes from other files from the rendered stack.
func (s *service) addInheritedSiteSettings() {
	if len(s.keys["extends"])+len(s.keys["label_file"])+len(s.keys["env_file"]) == 0 {
		return
	}
	rendered := s.rendered()
	s.isIncomplete = rendered == nil || len(s.stack.MissingFiles) > 0
	if rendered == nil {
		return
	}
	add := func(into settings, from map[string]string) {
		for key, value := range from {
			t := literal(value, s.stack.Stack.Origin(s.name))
			if len(manifest.Placeholders(value)) > 0 {
				t.raw, t.value = sealedText, unknownMark+"sealed"
			}
			if _, isOwn := into[key]; !isOwn {
				into[key] = t
			}
		}
	}
	add(s.env, rendered.Main().Env)
	add(s.allLabels, rendered.Labels)
	add(s.allLabels, rendered.Main().Labels)
}

// sealedText is the raw form of a value from an ignored env file. It must not be written to a route.
const sealedText = "${sealed}"

func (s *service) rendered() *manifest.Service {
	if s.stack.Stack == nil {
		return nil
	}
	return s.stack.Stack.Service(s.name)
}

// splitSites splits a list of hosts or addresses. ok is false if a variable holds several, or is sealed.
func (s *service) splitSites(list text) (items []text, ok bool) {
	split := func(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
	var values []string
	for _, raw := range split(list.raw) {
		items = append(items, s.stack.expand(raw, list.pos))
		values = append(values, items[len(items)-1].value)
	}
	return items, list.raw != sealedText && slices.Equal(values, split(list.value))
}

func hostMatch(host text) (m match, ok bool) {
	host.value = strings.ToLower(strings.TrimSuffix(host.value, "."))
	return match{host: host}, manifest.IsRouteHost(host.value) && host.value[0] != '*'
}

func (c *converter) newSite(p *siteProxy, s *service, pos manifest.Pos) *router {
	r := &router{object: object{name: s.name, owner: s, pos: pos}, proxy: p.name}
	c.routers = append(c.routers, r)
	return r
}

// refuseAsGuard skips a router that may restrict access, and with it the routes that would get its requests.
func (r *router) refuseAsGuard(format string, args ...any) {
	r.failure, r.priority = cmp.Or(r.failure, fmt.Sprintf(format, args...)), math.MaxInt
	r.guards = append(r.guards, r.owner.stack.Name+"/"+r.name)
}

// finishSite adds the rules that stand for the proxy's own configuration, and finds the router's target.
func (c *converter) finishSite(p *siteProxy, r *router) {
	if p.service == nil && c.proxy.service != nil && r.owner.labels.has("traefik") {
		r.failure, r.matches = "Traefik serves its service, and the stacks have no "+p.name, nil
	}
	if r.owner.isIncomplete {
		r.refuseAsGuard("its env_file, label_file or extends cannot be read; fix the errors of `gitopsctl validate`")
	}
	if p.unread != "" {
		r.addRule(&accessRule{name: p.name + "-review", hint: p.unread + "; look there for " + p.lookFor +
			", give the routes that they protect their own rules, and then write {}"}, true)
	}
	port := map[bool]string{true: "80", false: "443"}[r.tls == manifest.TLSOff]
	if p.service != nil && !p.service.publishesToAll(port) {
		r.addRule(&accessRule{name: p.name + "-clients", hint: p.name + " did not serve port " + port +
			" of all addresses; limit the clients with allowFrom"}, true)
	}
	if r.failure != "" {
		return
	}
	r.target = c.task(r.owner)
	if err := cmp.Or(p.checkReaches(r.target), c.checkTarget(r)); err != nil {
		r.failure = err.Error()
	}
}

// checkReaches fails for a service that the proxy could not serve, and that a route would publish.
func (p *siteProxy) checkReaches(s *service) error {
	if p.service == nil || p.service.rendered() == nil || s.rendered() == nil {
		return nil
	}
	own, other := p.service.rendered(), s.rendered()
	isShared := slices.ContainsFunc(own.Networks, func(a manifest.Attachment) bool {
		return slices.ContainsFunc(other.Networks, func(b manifest.Attachment) bool { return a.Network == b.Network })
	})
	if !isShared && own.NetworkMode == "" && other.NetworkMode == "" {
		return errors.New("its service shares no network with " + p.name + ", which therefore did not serve it")
	}
	return nil
}
