package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file assigns each image update and promotion to one cluster. Clusters do not know each other, so each derives the
// same answer from gitops.yaml.

// assignment selects the rules of one cluster.
type assignment struct {
	*File
	bundle    *manifest.Bundle
	cluster   string
	read      func(file string) ([]byte, error)
	documents map[string]*yaml.Node // by file; nil if it is unreadable
	warnings  []manifest.Problem
}

func (a *assignment) warnAboutRule(rule, key string, index int, format string, args ...any) {
	a.warnings = append(a.warnings, manifest.Problem{
		Severity: manifest.Warn, Rule: rule, File: a.Path, Line: a.Line(key, index),
		Message: fmt.Sprintf("%s[%d] %s", key, index, fmt.Sprintf(format, args...)),
	})
}

// listedClusters returns the sorted names of all clusters, or nil if others may use the file too.
func (s *File) listedClusters() []string {
	names := slices.DeleteFunc(s.ClusterNames(), func(name string) bool { return name == previewCluster })
	if len(names) < 2 && !s.SelectsStacks() {
		return nil
	}
	return names
}

func (s *File) checkRuleCluster(name string) error {
	if _, isListed := s.Clusters[name]; name != "" && (!isListed || name == previewCluster) {
		return fmt.Errorf("cluster is %.80q, which is no cluster under clusters:; correct it, or add the cluster", name)
	}
	return nil
}

func (a *assignment) stack(name string) *manifest.Stack {
	if i := slices.IndexFunc(a.bundle.Stacks, func(s manifest.Stack) bool { return s.Name == name }); i >= 0 {
		return &a.bundle.Stacks[i]
	}
	return nil
}

func (a *assignment) entry(stack string) *Stack {
	st := a.stack(stack)
	for i := range a.Stacks {
		e := &a.Stacks[i]
		isAtPath := NormalizeName(path.Base(e.Path)) == stack || st != nil && st.Dir == path.Join(path.Dir(a.Path), e.Path)
		if e.Name == stack || e.Name == "" && isAtPath {
			return e
		}
	}
	return &Stack{}
}

func (a *assignment) runsStack(cluster, stack string) bool {
	return stack == "" || a.Selects(a.entry(stack), cluster)
}

func (a *assignment) overrides(cluster string, st *manifest.Stack) []string {
	return Scope{Entry: *a.entry(st.Name), Cluster: cluster}.OverrideFiles(st.Dir)
}

// usesFile reports whether a cluster renders a stack from a file.
func (a *assignment) usesFile(cluster, stack, file string) bool {
	switch st := a.stack(stack); {
	case st == nil || file == "":
		return false
	case slices.Contains(a.overrides(cluster, st), file):
		return true
	case slices.Contains(a.overrides(a.cluster, st), file):
		return false
	default:
		isFile := func(pos manifest.Pos) bool { return pos.File == file }
		return slices.Contains(st.Files, file) || slices.ContainsFunc(slices.Collect(maps.Values(st.Origins)), isFile)
	}
}

// setsImage reports whether a Compose file has an image for a service.
func (a *assignment) setsImage(file, service string) bool {
	root, isRead := a.documents[file]
	if !isRead {
		data, _ := a.read(file) // the cluster that uses the file reports its errors
		root, _ = yamlfile.Parse(data)
		a.documents[file] = root
	}
	return yamlfile.Child(yamlfile.Child(yamlfile.Child(root, "services"), service), "image") != nil
}

// assign returns the cluster that runs a rule, among those that can. Without a list of all clusters, that is this one if
// it can, or else one with the defaults.
func (a *assignment) assign(key string, index int, named string, can func(cluster string) bool) (cluster string, ok bool) {
	listed := a.listedClusters()
	switch {
	case named != "":
		return named, can(named)
	case listed == nil && can(a.cluster):
		return a.cluster, true
	case listed == nil:
		return "", can("")
	}
	able := slices.DeleteFunc(listed, func(name string) bool { return !can(name) })
	if len(able) == 0 {
		return "", false
	}
	if len(able) > 1 {
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "fits the clusters %s, and only %s runs it; set cluster: to one of them",
			strings.Join(able, ", "), able[0])
	}
	return able[0], true
}

// runsPromotion reports whether this cluster runs a promotion.
func (a *assignment) runsPromotion(index int, rule manifest.Promotion) bool {
	const key = "promotions"
	if !a.runsStack(a.cluster, rule.From) {
		return false
	}
	if a.stack(rule.From) == nil { // its files are unknown, and the rule stays idle while it does not render
		return true
	}
	if rule.File != "" {
		if _, err := a.read(rule.File); errors.Is(err, fs.ErrNotExist) {
			a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "is skipped: %s does not exist; correct file:", rule.File)
			return false
		}
	}
	cluster, ok := a.assign(key, index, a.Promotions[index].Cluster, func(cluster string) bool {
		return a.runsStack(cluster, rule.From) && a.runsStack(cluster, rule.To) && !a.usesFile(cluster, rule.From, rule.File)
	})
	switch {
	case ok:
	case rule.To != "":
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "is skipped: its cluster must run both %s and %s; "+
			"use file: with the Compose file of %[2]s instead of to:", rule.From, rule.To)
	default:
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "is skipped: it needs a cluster that runs %s without %s, or it "+
			"would promote to itself; use that file only in production, and set cluster: to staging", rule.From, rule.File)
	}
	return ok && cluster == a.cluster
}

// runsUpdate reports whether this cluster runs the rule for one service.
func (a *assignment) runsUpdate(index int, rule manifest.ImageUpdate) bool {
	const key = "imageUpdates"
	e := &a.ImageUpdates[index]
	if !a.runsStack(a.cluster, rule.Stack) {
		return false
	}
	if writesNothing := rule.Mode == manifest.UpdateNotify || a.stack(rule.Stack) == nil; writesNothing {
		return e.Cluster == "" || e.Cluster == a.cluster
	}
	cluster, ok := a.assign(key, index, e.Cluster, func(cluster string) bool {
		return a.runsStack(cluster, rule.Stack) && !a.isPromoted(cluster, rule)
	})
	service := rule.Stack + "/" + rule.Service
	switch {
	case ok:
	case e.Stack == "": // a rule for the whole source covers only what it may
		return false
	case e.Cluster != "" && !a.runsStack(e.Cluster, rule.Stack):
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "is skipped: cluster %s does not run %s; name one that does",
			e.Cluster, rule.Stack)
		return false
	default:
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "skips %s, which gets its image from a promotion; "+
			"update the stack and cluster that it is promoted from instead", service)
		return false
	}
	if file := a.findBypassed(cluster, rule); file != "" {
		a.warnAboutRule(manifest.RuleAutomationConflict, key, index, "skips %s, because an update would reach production together "+
			"with staging; set its image in %s, or exclude the service", service, file)
		return false
	}
	return cluster == a.cluster
}

// isPromoted reports whether a service is the target of a promotion in a cluster.
func (a *assignment) isPromoted(cluster string, rule manifest.ImageUpdate) bool {
	return slices.ContainsFunc(a.Promotions, func(e promotionEntry) bool {
		p, _ := e.parse(path.Dir(a.Path))
		_, _, origin := FindContainer(a.bundle, p.From, rule.Service)
		mayBeInOrigin := origin != nil || a.stack(p.From) == nil
		return mayBeInOrigin && (p.To == rule.Stack || a.usesFile(cluster, rule.Stack, p.File))
	})
}

// findBypassed returns the file of a promotion if the cluster that uses it shares the image that a rule would edit.
func (a *assignment) findBypassed(cluster string, rule manifest.ImageUpdate) string {
	st := a.stack(rule.Stack)
	hasOwnImage := func(cluster string) bool {
		return slices.ContainsFunc(a.overrides(cluster, st), func(file string) bool { return a.setsImage(file, rule.Service) })
	}
	for _, e := range a.Promotions {
		p, _ := e.parse(path.Dir(a.Path))
		for other := range a.entry(rule.Stack).Clusters {
			isTarget := other != cluster && slices.Contains(a.overrides(other, st), p.File)
			if isTarget && !hasOwnImage(other) && !hasOwnImage(cluster) {
				return p.File
			}
		}
	}
	return ""
}
