package adopt

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares what a container has under Docker with what its task would get. No message has a value.

// sealedValues returns the values that adopt stores, by placeholder.
func sealedValues(sets []manifest.VariableSet) manifest.SealedValues {
	out := manifest.SealedValues{}
	for _, set := range sets {
		for _, v := range set.Variables {
			out[manifest.Placeholder("stack:"+set.File, v.Name)] = v.Value
		}
	}
	return out
}

// matches reports whether a text fits a pattern of [api.ProcessLayout]. A sealed value that the
// project's files do not have, such as one from SOPS, matches any text.
func (p *plan) matches(pattern, text string) bool {
	if len(manifest.Placeholders(pattern)) == 0 {
		return pattern == "" || pattern == manifest.Hash(text)
	}
	want := sealedValues(p.project.values).Reveal(pattern)
	if want == text {
		return true
	}
	expression := regexp.QuoteMeta(want)
	for _, unknown := range manifest.Placeholders(want) {
		expression = strings.ReplaceAll(expression, regexp.QuoteMeta(unknown), ".*")
	}
	isMatch, err := regexp.MatchString("(?s)^"+expression+"$", text)
	return err == nil && isMatch
}

func (p *plan) compareProcess(c container, want *api.ProcessLayout) {
	image := p.project.images[c.Image].Config
	if p.project.images[c.Image].lacksConfig {
		p.differ("Docker cannot describe the image of service %s; check that the commit has its command, user and variables",
			c.service())
		image = c.Config // leaves the settings that the commit declares
	}
	if want.Entrypoint != nil {
		image.Cmd = nil
	}
	p.compareArguments(c, "entrypoint", c.Config.Entrypoint, want.Entrypoint, image.Entrypoint)
	p.compareArguments(c, "command", c.Config.Cmd, want.Command, image.Cmd)
	if cmp.Or(want.User, image.User) != c.Config.User {
		p.differ("service %s would run as another user; commit the running configuration", c.service())
	}
	if cmp.Or(want.WorkingDir, image.WorkingDir, "/") != cmp.Or(c.Config.WorkingDir, "/") {
		p.differ("service %s would get another working_dir; commit the running configuration", c.service())
	}
	p.compareEnv(c, want.Env, image.Env)
	p.comparePorts(c, want.Ports)
	p.compareNetworks(c, want.Networks)
}

func (p *plan) compareArguments(c container, key string, have []string, want *[]string, ofImage []string) {
	if slices.Equal(have, []string{""}) && key == "entrypoint" { // how Docker records a reset
		have = nil
	}
	isSame := slices.Equal(have, ofImage)
	if want != nil {
		isReset := key == "entrypoint" && slices.EqualFunc(*want, []string{""}, p.matches)
		isSame = slices.EqualFunc(*want, have, p.matches) || (isReset && len(have) == 0) ||
			(key == "command" && len(*want) == 0 && isSame)
	}
	if !isSame {
		p.differ("service %s would get another %s; commit the running one, and store a variable that holds "+
			"several arguments with `gitopsctl var set --plain`", c.service(), key)
	}
}

// compareEnv reports the variables that would change, for example after a local edit of a tracked .env.
func (p *plan) compareEnv(c container, want map[string]string, ofImage []string) {
	const fix = "commit the running configuration, or store the value with `gitopsctl var`"
	has := map[string]bool{}
	for _, entry := range c.Config.Env {
		name, value, isSet := strings.Cut(entry, "=")
		pattern, isWanted := want[name]
		has[name] = isSet
		switch {
		case !isSet:
		case isWanted && !p.matches(pattern, value):
			p.differ("service %s would get another value of %s; %s", c.service(), name, fix)
		case !isWanted && !slices.Contains(ofImage, entry):
			p.differ("service %s would lose the variable %s; %s", c.service(), name, fix)
		}
	}
	for _, name := range state.Keys(want) {
		if !has[name] {
			p.differ("service %s would get the new variable %s; commit the running configuration", c.service(), name)
		}
	}
}

func formatPort(hostIP, published, target string) string {
	if hostIP == "" || hostIP == "0.0.0.0" {
		hostIP = "*"
	}
	return fmt.Sprintf("%s:%s->%s", hostIP, cmp.Or(published, "0"), target)
}

// ports lists the published ports as they were requested.
func (c container) ports() (out []string) {
	for _, target := range state.Keys(c.HostConfig.PortBindings) {
		for _, b := range c.HostConfig.PortBindings[target] {
			first, _, _ := strings.Cut(b.HostPort, "-")
			out = append(out, formatPort(b.HostIP, first, target))
		}
	}
	return out
}

func (p *plan) comparePorts(c container, ports []manifest.Port) {
	if !c.hasOwnNetwork() {
		return
	}
	have, want := c.ports(), make([]string, len(ports))
	for i, port := range ports {
		want[i] = formatPort(port.HostIP, fmt.Sprint(port.Published), fmt.Sprintf("%d/%s", port.Target, port.Proto()))
		if !slices.Contains(have, want[i]) {
			p.differ("service %s would newly publish %s; commit the running configuration", c.service(), want[i])
		}
	}
	for _, port := range have {
		if !slices.Contains(want, port) {
			p.differ("service %s would no longer publish %s; commit the running configuration", c.service(), port)
		}
	}
}

func (p *plan) compareNetworks(c container, want []manifest.Attachment) {
	if !c.hasOwnNetwork() {
		return
	}
	for _, name := range c.networks() {
		i := slices.IndexFunc(want, func(a manifest.Attachment) bool {
			// A stack with another name than its project has other network names.
			key := p.layout.Networks[a.Network].Key
			return a.Network == name || (a.Network == p.stack+"_"+key && name == c.label("project")+"_"+key)
		})
		if i < 0 {
			p.differ("service %s would leave network %s; add it to the service's networks", c.service(), name)
			continue
		}
		fixed := c.NetworkSettings.Networks[name].IPAMConfig
		for _, pair := range [][2]string{{want[i].IPv4, fixed.IPv4Address}, {want[i].IPv6, fixed.IPv6Address}} {
			next, _ := netip.ParseAddr(pair[0])
			if have, _ := netip.ParseAddr(pair[1]); have != next {
				p.differ("service %s would get %s instead of %s on network %s; commit the running configuration",
					c.service(), cmp.Or(pair[0], "any address"), cmp.Or(pair[1], "any address"), name)
			}
		}
	}
}
