package onboard

import (
	"bytes"
	"cmp"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/compose"
)

// This file proposes the stacks of formats that are not discovered.

const maxSniffed = 1 << 20

var (
	workloadKind = regexp.MustCompile(`(?m)^kind: *["']?(Deployment|StatefulSet|DaemonSet|Job|CronJob|Pod|ReplicationController)\b`)
	fluxRelease  = regexp.MustCompile(`(?m)^kind: *["']?HelmRelease\b`)
	libraryChart = regexp.MustCompile(`(?m)^type: *["']?library\b`)
	component    = regexp.MustCompile(`(?m)^kind: *["']?Component\b`)
	listedPath   = regexp.MustCompile(`(?m)(?:^\s*- +|[\[,] *)["']?([\w./-]+)`)
	namespaceKey = regexp.MustCompile(`(?m)^namespace: *["']?([a-z0-9-]+)`)
	helmCharts   = regexp.MustCompile(`(?m)^helmCharts:`)
	nomadJob     = regexp.MustCompile(`(?m)^job +"([^"]+)" *\{`)
	taskFamily   = regexp.MustCompile(`"family" *: *"([^"]+)"`)
	genericName  = regexp.MustCompile(`^(app|base|charts?|deploy(ments?)?|helm(-chart)?|k8s|kube(rnetes)?|kustomize|manifests|overlays)$`)
)

// directory is what one directory has of the other formats.
type directory struct {
	hasChart, hasOverlay, hasWorkload, hasRelease bool
	listed                                        []string // the paths that its kustomization names
	isPart                                        bool     // of another's kustomization
	jobs                                          []jobFile
	namespace                                     string // of its kustomization
	inflatesCharts                                bool   // its kustomization has helmCharts
	objects                                       []*fluxObject
	patches                                       []fluxPatch
}

// jobFile is a Nomad job or an ECS task definition, each of which is a stack.
type jobFile struct{ file, format, name string }

func (d *directory) sniffJob(file string, data []byte) {
	if m := nomadJob.FindSubmatch(data); m != nil && path.Ext(file) != ".json" {
		d.jobs = append(d.jobs, jobFile{file, "nomad", string(m[1])})
	} else if m := taskFamily.FindSubmatch(data); m != nil && bytes.Contains(data, []byte(`"containerDefinitions"`)) {
		d.jobs = append(d.jobs, jobFile{file, "ecs", string(m[1])})
	}
}

// findDirectories reads the files below a source's path, apart from those inside charts and those that Git ignores.
func findDirectories(o compose.Options) (map[string]*directory, error) {
	tree, dirs := os.DirFS(filepath.Join(o.Root, o.Path)), map[string]*directory{}
	err := fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base, isIgnored := e.Name(), slices.ContainsFunc(o.Ignored, func(p string) bool { return path.Clean(p) == path.Join(o.Path, name) })
		if e.IsDir() {
			if name != "." && (base[0] == '.' || isIgnored || slices.Contains([]string{"vendor", "node_modules", "testdata"}, base)) {
				return fs.SkipDir
			}
			dirs[name] = &directory{}
			if chart, err := fs.ReadFile(tree, path.Join(name, "Chart.yaml")); err == nil {
				dirs[name].hasChart = !libraryChart.Match(chart)
				return fs.SkipDir
			}
			return nil
		}
		info, err := e.Info()
		mayBeJob := slices.Contains([]string{".nomad", ".hcl", ".job", ".json"}, path.Ext(base))
		if err != nil || isIgnored || !info.Mode().IsRegular() || info.Size() > maxSniffed || !mayBeJob && !strings.HasPrefix(path.Ext(base), ".y") {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		d := dirs[path.Dir(name)]
		if mayBeJob {
			d.sniffJob(base, data)
			return err
		}
		d.hasWorkload, d.hasRelease = d.hasWorkload || workloadKind.Match(data), d.hasRelease || fluxRelease.Match(data)
		d.sniffFlux(name, data)
		if strings.HasPrefix(base, "kustomization.") && !bytes.Contains(data, []byte("apiVersion: kustomize.toolkit")) {
			if m := namespaceKey.FindSubmatch(data); m != nil {
				d.namespace = string(m[1])
			}
			d.hasOverlay, d.isPart, d.inflatesCharts = true, component.Match(data), helmCharts.Match(data)
			d.hasWorkload = d.hasWorkload || d.inflatesCharts
			d.sniffPatches(name, data)
			for _, m := range listedPath.FindAllSubmatch(data, -1) {
				d.listed = append(d.listed, path.Join(path.Dir(name), string(m[1])))
			}
		}
		return err
	})
	return dirs, err
}

// contents reports what a directory deploys with the directories that it lists, and marks those as parts.
func contents(dirs map[string]*directory, name string, seen map[string]bool) (hasWorkload, hasRelease bool) {
	d := dirs[name]
	seen[name], hasWorkload, hasRelease = true, d.hasWorkload, d.hasRelease
	for _, listed := range d.listed {
		if dirs[listed] == nil {
			listed = path.Dir(listed)
		}
		if dirs[listed] != nil && !seen[listed] {
			dirs[listed].isPart = true
			workload, release := contents(dirs, listed, seen)
			hasWorkload, hasRelease = hasWorkload || workload, hasRelease || release
		}
	}
	return hasWorkload, hasRelease
}

// proposeOtherFormats returns the entries of gitops.yaml for the other formats.
func proposeOtherFormats(o compose.Options, composeStacks []compose.ProposedStack) (otherEntries, error) {
	dirs, err := findDirectories(o)
	if err != nil {
		return nil, err
	}
	flux := fluxRepository{dirs, o.Path}
	fluxStacks, formats := flux.stacks(), map[string]string{}
	for name, d := range dirs {
		switch hasWorkload, hasRelease := contents(dirs, name, map[string]bool{}); {
		case d.hasChart:
			formats[name] = "helm"
		case hasRelease:
			formats[name] = "flux"
		case hasWorkload && d.hasOverlay:
			formats[name] = "kustomize"
		case hasWorkload:
			formats[name] = "kubernetes"
		}
	}
	maps.DeleteFunc(formats, func(name, format string) bool {
		owner, _, _ := strings.Cut("./"+name, "/charts/")
		return dirs[name].isPart || format == "helm" && dirs[path.Clean(owner)].inflatesCharts
	})
	var entries otherEntries
	whyOff := flux.switchedOff()
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if format := formats[dir]; format != "" {
			name := stackName(application(dir), o.Source)
			entries = append(entries, &otherEntry{
				name: name, dir: dir, keys: "format: " + format, disabled: whyOff(dir), maySubstitute: true,
			})
		}
		for _, job := range dirs[dir].jobs {
			keys := "format: " + job.format + ", files: [" + yamlList(job.file) + "]"
			entries = append(entries, &otherEntry{name: plainName(job.name), dir: dir, keys: keys, maySubstitute: job.format == "ecs"})
		}
	}
	for _, s := range fluxStacks {
		e := &otherEntry{name: plainName(s.name), dir: path.Dir(s.file), keys: flux.entry(s), skip: s.skipped}
		e.disabled = cmp.Or(whyOff(s.file), s.obstacle)
		entries = append(entries, e)
	}
	owners := map[string]int{}
	for _, e := range composeStacks {
		owners[stackName(e.Path, o.Source)]++
	}
	entries.disableAlternatives(owners)
	return entries, nil
}

// application returns the directory that an overlay is a variant of, or else the directory itself.
func application(dir string) string {
	if path.Base(path.Dir(dir)) == "overlays" {
		return path.Dir(dir)
	}
	return dir
}

// stackName names a stack after the last part of its path that says more than its format.
func stackName(dir, source string) string {
	for genericName.MatchString(path.Base(dir)) {
		dir = path.Dir(dir)
	}
	if dir = path.Base(dir); dir == "." {
		dir = source
	}
	return plainName(dir)
}

func plainName(text string) string {
	return strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(text), "-"), "-")
}
