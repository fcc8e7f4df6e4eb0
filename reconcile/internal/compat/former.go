package compat

import (
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	mountKeptRule    = "mount-kept"
	dormantValueRule = "value-kept"
)

// keepFormerMounts restores the former mounts unless a service that has one is replaced anyway. All
// services switch together, because they may share the directory.
func (c *stackAdapter) keepFormerMounts(next, previous *manifest.Stack, former []manifest.FormerMount) {
	services := make([]manifest.Service, len(next.Services))
	for i := range next.Services {
		var affected bool
		if services[i], affected = next.Services[i].WithFormerMounts(former); !affected {
			continue
		}
		was := previous.Service(services[i].Name)
		if was == nil || manifest.EffectOf(was, &services[i]) == manifest.Replace {
			return
		}
	}
	next.Services = services
	for _, f := range former {
		c.noteFormer(next, f)
	}
}

// noteFormer reports a mount or variable that a deployed stack keeps in its former rendering.
func (c *stackAdapter) noteFormer(stack *manifest.Stack, f manifest.FormerMount) {
	const stays = " stays as an earlier version of gitopsd deployed it; it is updated by the next commit that " +
		"replaces the service's tasks"
	rule, field, what := mountKeptRule, ".mounts["+f.Mount.Target+"]", "the mount at "+f.Mount.Target
	if name, _, isVariable := strings.Cut(f.Env, "="); isVariable {
		rule, field, what = dormantValueRule, ".env."+name, "the capitalized boolean in "+name
	}
	pos := stack.Origin(f.Container + field)
	c.notices = append(c.notices, manifest.Problem{
		Severity: manifest.Notice, Rule: rule, Stack: stack.Name, Service: f.Container,
		File: pos.File, Line: pos.Line, Message: what + stays,
	})
}
