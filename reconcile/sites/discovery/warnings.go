package discovery

import (
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file warns of the rules that Traefik cannot parse, and of invalid host names. Neither names a site, so no
// request shows the damage.

// ruleWarning does not quote the rule, which may have a secret.
const ruleWarning = "the rule of router %s does not parse, so Traefik does not serve it; " +
	"correct it, as in Host(`example.com`)"

// nameWarning does not quote the name either.
const nameWarning = "%s has an invalid host name, so no client reaches that site; " +
	"set the variable that is empty there, or correct the name"

// Warnings returns those of one service of a stack.
func Warnings(stack *manifest.Stack, spec *manifest.Service, files change.MountedFiles) (all []manifest.Problem) {
	if !IsChecked(spec) {
		return nil
	}
	warn := func(field, message string) {
		pos := stack.Origin(field)
		all = append(all, manifest.Problem{
			Severity: manifest.Warn, Rule: catalog.SiteInvalidRule, Stack: stack.Name, Service: spec.Name,
			File: pos.File, Line: pos.Line, Message: message,
		})
	}
	checkLabels := func(owner string, labels settings) {
		routers := labeledRouters(labels)
		for _, name := range state.Keys(routers) {
			switch rule := proxyrule.Get(routers[name], "rule"); {
			case isInvalidRule(rule):
				warn(owner+".labels."+ruleLabel(name), fmt.Sprintf(ruleWarning, name))
			case ruleHasIncompleteName(rule):
				warn(owner+".labels."+ruleLabel(name), fmt.Sprintf(nameWarning, "router "+name))
			}
		}
		for _, key := range state.Keys(labels) {
			if proxyrule.IsCaddyBlock(key) && addressesHaveIncompleteName(labels[key]) {
				warn(owner+".labels."+key, fmt.Sprintf(nameWarning, "the label "+key))
			}
		}
	}
	checkLabels(spec.Name, spec.Labels)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		checkLabels(c.Name, c.Labels)
		if !runsProxy(spec, traefik) {
			continue
		}
		texts := mountedTexts(c, files)
		for _, name := range namesMatching(traefikFile, texts) {
			for _, message := range fileWarnings(name, texts[name]) {
				warn(c.Name+".mounts["+name+"]", message)
			}
		}
	}
	isProxy := runsProxy(spec, traefik) || runsProxy(spec, caddy) || runsProxy(spec, "nginx")
	if isProxy && filesHaveIncompleteName(spec, files) {
		warn(spec.Name, fmt.Sprintf(nameWarning, "a mounted file of "+spec.Name))
	}
	return all[:min(len(all), MaxPerService)]
}

func isInvalidRule(rule string) bool {
	return rule != "" && len(manifest.Placeholders(rule)) == 0 && !proxyrule.IsValid(rule)
}

// fileWarnings takes a text whose variables are not replaced, because the errors of a parser may quote it.
func fileWarnings(name, text string) (messages []string) {
	config := parseTraefikFile(name, text)
	hasVariables := variable.MatchString(text)
	if config.err != nil && len(config.routers) > 0 && !hasVariables {
		cause := strings.Join(strings.Fields(config.err.Error()), " ")
		return []string{fmt.Sprintf("%s does not parse (%s), so Traefik does not load its routers; correct it", name, cause)}
	}
	for _, r := range config.routers {
		if r.name == "" || isComputed(r.rule) || !isInvalidRule(r.rule) {
			continue
		}
		place := name
		if before, _, isFound := strings.Cut(text, r.rule); isFound && strings.Count(text, r.rule) == 1 {
			place += fmt.Sprint(":", strings.Count(before, "\n")+1)
		}
		messages = append(messages, fmt.Sprintf(ruleWarning, r.name+" in "+place))
	}
	return messages
}

// isComputed reports whether a variable or a template provides more of a rule than a part of a quoted argument.
func isComputed(rule string) bool {
	isQuoted := false
	for _, r := range rule {
		if strings.ContainsRune("`\"'", r) {
			isQuoted = !isQuoted
		} else if string(r) == unknownValue && !isQuoted {
			return true
		}
	}
	return false
}
