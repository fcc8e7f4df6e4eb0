package render

import (
	"bytes"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the manifests, charts and job files that no stack uses. Their formats need an entry in gitops.yaml.

var (
	workloadKind = regexp.MustCompile(`(?m)^kind: *["']?(Deployment|StatefulSet|DaemonSet|Job|CronJob|Pod|ReplicationController|Rollout)\b`)
	fluxRelease  = regexp.MustCompile(`(?m)^kind: *["']?HelmRelease\b`)
	onlyAPart    = regexp.MustCompile(`(?m)^(type: *["']?library|kind: *["']?Component)\b`)
	nomadJob     = regexp.MustCompile(`(?m)^job +"[^"]+" *\{`)
)

// maxSniffed is the size of the largest file that is searched for a format.
const maxSniffed = 1 << 20

// deployable is a file that shows what could be deployed from its directory.
type deployable struct{ file, format string }

func (d deployable) isJob() bool { return d.format == "nomad" || d.format == "ecs" }

// findDeployables returns those among the entries of a directory, the most telling first.
func findDeployables(tree *Tree, dir string, entries []fs.DirEntry, ofDefault []string) (found []deployable) {
	for _, e := range entries {
		file := path.Join(dir, e.Name())
		mayMatch := slices.Contains([]string{".yaml", ".yml", ".json", ".nomad", ".hcl", ".job"}, path.Ext(file))
		if !mayMatch || !e.Type().IsRegular() || slices.Contains(ofDefault, file) {
			continue
		}
		if info, err := e.Info(); err != nil || info.Size() > maxSniffed {
			continue
		}
		data, _ := tree.Fork().Read(file) // an unreadable file has no format
		if format := guessFormat(e.Name(), data); format != "" {
			found = append(found, deployable{file, format})
		}
	}
	order := []string{"helm", "flux", "kustomize", "kubernetes"}
	slices.SortStableFunc(found, func(a, b deployable) int { return slices.Index(order, a.format) - slices.Index(order, b.format) })
	return found
}

func guessFormat(name string, data []byte) string {
	isYAML := strings.HasPrefix(path.Ext(name), ".y")
	switch {
	case path.Ext(name) == ".json":
		if bytes.Contains(data, []byte(`"containerDefinitions"`)) {
			return "ecs"
		}
	case !isYAML:
		if nomadJob.Match(data) {
			return "nomad"
		}
	case name == "Chart.yaml" && !onlyAPart.Match(data):
		return "helm"
	case strings.HasPrefix(name, "kustomization.") && !onlyAPart.Match(data):
		return "kustomize"
	case !bytes.Contains(data, []byte("apiVersion")):
	case fluxRelease.Match(data):
		return "flux"
	case workloadKind.Match(data):
		return "kubernetes"
	}
	return ""
}

// unlistedNotices returns a notice for each such directory and job file.
func (l *Loader) unlistedNotices(plans []Plan, rendered []*Rendering) (out []manifest.Problem) {
	if l.hasBadSettings || len(l.deployables) == 0 {
		return nil
	}
	used := l.usedPaths(plans, rendered)
	seenDirs := map[string]bool{}
	var charts []string
	for _, d := range l.deployables {
		dir := path.Dir(d.file)
		isInChart := slices.ContainsFunc(charts, func(chart string) bool { return manifest.IsWithin(dir, chart) })
		if d.format == "helm" {
			charts = append(charts, dir)
		}
		isRepeated := !d.isJob() && seenDirs[dir]
		seenDirs[dir] = seenDirs[dir] || !d.isJob()
		isWanted := l.readers[d.format] != nil && !l.isExcluded(d.file)
		if isWanted && !isInChart && !isRepeated && !used.has(d) && len(out) < maxUnusedNotices {
			out = append(out, l.unlistedNotice(d))
		}
	}
	return out
}

// pathUse is what the stacks of a source use of its tree.
type pathUse struct {
	files map[string]bool
	dirs  map[string]bool // of stacks that consist of manifests
	trees map[string]bool // with all that is below them
}

func (l *Loader) usedPaths(plans []Plan, rendered []*Rendering) pathUse {
	u := pathUse{map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for i, r := range rendered {
		p := &plans[i]
		for _, file := range slices.Concat(p.Files, r.read) {
			u.files[file] = true
		}
		for _, dir := range r.mounted {
			u.trees[dir] = true
		}
		if p.format != l.defaultFormat() && p.Entry.Chart == nil {
			u.dirs[p.Dir] = true
			u.trees[p.Dir] = u.trees[p.Dir] || r.Stack == nil // it may not have read all its files
		}
	}
	return u
}

func (u pathUse) has(d deployable) bool {
	for name := d.file; name != "."; name = path.Dir(name) {
		if u.trees[name] {
			return true
		}
	}
	return u.files[d.file] || !d.isJob() && u.dirs[path.Dir(d.file)]
}

func (l *Loader) unlistedNotice(d deployable) manifest.Problem {
	dir, file := path.Split(l.relativeToBase(d.file))
	what, location := "directory", path.Dir(d.file)
	entry := fmt.Sprintf("path: %s, format: %s", path.Clean(dir), d.format)
	if d.isJob() {
		name, _, _ := strings.Cut(strings.ToLower(file), ".")
		what, location = "file", d.file
		entry = fmt.Sprintf("name: %s, %s, files: [%s]", name, entry, file)
	}
	message := fmt.Sprintf("this %s is not deployed; add `- {%s}` under stacks: in %s, list it under exclude:, "+
		"or run `gitopsctl init`", what, entry, settings.FileName)
	return manifest.Problem{Severity: manifest.Notice, Rule: "layout-skipped", File: location, Message: message}
}
