package onboard

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the machines, projects and profiles of stacks from the files of Komodo and doco-cd.

// deployment is a stack as such a tool deploys it.
type deployment struct {
	name     string   // of the Compose project
	node     string   // empty if the file names none
	dir      string   // relative to the repository, or absolute on the machine
	files    []string // relative to dir; empty for the default
	origin   string   // the file that says so
	profiles []string

	isEnvironment bool   // node looks like prod or staging
	discovers     bool   // it stands for each stack in or below dir
	depth         int    // of that search; 0 means no limit
	pattern       string // see [assignment]
}

var (
	komodoStack = regexp.MustCompile(`(?m)^\s*\[\[\s*stack\s*\]\]`)
	docoTarget  = regexp.MustCompile(`^\.doco-cd(?:\.(.+))?\.ya?ml$`)

	tripleQuoted     = regexp.MustCompile(`(?s)""".*?"""`)
	profileFlag      = regexp.MustCompile(`--profile[= ]+["']?([\w.*-]+)`)
	profilesVariable = regexp.MustCompile(`(?m)^[ \t-]*COMPOSE_PROFILES *[=:] *["']?([\w.*, -]+)`)
)

// findDeployments searches the whole repository, because these files may lie outside the source's path.
func findDeployments(o compose.Options) (all []deployment, problems []manifest.Problem, err error) {
	tree := os.DirFS(o.Root)
	err = fs.WalkDir(tree, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil { // discovery reports the directories that matter
			return nil
		}
		isIgnored := slices.ContainsFunc(o.Ignored, func(p string) bool { return path.Clean(p) == name })
		if e.IsDir() && (isIgnored || slices.Contains([]string{".git", "vendor", "node_modules", "testdata"}, e.Name())) {
			return fs.SkipDir
		}
		parse := parseKomodo
		if docoTarget.MatchString(e.Name()) {
			parse = parseDoco
		} else if path.Ext(name) != ".toml" {
			return nil
		}
		if info, err := e.Info(); err != nil || isIgnored || !info.Mode().IsRegular() || info.Size() > maxSniffed {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		found, err := parse(name, data)
		if err != nil { // its text may quote a secret
			problems = append(problems, unassigned(name, "this file cannot be parsed, so the nodes, project names and profiles of its stacks are unknown"))
		}
		all = append(all, found...)
		return nil
	})
	return all, problems, err
}

// parseKomodo reads the stacks of a resource sync.
func parseKomodo(file string, data []byte) (all []deployment, err error) {
	if !komodoStack.Match(data) {
		return nil, nil
	}
	var resources struct {
		Stack []struct {
			Name   string `toml:"name"`
			Config struct {
				Server       string `toml:"server"`
				ServerID     string `toml:"server_id"`
				ProjectName  string `toml:"project_name"`
				RunDirectory string `toml:"run_directory"`
				FilePaths    any    `toml:"file_paths"`
				ExtraArgs    any    `toml:"extra_args"`
				Environment  any    `toml:"environment"`
			} `toml:"config"`
		} `toml:"stack"`
	}
	data = tripleQuoted.ReplaceAllFunc(data, func(text []byte) []byte { // Komodo takes their backslashes literally
		return bytes.ReplaceAll(text, []byte(`\`), []byte(`\\`))
	})
	if err := toml.Unmarshal(data, &resources); err != nil {
		return nil, err
	}
	for _, s := range resources.Stack {
		c := s.Config
		d := deployment{
			name: cmp.Or(c.ProjectName, s.Name), node: cmp.Or(c.Server, c.ServerID),
			dir: c.RunDirectory, files: komodoList(c.FilePaths), origin: file,
		}
		for _, match := range profileFlag.FindAllStringSubmatch(strings.Join(komodoList(c.ExtraArgs), " "), -1) {
			d.profiles = append(d.profiles, match[1])
		}
		environment, _ := c.Environment.(string)
		if match := profilesVariable.FindStringSubmatch(environment); match != nil && d.profiles == nil {
			d.profiles = komodoList(match[1])
		}
		all = append(all, d)
	}
	return all, nil
}

// komodoList reads an array, or a string with commas, line breaks and comments.
func komodoList(value any) (items []string) {
	array, _ := value.([]any)
	for _, item := range array {
		items = append(items, fmt.Sprint(item))
	}
	text, _ := value.(string)
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		for item := range strings.SplitSeq(line, ",") {
			if item = strings.TrimPrefix(strings.TrimSpace(item), "- "); item != "" {
				items = append(items, item)
			}
		}
	}
	return items
}

// parseDoco reads the documents of a file. Its target, if it has one, may name the machine.
func parseDoco(file string, data []byte) (all []deployment, err error) {
	target := docoTarget.FindStringSubmatch(path.Base(file))[1]
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc struct {
			Name          string   `yaml:"name"`
			WorkingDir    string   `yaml:"working_dir"`
			ComposeFiles  []string `yaml:"compose_files"`
			Profiles      []string `yaml:"profiles"`
			AutoDiscover  bool     `yaml:"auto_discover"`
			AutoDiscovery any      `yaml:"auto_discovery"` // a boolean or a mapping
		}
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		d := deployment{name: doc.Name, node: target, dir: doc.WorkingDir, files: doc.ComposeFiles, profiles: doc.Profiles, origin: file}
		options, _ := doc.AutoDiscovery.(map[string]any)
		d.discovers = doc.AutoDiscover || doc.AutoDiscovery == true || options["enabled"] == true
		d.depth, _ = options["depth"].(int)
		d.isEnvironment = notAMachine.MatchString(target)
		if target == "" {
			d.dir = cmp.Or(d.dir, path.Dir(file))
		}
		if doc.Name != "" || doc.WorkingDir != "" || d.discovers {
			all = append(all, d)
		}
	}
}
