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
func keepFormerMounts(next, previous *manifest.Stack, former []manifest.FormerMount) (notices []manifest.Problem) {
	services := make([]manifest.Service, len(next.Services))
	for i := range next.Services {
		var affected bool
		if services[i], affected = next.Services[i].WithFormerMounts(former); !affected {
			continue
		}
		was := previous.Service(services[i].Name)
		if was == nil || manifest.EffectOf(was, &services[i]) == manifest.Replace {
			return nil
		}
	}
	next.Services = services
	for _, f := range former {
		notices = append(notices, formerNotice(next, f))
	}
	return notices
}

// formerNotice describes a mount or variable that a deployed stack keeps in its former rendering.
func formerNotice(stack *manifest.Stack, f manifest.FormerMount) manifest.Problem {
	const stays = " stays as an earlier version of gitopsd deployed it; it is updated by the next commit that " +
		"replaces the service's tasks"
	rule, field, what := mountKeptRule, ".mounts["+f.Mount.Target+"]", "the mount at "+f.Mount.Target
	if name, _, isVariable := strings.Cut(f.Env, "="); isVariable {
		rule, field, what = dormantValueRule, ".env."+name, "the capitalized boolean in "+name
	}
	return NoticeAt(stack, f.Container, field, rule, what+stays)
}
