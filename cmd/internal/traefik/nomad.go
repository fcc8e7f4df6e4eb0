package traefik

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the Traefik tags of Nomad jobs. Their routes and rules go to the stack's entry in gitops.yaml.

// tagProviders are the providers with which Traefik reads tags.
var tagProviders = []string{"providers.consulcatalog", "providers.nomad"}

// readTags adds a service for each service block with Traefik tags.
func (c *converter) readTags(s *stack) {
	entry, err := c.findEntry(s)
	s.entry = entry
	for _, block := range s.Stack.Tagged {
		own := &service{stack: s, name: block.Service, file: c.settingsFile, labels: settings{}, block: &block}
		own.hasRoutes = len(s.Stack.Service(block.Service).Routes) > 0
		for _, tag := range block.Tags {
			key, value, _ := strings.Cut(tag, "=")
			own.labels[strings.TrimSpace(key)] = s.expand(strings.TrimSpace(value), block.Pos)
			if len(manifest.Placeholders(tag)) > 0 || manifest.HasFields(tag) || strings.Contains(tag, "${") {
				own.obstacle = "a tag has a sealed value, or differs between tasks; write the route by hand"
				own.labels[strings.TrimSpace(key)] = text{"$unknown", unknownMark + "tag", block.Pos}
			}
		}
		if err != nil {
			own.obstacle = err.Error()
		}
		c.services = append(c.services, own)
	}
}

// findEntry returns the keys that lead to a stack's entry in gitops.yaml.
func (c *converter) findEntry(s *stack) ([]string, error) {
	content, _ := c.read(c.settingsFile)
	root, _ := parse(content)
	for i, item := range cmp.Or(entries(root)["stacks"], &yaml.Node{}).Content {
		get := func(key string) string { return cmp.Or(entries(item)[key], &yaml.Node{}).Value }
		if get("name") == s.Name || get("name") == "" && path.Join(path.Dir(c.settingsFile), get("path")) == s.Dir {
			for name := range entries(entries(item)["accessRules"]) {
				c.rules[name] = true
			}
			return []string{"stacks", strconv.Itoa(i)}, nil
		}
	}
	return nil, errors.New("its stack has no entry of its own in gitops.yaml; add one")
}

// taggedPort returns the port in the task. A tag names the one on the node.
func (s *service) taggedPort(given string) any {
	port := s.block.Port
	if number, err := strconv.ParseUint(given, 10, 16); err == nil {
		published := s.stack.Stack.Service(s.name).Ports
		port = uint16(number)
		if i := slices.IndexFunc(published, func(p manifest.Port) bool { return p.Published == port }); i >= 0 {
			port = published[i].Target
		}
	}
	if port == 0 {
		return nil
	}
	return int(port)
}

// routesKeys returns the keys that lead to the routes in the service's file.
func (s *service) routesKeys() []string {
	if s.block != nil {
		return append(slices.Clip(s.stack.entry), "services", s.name, "routes")
	}
	return []string{"services", s.name, "x-gitops", "routes"}
}
